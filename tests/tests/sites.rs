//! Two sites of three nodes, with a round trip of 30 ms between them (docs/sites.md).

mod applications;
mod broken_returns;
mod failing_over;
mod figures;
mod two_sites;
mod unsettled_standbys;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::Result;
use ledgermq_tests::cluster::{PATIENCE, await_that, report};
use ledgermq_tests::gauge::Gauge;
use ledgermq_tests::site::Service;
use rustix::process::Signal;

use self::applications::Applications;
use self::failing_over::{Disaster, Outcome};
use self::two_sites::{EAST, TwoSites, WEST};

/// The time from `fail-over` to the first send, without the bound.
const TAKE_OVER_MAX: Duration = Duration::from_secs(15);

/// Interval at which the official Remoting client asks for new routes.
const ROUTE_INTERVAL: Duration = Duration::from_secs(30);

/// Switches the sites `count` times under load. Nothing may be lost or reordered.
fn switch(sites: &TwoSites, applications: &Applications, count: usize) -> Result<()> {
    for round in 0..count {
        let (began, (_, standby)) = (Instant::now(), sites.roles()?);
        let replicas = sites.replicas()?;
        sites.site.admin(&["site", "switch", standby.name])?;
        report(&format!("drill: switch {round} to {} took {:.1} s", standby.name, began.elapsed().as_secs_f64()));
        sites.await_roles(standby, 3)?;
        assert!(replicas.is_subset(&sites.replicas()?), "a switch keeps every replica");
        assert_eq!(sites.site.admin_json(&["balance"])?["balancing"], "on");
        applications.await_sends_since(began)?;
    }
    assert_eq!(sites.replicas()?.len(), 18, "only the missing voters were copied");
    applications.await_receipts(&BTreeSet::new())?;
    applications.check_order()?;
    report(&format!("drill: {count} switches: {}", applications.summary()));
    Ok(())
}

/// Lets the standby site take over after each disaster, under load. Returns the longest time that
/// this took, without the bound.
fn fail_over(sites: &TwoSites, applications: Applications, disasters: &[Disaster]) -> Result<Duration> {
    let mut outcome = Outcome::default();
    for disaster in disasters {
        outcome.add(disaster.strike(sites, &applications)?);
    }
    let take_over = outcome.take_over;
    outcome.judge(sites, applications)?;
    sites.site.check_logs().map(|()| take_over)
}

#[test]
#[ignore = "drill: six nodes, a switch and a fail-over"]
fn a_second_site_takes_over_in_both_ways() -> Result<()> {
    let sites = TwoSites::start("")?;
    let applications = Applications::start(&sites.site)?;
    switch(&sites, &applications, 1)?;
    // With its old routes, a Remoting client sends through the standbys. The cut would then stop it
    // at once, and no batch would be lost.
    std::thread::sleep(ROUTE_INTERVAL);
    fail_over(&sites, applications, &[Disaster::CutWithBound]).map(drop)
}

#[test]
#[ignore = "release: repeats the switch"]
fn five_switches_lose_and_reorder_nothing() -> Result<()> {
    let sites = TwoSites::start("")?;
    switch(&sites, &Applications::start(&sites.site)?, 5)?;
    sites.site.check_logs()
}

#[test]
#[ignore = "release: waits for the routes of official clients five times"]
fn five_fail_overs_account_for_every_message() -> Result<()> {
    use Disaster::{Crash, Cut, CutWithBound};
    let (sites, gauge) = (TwoSites::start("")?, Gauge::start()?);
    let took = fail_over(&sites, Applications::start(&sites.site)?, &[Cut, Crash, CutWithBound, Cut, CutWithBound])?;
    assert!(took < gauge.stretch(TAKE_OVER_MAX), "the standby took sends after {took:?}");
    Ok(())
}

#[test]
fn a_switch_or_a_fail_over_that_would_do_harm_is_refused() -> Result<()> {
    let sites = TwoSites::start("")?;
    let site = &sites.site;
    let await_refusal = |words: &[&str], reason: &str| {
        await_that(reason, PATIENCE, || Ok(site.fail(words).is_ok_and(|said| said.contains(reason))))
    };
    assert!(site.admin(&["health"])?.contains("the standby site west is"));
    assert!(site.fail(&["admin", "site", "switch", "north"])?.contains("its sites are east and west"));
    let holder = sites.standby_machine()?;
    assert!(site.fail_on(holder, &["fail-over"])?.contains("admin site switch"));
    assert!(!site.log(holder, Service::Node).contains("stops for"), "the refusal comes before any change");

    site.admin(&["group", "add"])?;
    sites.await_roles(EAST, 1)?;
    site.admin(&["site", "set", "--lag-max", "1s"])?;
    sites.cut()?;
    await_refusal(&["produce", "-n", &EAST.namesrvs(), "-t", "Orders", "x"], "the standby site is too far behind")?;
    await_refusal(&["admin", "health"], "--lag-max 0")?;
    await_refusal(&["admin", "site", "switch", "west", "--dry-run"], "site west")?;
    await_refusal(&["admin", "site", "set", "--lag-max", "1h"], "behind")?;
    site.admin(&["site", "set", "--lag-max", "0"])?;
    await_that("sends go on", PATIENCE, || {
        Ok(site.run(&["produce", "-n", &EAST.namesrvs(), "-t", "Orders", "x"]).is_ok())
    })?;

    site.network().heal()?;
    site.end(WEST.machines[0], Service::Node, Signal::KILL)?;
    await_refusal(&["admin", "site", "switch", "west", "--dry-run"], "needs 3 running nodes")?;
    assert_eq!(sites.status()?["switch_waits"], false);
    site.check_logs()
}

//! The figures of two sites, for docs/performance.md.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use ledgermq_tests::cluster::{PATIENCE, await_that, http_get, report};
use ledgermq_tests::site::{Site, http_address};
use serde_json::Value;

use super::two_sites::{EAST, ONE_WAY_MS, TwoSites, WEST};

const DEFAULT_SEGMENTS: &str = "segment_bytes = '64MiB'";

/// Number of turns with each length of the link.
const TURNS: usize = 5;

/// Runs `bench produce` with bodies of 1 KiB, and returns the median latency in µs.
fn bench(site: &Site, options: &[&str]) -> Result<u64> {
    let words = ["bench", "produce", "-n", &site.namesrvs(), "-t", "Orders", "--no-limits", "--json"];
    let figures: Value = site.run(&[&words, options].concat())?.parse()?;
    find(&figures, "p50_us").with_context(|| format!("no latency in {figures}"))
}

fn find(value: &Value, key: &str) -> Option<u64> {
    match value {
        Value::Object(fields) => value[key].as_u64().or_else(|| fields.values().find_map(|field| find(field, key))),
        Value::Array(items) => items.iter().find_map(|item| find(item, key)),
        _ => None,
    }
}

/// Returns the greatest lag that a leader exports, in seconds.
fn lag() -> Result<f64> {
    let pages = EAST.machines.iter().map(|machine| http_get(&http_address(*machine), "/metrics"));
    let page: String = pages.collect::<Result<_>>()?;
    let samples = page.lines().filter(|line| line.starts_with("ledgermq_standby_lag_seconds{"));
    samples.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).reduce(f64::max).context("no leader exports a lag")
}

/// Turns with a short and with a long link alternate, on one cluster. Both pass the programs that
/// delay packets, because those take processor time from the nodes.
#[test]
#[ignore = "measurement: the standby's lag, and the price of its distance"]
fn the_lag_and_the_latency_at_1000_messages_a_second() -> Result<()> {
    // A real standby shares no disk with the voters, and so never delays their syncs.
    let memory = tempfile::tempdir_in("/dev/shm")?;
    let mut sites = TwoSites::start_with(|machine| match WEST.machines.contains(&machine) {
        true => format!("{DEFAULT_SEGMENTS}\ndata_dir = '{}/{machine}'", memory.path().display()),
        false => DEFAULT_SEGMENTS.to_owned(),
    })?;
    sites.site.admin(&["balance", "--wait"])?;
    let (mut medians, mut lags) = ([Vec::new(), Vec::new()], Vec::new());
    for turn in 0..2 * TURNS {
        let (is_far, is_over) = (turn % 2 == 1, AtomicBool::new(false));
        sites.set_link(if is_far { ONE_WAY_MS } else { 0 })?;
        let (median, sampled) = std::thread::scope(|scope| {
            let pause = |_: &_| {
                std::thread::sleep(Duration::from_millis(250));
                !is_over.load(Ordering::Relaxed)
            };
            let sampler = scope
                .spawn(move || std::iter::repeat(()).take_while(pause).map(|()| lag()).collect::<Result<Vec<_>>>());
            let median = bench(&sites.site, &["--rate", "1000", "--warm-up", "2", "--duration", "10"]);
            is_over.store(true, Ordering::Relaxed);
            (median, sampler.join().unwrap())
        });
        medians[usize::from(is_far)].push(median?);
        lags.extend(sampled?.into_iter().filter(|_| is_far));
    }
    medians.iter_mut().for_each(|turns| turns.sort_unstable());
    lags.sort_by(f64::total_cmp);
    let ([near, far], at) = (&medians, |percent: usize| lags[(lags.len() * percent).div_ceil(100) - 1]);
    report(&format!(
        "drill: lag in {} samples: p50 {:.2} s, p99 {:.2} s, max {:.2} s",
        lags.len(),
        at(50),
        at(99),
        at(100)
    ));
    report(&format!(
        "drill: median send in µs: near {near:?}, far {far:?}, ratio {:.2}",
        far[TURNS / 2] as f64 / near[TURNS / 2] as f64
    ));
    Ok(())
}

/// Each old node must keep its log. The bytes count from its return until it votes again.
#[test]
#[ignore = "release: fills a log of 1 GiB"]
fn the_way_back_sends_a_tenth_of_the_log() -> Result<()> {
    const GIB: u64 = 1 << 30;
    let sites = TwoSites::start(DEFAULT_SEGMENTS)?;
    let site = &sites.site;
    site.admin(&["site", "set", "--standbys", "3"])?;
    sites.await_roles(EAST, 3)?;
    let log_bytes = || site.admin_json(&["node", "list"]).map(|nodes| nodes[0]["bytes"].as_u64().unwrap_or_default());
    while log_bytes()? < GIB {
        let count = ((GIB - log_bytes()?.min(GIB)) / 1_200).max(10_000).to_string();
        bench(site, &["--batch", "32", "--in-flight", "4", "--warm-up", "0", "--count", &count])?;
        std::thread::sleep(Duration::from_secs(2));
    }
    let has_all = |group: &Value| group["missing_bytes"].as_u64() < Some(1 << 20);
    await_that("the standbys catch up", PATIENCE * 5, || {
        Ok(sites.status()?["groups"].as_array().unwrap().iter().all(has_all))
    })?;
    let log_bytes = log_bytes()?;
    sites.lose_east("Orders", 100)?;
    let link = sites.link.as_ref().context("no link")?;
    let received = || EAST.machines.iter().map(|machine| link.received_bytes(*machine)).collect::<Result<Vec<_>>>();
    let before = received()?;
    EAST.machines.into_iter().try_for_each(|machine| site.start_node(machine))?;
    sites.await_roles(WEST, 3)?;
    site.admin(&["site", "switch", EAST.name])?;
    let sent = Vec::from_iter(received()?.into_iter().zip(before).map(|(after, before)| after - before));
    let share = |bytes: u64| format!("{:.1} %", bytes as f64 * 100.0 / log_bytes as f64);
    let each = Vec::from_iter(sent.iter().map(|bytes| share(*bytes))).join(", ");
    report(&format!(
        "drill: of a log of {} MiB, the nodes got {each}; together {}",
        log_bytes >> 20,
        share(sent.iter().sum())
    ));
    assert!(sent.iter().all(|bytes| *bytes <= log_bytes / 10), "{each}");
    sites.await_roles(EAST, 3)?;
    site.check_logs()
}

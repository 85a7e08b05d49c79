//! Lets the space run out after all other checks, and compares the absent group's account with what
//! is left. A size limit or a full disk within the schedule would excuse every loss.

use std::fs;

use anyhow::{Context, Result, ensure};
use ledgermq_tests::cluster::PATIENCE;
use ledgermq_tests::load;
use ledgermq_tests::site::Service;
use ledgermq_tests::wire::{Connection, code, send_fields};
use rustix::process::Signal;

use crate::accounts::Accounts;
use crate::routes;
use crate::scene::{Scene, persist};
use crate::set_up::insist;
use crate::workload::{ABSENT_GROUP, PAYMENTS_GROUP};

/// Each shortage meets this many new messages, which fill three segments.
const MESSAGE_COUNT: usize = 48;
static BODY: [u8; 64 << 10] = [b'x'; 64 << 10];

/// No disk has this reserve. A simulated full disk would delete nothing.
const HUGE_RESERVE: &str = "disk_keep_bytes = '1000TiB'\n";

pub(crate) fn check(scene: &Scene) -> Result<()> {
    if scene.model.lock().counts_since.is_none() {
        return Ok(());
    }
    // No message may expire first.
    insist(scene, &format!("config -g {PAYMENTS_GROUP} retention_ms=3600000"))?;
    check_cause(scene, "retention_bytes", || {
        insist(scene, &format!("config -g {PAYMENTS_GROUP} retention_bytes=1048576"))
    })?;
    insist(scene, &format!("config -g {PAYMENTS_GROUP} retention_bytes=0 retention_forced=true"))?;
    check_cause(scene, "full_disk", || fill_disks(scene))
}

/// Restarts all nodes, which then take their disks for full.
fn fill_disks(scene: &Scene) -> Result<()> {
    let members = scene.roster.lock().members.clone();
    for machine in members {
        let (node, config) = ((machine, Service::Node), scene.site.config(machine));
        fs::write(&config, HUGE_RESERVE.to_owned() + &fs::read_to_string(&config)?)?;
        scene.servers.take_down(node, Signal::KILL)?;
        scene.servers.await_down(node)?;
        scene.servers.release(node)?;
    }
    Ok(())
}

/// Fills a topic that has the name of the cause, and lets `shorten` delete some of its messages.
fn check_cause(scene: &Scene, cause: &str, shorten: impl FnOnce() -> Result<()>) -> Result<()> {
    insist(scene, &format!("topic create {cause} --queues 1 --broker {PAYMENTS_GROUP}"))?;
    insist(scene, &format!("offset set -g {ABSENT_GROUP} -t {cause} {PAYMENTS_GROUP}:0=0"))?;
    for _ in 0..MESSAGE_COUNT {
        persist(PATIENCE, || {
            leader(scene)?.call(code::SEND_V2, &send_fields("bulk", cause, 0, ""), &BODY)?.success(cause)
        })?;
    }
    shorten()?;
    persist(2 * PATIENCE, || {
        ensure!(load::min_offset(&mut leader(scene)?, cause, 0)? > 0, "{cause} deletes no message");
        Ok(())
    })?;
    // The deletion may go on between two looks.
    persist(PATIENCE, || compare(scene, cause))
}

fn compare(scene: &Scene, cause: &str) -> Result<()> {
    let mut leader = leader(scene)?;
    let (first, end) = (load::min_offset(&mut leader, cause, 0)?, load::max_offset(&mut leader, cause, 0)?);
    let accounts = Accounts::read(scene, ABSENT_GROUP)?;
    let account = accounts.of(cause).with_context(|| format!("{ABSENT_GROUP} has no account in {cause}"))?;
    let mut listed_end = 0;
    for range in &account.missed {
        ensure!(range.cause == cause, "{cause} has deleted {range:?}");
        ensure!(range.first_offset == listed_end, "a range of {cause} does not begin at {listed_end}");
        listed_end = range.end_offset;
    }
    let counts = (listed_end, account.deleted(), account.waiting, account.passed);
    ensure!(counts == (first, first, end - first, 0), "the offsets {first}..{end} are left, but {account:?}");
    Ok(())
}

fn leader(scene: &Scene) -> Result<Connection> {
    let leader = routes::groups(&scene.site)?.remove(PAYMENTS_GROUP).and_then(|listed| listed.leader);
    Connection::open(&leader.with_context(|| format!("{PAYMENTS_GROUP} has no leader"))?)
}

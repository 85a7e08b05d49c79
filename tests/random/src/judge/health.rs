//! Checks that the cluster heals by itself once the faults have ended.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use ledgermq_tests::history::monotonic_ns;

use crate::finding::Rule;
use crate::item::Item;
use crate::operator::{list, text};
use crate::routes::machine_named;
use crate::scene::{Scene, must_ask, persist, zone_of};
use crate::traffic::Traffic;

/// Maximum time for the healing. A move takes 40 s beyond its copy, and several can queue up.
const HEALING_PATIENCE: Duration = Duration::from_secs(180);

/// Waits until every producer has sent another message.
pub(crate) fn await_producers(traffic: &Traffic) -> Result<()> {
    let since = monotonic_ns();
    persist(HEALING_PATIENCE, || {
        let stuck = traffic.stuck_since(since);
        let last_error = || traffic.failed_calls.lock().last().map(|call| call.error.clone());
        ensure!(stuck.is_empty(), "{stuck:?} cannot send; the last error is {:?}", last_error());
        Ok(())
    })
}

/// Waits until all members are healthy, nothing moves, and each group has a voter in each zone.
pub(crate) fn await_rest(scene: &Scene) -> Result<()> {
    persist(HEALING_PATIENCE, || {
        let balance = must_ask(&scene.site, "balance")?;
        ensure!(list(&balance["moves"]).is_empty(), "replicas still move: {balance}");
        for group in list(&must_ask(&scene.site, "group list")?).iter().filter(|group| group["state"] != "retired") {
            let voters = list(&group["voters"]);
            let zones = BTreeSet::from_iter(voters.iter().filter_map(|name| machine_named(&text(name))).map(zone_of));
            let is_placed = voters.len() == 3 && zones.len() == 3 && list(&group["learners"]).is_empty();
            ensure!(is_placed, "a Raft group is not spread over the zones: {group}; {balance}");
        }
        must_ask(&scene.site, "health --all-members").map(drop)
    })
}

/// Checks that no server has panicked, or has exited by itself.
pub(crate) fn check_servers(scene: &Scene) {
    super::note(scene, Rule::Crash, scene.site.check_logs());
    for exit in scene.servers.exits() {
        // docs/store.md: a new node cannot start while the store is away.
        let lacks_store = scene.board.lock().was_near(exit.t, exit.t, |item| *item == Item::StoreAway);
        if !(lacks_store && exit.text.contains("store")) {
            scene.find(Rule::Crash, exit.text);
        }
    }
}

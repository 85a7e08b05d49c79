//! Checks that the replicas of each Raft group have one state and one log.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use ledgermq_tests::cluster::PATIENCE;
use ledgermq_tests::program;
use ledgermq_tests::replicas::await_same_state_at;
use rustix::process::Signal;

use crate::operator::{list, text};
use crate::routes::{self, machine_at};
use crate::scene::{Scene, must_ask, persist};

/// The machines of each Raft group's voters.
type Voters = BTreeMap<String, Vec<u8>>;

/// Compares the states, kills all servers, and compares the logs.
pub(crate) fn stop_and_compare(scene: &Scene) -> Result<()> {
    let voters = persist(PATIENCE / 2, || compare_states(scene))?;
    let units = scene.servers.units();
    units.iter().try_for_each(|unit| scene.servers.take_down(*unit, Signal::KILL))?;
    units.iter().try_for_each(|unit| scene.servers.await_down(*unit))?;
    compare_logs(scene, &voters)
}

/// Compares the states of the running voters.
fn compare_states(scene: &Scene) -> Result<Voters> {
    let listed = routes::groups(&scene.site)?;
    let mut machines = BTreeMap::new();
    // A draining group may be deleted at any time.
    for group in list(&must_ask(&scene.site, "group list")?).iter().filter(|group| group["state"] == "active") {
        let name = text(&group["name"]);
        let is_voter = |address: &&String| {
            machine_at(address).is_some_and(|machine| list(&group["voters"]).contains(&format!("mq-{machine}").into()))
        };
        let voters = Vec::from_iter(listed.get(&name).iter().flat_map(|it| &it.members).filter(is_voter).cloned());
        ensure!(voters.len() >= 3, "the name servers list only {voters:?} of {group}");
        await_same_state_at(&voters).map_err(|error| error.context(name.clone()))?;
        machines.insert(name, voters.iter().filter_map(|address| machine_at(address)).collect());
    }
    Ok(machines)
}

/// Compares the logs of these voters byte by byte. The nodes must have stopped.
fn compare_logs(scene: &Scene, voters: &Voters) -> Result<()> {
    for (group, machines) in voters {
        let logs = machines.iter().map(|machine| scene.site.path(*machine, "data").join(group));
        let output = program::output(scene.site.command(&["inspect", "compare"])?.args(logs))?;
        let words = program::words(&output);
        // Retention can leave the stopped logs without an entry in common.
        ensure!(output.status.success() || words.contains("NOT COMPARED"), "{group}: {words}");
    }
    Ok(())
}

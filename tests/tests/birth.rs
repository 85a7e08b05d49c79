//! Clusters that found themselves from seeds, as real processes: the birth, restarts, and the
//! commands that change a seeded node. `refusals` has the bad inputs, and `joining` the new nodes.
//! `survivors` has members that are no seeds, and members at new addresses.

mod capacity;
mod founder;
mod growing;
mod joining;
mod move_latency;
mod recovery;
mod refusals;
mod restore;
mod site;
mod survivors;

use std::fs;

use anyhow::Result;
use ledgermq_tests::program;
use rustix::process::Signal;
use serde_json::json;

use self::site::{NAMESRV, Site};

/// Config line for tests that need no more than one group.
const ONE_GROUP: &str = "group_count = 1";

#[test]
fn six_lines_found_a_secure_cluster_that_survives_a_restart_of_all() -> Result<()> {
    let mut site = Site::founded("")?;
    let (config, cluster_id) = (fs::read(site.config(1))?, site.cluster_id(1)?);
    site.await_leaders("brokerName", json!(["broker-a", "broker-b", "broker-c"]))?;
    site.await_leaders("raftId", json!([1, 2, 3]))?;
    site.send("before")?;
    let mut nobody = site.command(&["produce", "-t", "Orders", "unsigned"])?;
    let output = program::output(nobody.env_remove("LEDGERMQ_USER").env_remove("LEDGERMQ_PASSWORD_FILE"))?;
    assert!(!output.status.success(), "a client without a user has sent");
    assert!(site.log(NAMESRV).contains("this name server is secured"));

    for machine in [NAMESRV, 1, 2, 3] {
        site.kill(machine)?;
    }
    // A majority needs no word from the third seed.
    site.start_namesrv(Some(1))?;
    site.start(2)?;
    site.start(3)?;
    site.await_log(2, "broker node started")?;
    site.start(1)?;
    site.await_whole()?;
    site.send("after")?;
    site.await_stored(&["before", "after"])?;
    assert_eq!([site.cluster_id(1)?, site.cluster_id(2)?, site.cluster_id(3)?], [cluster_id.as_str(); 3]);
    assert_eq!(fs::read(site.config(1))?, config, "the operator's config was rewritten");
    Ok(())
}

#[test]
fn the_birth_waits_for_a_late_seed_and_survives_kills() -> Result<()> {
    let mut site = Site::new()?;
    (1..=3).try_for_each(|machine| site.configure(machine, &[1, 2, 3], ONE_GROUP))?;
    site.start_namesrv(Some(1))?;
    site.start(1)?;
    site.start(2)?;
    let absent = format!("seed {} does not answer", site.raft(3));
    site.await_waiting(1, &absent)?;
    site.await_waiting(2, &absent)?;
    assert!(site.end(1, Signal::TERM)?.success());
    site.kill(2)?;
    site.start(1)?;
    site.start(2)?;
    for step in ["data/birth", "node.toml.born", "data/broker-a", "data/identity.toml"] {
        site.start(3)?;
        site.kill_at(3, step)?;
    }
    site.start(3)?;
    site.await_whole()?;
    site.await_leaders("voters", json!([[1, 2, 3]]))?;
    site.send("born")?;
    site.await_stored(&["born"])
}

/// RocketMQ's producers send only to a leader that a name server lists.
#[test]
fn a_node_that_no_name_server_lists_does_not_lead() -> Result<()> {
    let mut site = Site::founded(ONE_GROUP)?;
    site.kill(1)?;
    // Machine 9 does not exist, so its ports refuse connections.
    site.configure(1, &[1, 2, 3], &format!("{ONE_GROUP}\nnamesrv = ['{}']", site.http(9)))?;
    site.start(1)?;
    // Without a name server, all members are equal, and the preferred leader takes over.
    site.kill(NAMESRV)?;
    site.await_log(1, "the leader is ready to serve")?;
    site.start_namesrv(Some(1))?;
    // The check passes only with a leader that the name server lists.
    site.run(&["admin", "health", "--wait", "1m"])?;
    let words = site.fail(&["admin", "health", "--all-members"])?;
    assert!(words.contains(&format!("no name server lists the member at {}", site.client(1, 0))), "{words}");
    site.send("found")
}

/// Creates a cluster `prod` without seeds, with one group on these machines, and starts its nodes.
fn start_listed(site: &mut Site, group: &str, machines: &[u16]) -> Result<()> {
    let birth = format!("{group}.json");
    let members =
        Vec::from_iter(machines.iter().map(|it| format!("--member={},{}", site.raft(*it), site.client(*it, 0))));
    let draw = ["admin", "group", "draw", "-g", group, "--new-cluster", "prod", "--segment-mib", "1", "--out", &birth];
    site.run(&Vec::from_iter(draw.into_iter().chain(members.iter().map(String::as_str))))?;
    for &machine in machines {
        fs::create_dir(site.path(machine, ""))?;
        let data = site.path(machine, "data").display().to_string();
        let (raft, http, config) = (site.raft(machine), site.http(machine), site.config(machine));
        let create = ["admin", "group", "create", "--yes", "--birth", &birth];
        let node = ["--data-dir", &data, "--raft-listen", &raft, "--http-listen", &http, "-c", &config];
        let secrets = ["--cluster-secret-file", "secret", "--first-password-file", "password"];
        site.run(&[&create[..], &node, &secrets].concat())?;
        site.start_with(machine, &[("LEDGERMQ_GRPC_ENABLED", "false"), ("LEDGERMQ_VIP_CHANNEL", "false")])?;
    }
    Ok(())
}

/// The volumes of an older compose cluster have configs that list their groups.
#[test]
fn seeded_configs_adopt_a_listed_cluster_node_by_node() -> Result<()> {
    let mut site = Site::new()?;
    start_listed(&mut site, "old", &[1, 2, 3])?;
    site.start_namesrv(Some(1))?;
    site.await_whole()?;
    site.send("old message")?;
    // The copy has a relative data_dir in its old config, so no path tells it from the original.
    let (copy, data) = (site.path(4, "broker.toml"), site.path(1, "data"));
    site.configure(4, &[1, 2, 3], &format!("adopt = {copy:?}"))?;
    fs::write(&copy, fs::read_to_string(site.config(1))?.replace(data.to_str().unwrap(), "data"))?;
    fs::create_dir_all(site.path(4, "data/old"))?;
    site.expect_refusal(4, "is a copy, which must never run")?;
    for machine in 1..=3 {
        site.kill(machine)?;
        let old = site.path(machine, "broker.toml");
        fs::rename(site.config(machine), &old)?;
        site.configure(machine, &[1, 2, 3], "")?;
        site.expect_refusal(machine, "name it in `adopt`")?;
        let copied = site.path(1, "broker.toml");
        let mistakes = [
            (format!("adopt = {old:?}\nretention_ms = '1h'"), "would delete messages"),
            (format!("adopt = {old:?}\nretention_bytes = '1GiB'"), "would delete messages"),
            (format!("adopt = {old:?}\ndisk_keep_bytes = '1GiB'"), "set disk_keep_bytes = 0"),
            (format!("adopt = {copied:?}"), "copies of one folder"),
        ];
        for (lines, refusal) in mistakes.iter().filter(|_| machine == 2) {
            site.configure(machine, &[1, 2, 3], lines)?;
            site.expect_refusal(machine, refusal)?;
        }
        site.configure(machine, &[1, 2, 3], &format!("adopt = {old:?}"))?;
        site.unmount(machine)?;
        site.expect_refusal(machine, "mount the disk")?;
        site.mount(machine)?;
        site.start(machine)?;
        site.await_log(machine, "broker node started")?;
        site.await_whole()?;
    }
    site.lose_disk(2)?;
    site.start(2)?;
    site.await_waiting(2, "admin join replace")?;
    site.run(&["admin", "join", "replace", "-c", &site.config(2)])?;
    site.await_leaders("voters", json!([[1, 3, 4]]))?;
    site.await_stored(&["old message"])?;

    // Another listed cluster has the same name. The adoption must not lock that cluster out.
    site.kill(NAMESRV)?;
    start_listed(&mut site, "other", &[5])?;
    site.start_namesrv(None)?;
    site.await_listed(&["old", "other"])
}

#[test]
fn groups_are_added_and_recovered_on_seeded_nodes() -> Result<()> {
    let mut site = Site::founded(ONE_GROUP)?;
    let config = fs::read(site.config(1))?;
    site.send("kept")?;
    let member = format!("--member={},{}", site.raft(1), site.client(1, 2));
    site.run(&["admin", "group", "draw", "-g", "extra", "--segment-mib", "1", "--out", "extra.json", &member])?;
    let create = ["admin", "group", "create", "--yes", "--birth", "extra.json", "-c"];
    let words = site.fail(&[&create[..], &[&site.config(2), "--raft-id", "1"]].concat())?;
    assert!(words.contains("is no member of extra") && !site.has(2, "data/extra"), "{words}");
    site.run(&[&create[..], &[&site.config(1)]].concat())?;
    site.kill(1)?;
    site.start(1)?;
    site.await_leaders("voters", json!([[1, 2, 3], [1]]))?;
    site.run(&["admin", "group", "join", "-g", "extra", "--listen", &site.client(2, 3), "-c", &site.config(2)])?;
    site.kill(2)?;
    site.start(2)?;
    site.await_log(2, "broker node started")?;
    site.run(&["admin", "raft", "add-learner", &site.client(2, 3), "-g", "extra"])?;
    site.await_leaders("learners", json!([[], [2]]))?;
    site.run(&["admin", "raft", "remove", &site.raft(2), "-g", "extra", "--yes"])?;
    site.await_whole()?;

    site.lose_disk(2)?;
    site.lose_disk(3)?;
    site.kill(1)?;
    site.start(1)?;
    site.start(2)?;
    site.await_waiting(2, "broker-a has no leader")?;
    site.kill(1)?;
    site.run(&["admin", "raft", "unsafe-recover", "--yes", "-g", "broker-a", "-c", &site.config(1)])?;
    site.start(1)?;
    site.await_waiting(2, "admin join add")?;
    site.run(&["admin", "join", "add", "-c", &site.config(2)])?;
    site.await_leaders("voters", json!([[1, 4], [1, 3]]))?;
    site.await_stored(&["kept"])?;
    assert_eq!(fs::read(site.config(1))?, config, "the operator's config was rewritten");
    Ok(())
}

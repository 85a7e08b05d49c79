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
mod survivors;

use std::fs;

use anyhow::Result;
use ledgermq_tests::program;
use ledgermq_tests::site::{Service, Site, client_address, http_address, raft_address};
use rustix::process::Signal;
use serde_json::json;

/// Config line for tests that follow the voters, Raft ids and folders of a single group.
const ONE_GROUP: &str = "group_count = 1";

/// Options for name servers that know no cluster and no secret.
const BARE_NAMESRV: [&str; 3] = ["--listen", "0.0.0.0:9876", "--insecure"];

/// Enough machines for three clusters of three seeds.
const MACHINE_COUNT: u8 = 9;

/// Creates a site without configs and processes.
fn empty() -> Result<Site> {
    Ok(Site::empty(MACHINE_COUNT)?.with_logs_shown())
}

/// Creates a site on which the machines 1 to 3 have founded a cluster with these further config
/// `lines`.
fn founded(lines: &str) -> Result<Site> {
    let site = empty()?;
    site.found(lines)?;
    Ok(site)
}

#[test]
fn six_lines_found_a_secure_cluster_that_survives_a_restart_of_all() -> Result<()> {
    let site = founded("")?;
    let config = fs::read(site.config(1))?;
    let cluster_id = site.cluster_id(1)?;
    site.await_leaders("brokerName", json!(["broker-a", "broker-b", "broker-c"]))?;
    site.await_leaders("raftId", json!([1, 2, 3]))?;
    site.send("before")?;
    let mut nobody = site.command(&["produce", "-t", "Orders", "unsigned"])?;
    let output = program::output(nobody.env_remove("LEDGERMQ_USER").env_remove("LEDGERMQ_PASSWORD"))?;
    assert!(!output.status.success(), "a client without a user has sent");
    assert!(site.log(1, Service::Namesrv).contains("this name server is secured"));

    site.kill_all();
    // A majority needs no word from the third seed.
    site.start_namesrvs()?;
    site.start_node(2)?;
    site.start_node(3)?;
    site.await_log(2, "broker node started")?;
    site.start_node(1)?;
    site.await_whole()?;
    site.send("after")?;
    site.await_stored(&["before", "after"])?;
    assert_eq!([site.cluster_id(1)?, site.cluster_id(2)?, site.cluster_id(3)?], [cluster_id.as_str(); 3]);
    assert_eq!(fs::read(site.config(1))?, config, "the operator's config was rewritten");
    Ok(())
}

#[test]
fn the_birth_waits_for_a_late_seed_and_survives_kills() -> Result<()> {
    let site = empty()?;
    (1..=3).try_for_each(|machine| site.configure(machine, ONE_GROUP))?;
    site.start_namesrvs()?;
    site.start_node(1)?;
    site.start_node(2)?;
    let absent = format!("seed {} does not answer", raft_address(3));
    site.await_waiting(1, &absent)?;
    site.await_waiting(2, &absent)?;
    assert!(site.end(1, Service::Node, Signal::TERM)?.is_some_and(|status| status.success()));
    site.kill_node(2)?;
    site.start_node(1)?;
    site.start_node(2)?;
    for step in ["data/birth", "node.toml.born", "data/broker-a", "data/identity.toml"] {
        site.start_node(3)?;
        site.kill_node_at(3, step)?;
    }
    site.start_node(3)?;
    site.await_whole()?;
    site.await_leaders("voters", json!([[1, 2, 3]]))?;
    site.send("born")?;
    site.await_stored(&["born"])
}

/// RocketMQ's producers send only to a leader that a name server lists.
#[test]
fn a_node_that_no_name_server_lists_does_not_lead() -> Result<()> {
    let site = founded(ONE_GROUP)?;
    site.kill_node(1)?;
    // Machine 9 runs nothing, so its ports refuse connections.
    site.configure(1, &format!("{ONE_GROUP}\nnamesrv = ['{}']", http_address(9)))?;
    site.start_node(1)?;
    // Without a name server, all members are equal, and the preferred leader takes over.
    site.kill_namesrvs()?;
    site.await_log(1, "the leader is ready to serve")?;
    site.start_namesrvs()?;
    // The check passes only with a leader that the name server lists.
    site.run(&["admin", "health", "--wait", "1m"])?;
    let words = site.fail(&["admin", "health", "--all-members"])?;
    assert!(words.contains(&format!("no name server lists the member at {}", client_address(1, 0))), "{words}");
    site.send("found")
}

/// Creates a cluster `prod` without seeds, with one group on these machines, and starts its nodes.
fn start_listed(site: &Site, group: &str, machines: &[u8]) -> Result<()> {
    let birth = format!("{group}.json");
    let members =
        Vec::from_iter(machines.iter().map(|it| format!("--member={},{}", raft_address(*it), client_address(*it, 0))));
    let draw = ["admin", "group", "draw", "-g", group, "--new-cluster", "prod", "--segment-mib", "1", "--out", &birth];
    site.run(&Vec::from_iter(draw.into_iter().chain(members.iter().map(String::as_str))))?;
    for &machine in machines {
        fs::create_dir(site.path(machine, ""))?;
        let data = site.path(machine, "data").display().to_string();
        let create = ["admin", "group", "create", "--yes", "--birth", &birth];
        let node =
            ["--data-dir", &data, "--raft-listen", &raft_address(machine), "--http-listen", &http_address(machine)];
        let secrets = ["--cluster-secret-file", "cluster-secret", "--first-password-file", "admin-password"];
        site.run_on(machine, &[&create[..], &node, &secrets].concat())?;
        site.start_node(machine)?;
    }
    Ok(())
}

/// The volumes of an older compose cluster have configs that list their groups.
#[test]
fn seeded_configs_adopt_a_listed_cluster_node_by_node() -> Result<()> {
    let site = empty()?;
    start_listed(&site, "old", &[1, 2, 3])?;
    site.start_namesrvs()?;
    site.await_whole()?;
    site.send("old message")?;
    // The copy has a relative data_dir in its old config, so no path tells it from the original.
    let (copy, data) = (site.path(4, "broker.toml"), site.path(1, "data"));
    site.configure(4, &format!("adopt = {copy:?}"))?;
    fs::write(&copy, fs::read_to_string(site.config(1))?.replace(data.to_str().unwrap(), "data"))?;
    fs::create_dir_all(site.path(4, "data/old"))?;
    site.expect_refusal(4, "is a copy, which must never run")?;
    for machine in 1..=3 {
        site.kill_node(machine)?;
        let old = site.path(machine, "broker.toml");
        fs::rename(site.config(machine), &old)?;
        site.configure(machine, "")?;
        site.expect_refusal(machine, "name it in `adopt`")?;
        let copied = site.path(1, "broker.toml");
        let mistakes = [
            (format!("adopt = {old:?}\nretention_ms = '1h'"), "would delete messages"),
            (format!("adopt = {old:?}\nretention_bytes = '1GiB'"), "would delete messages"),
            (format!("adopt = {old:?}\ndisk_keep_bytes = '1GiB'"), "set disk_keep_bytes = 0"),
            (format!("adopt = {copied:?}"), "copies of one folder"),
        ];
        for (lines, refusal) in mistakes.iter().filter(|_| machine == 2) {
            site.configure(machine, lines)?;
            site.expect_refusal(machine, refusal)?;
        }
        site.configure(machine, &format!("adopt = {old:?}"))?;
        site.unmount(machine)?;
        site.expect_refusal(machine, "mount the disk")?;
        site.mount(machine)?;
        site.start_node(machine)?;
        site.await_log(machine, "broker node started")?;
        site.await_whole()?;
    }
    site.lose_disk(2)?;
    site.start_node(2)?;
    site.await_waiting(2, "admin join replace")?;
    site.run_on(2, &["admin", "join", "replace"])?;
    site.await_leaders("voters", json!([[1, 3, 4]]))?;
    site.await_stored(&["old message"])?;

    // Another listed cluster has the same name. The adoption must not lock that cluster out.
    site.kill_namesrvs()?;
    start_listed(&site, "other", &[5])?;
    site.start_namesrvs_with(&BARE_NAMESRV)?;
    site.await_listed(&["old", "other"])
}

#[test]
fn groups_are_added_and_recovered_on_seeded_nodes() -> Result<()> {
    let site = founded(ONE_GROUP)?;
    let config = fs::read(site.config(1))?;
    site.send("kept")?;
    let member = format!("--member={},{}", raft_address(1), client_address(1, 2));
    site.run(&["admin", "group", "draw", "-g", "extra", "--segment-mib", "1", "--out", "extra.json", &member])?;
    let create = ["admin", "group", "create", "--yes", "--birth", "extra.json"];
    let words = site.fail_on(2, &[&create[..], &["--raft-id", "1"]].concat())?;
    assert!(words.contains("is no member of extra") && !site.has(2, "data/extra"), "{words}");
    site.run_on(1, &create)?;
    site.kill_node(1)?;
    site.start_node(1)?;
    site.await_leaders("voters", json!([[1, 2, 3], [1]]))?;
    site.run_on(2, &["admin", "group", "join", "-g", "extra", "--listen", &client_address(2, 3)])?;
    site.kill_node(2)?;
    site.start_node(2)?;
    site.await_log(2, "broker node started")?;
    site.run(&["admin", "raft", "add-learner", &client_address(2, 3), "-g", "extra"])?;
    site.await_leaders("learners", json!([[], [2]]))?;
    site.run(&["admin", "raft", "remove", &raft_address(2), "-g", "extra", "--yes"])?;
    site.await_whole()?;

    site.lose_disk(2)?;
    site.lose_disk(3)?;
    site.kill_node(1)?;
    site.start_node(1)?;
    site.start_node(2)?;
    site.await_waiting(2, "broker-a has no leader")?;
    site.kill_node(1)?;
    site.run_on(1, &["admin", "raft", "unsafe-recover", "--yes", "-g", "broker-a"])?;
    site.start_node(1)?;
    site.await_waiting(2, "admin join add")?;
    site.run_on(2, &["admin", "join", "add"])?;
    site.await_leaders("voters", json!([[1, 4], [1, 3]]))?;
    site.await_stored(&["kept"])?;
    assert_eq!(fs::read(site.config(1))?, config, "the operator's config was rewritten");
    Ok(())
}

//! Upgrades a cluster of an earlier release without access control, and turns on enforced access
//! control under load, following docs/security.md#secure-a-running-cluster.

use anyhow::{Result, ensure};
use ledgermq_tests::checker::BROKEN_PROMISE;
use ledgermq_tests::cluster::{Cluster, GROUP, NODES, PATIENCE, await_that};
use ledgermq_tests::program;
use ledgermq_tests::user::User;
use ledgermq_tests::wire::{Connection, code};

use super::{Run, Step, raise_level};

const NAMESRVS: [usize; 2] = [1, 2];

/// RocketMQ's response code NO_PERMISSION.
const NO_PERMISSION: i32 = 16;

/// No send may fail while access control is turned on in a running cluster, and a client without a
/// user must be refused at the end.
#[test]
#[ignore = "release: needs the program of an earlier release"]
fn a_cluster_gets_its_first_user_while_it_serves() {
    let (old, new) = (program::released().unwrap(), program::ledgermq().unwrap());
    // The test's clients sign their requests from the start. A cluster without access control
    // ignores signatures.
    let user = User::named("application");
    let mut run = Run::start(&old, &new, Some(user.clone())).unwrap();
    upgrade(&mut run).unwrap();
    share_a_secret(&mut run).unwrap();
    run.timed("first user", |run| create_the_first_user(&mut run.stage.cluster)).unwrap();
    run.timed("observe", |run| observe(&run.stage.cluster, &user)).unwrap();
    run.timed("enforce", |run| enforce(&run.stage.cluster)).unwrap();
    secure_the_name_servers(&mut run).unwrap();
    run.take("node 1, a leader, killed", Step::Kill(1)).unwrap();
    run.judge("first user");
}

fn upgrade(run: &mut Run<'_>) -> Result<()> {
    NAMESRVS.into_iter().try_for_each(|n| run.take("a name server forward", Step::Namesrv(n)))?;
    (1..=NODES).try_for_each(|node| run.take("a node forward", Step::Forward(node)))?;
    run.timed("step up", |run| raise_level(&run.stage.cluster))
}

/// Returns the line of a config that names the cluster secret.
fn secret_line(cluster: &Cluster) -> String {
    format!("cluster_secret_file = '{}/cluster-secret'\n", cluster.dir().display())
}

fn share_a_secret(run: &mut Run<'_>) -> Result<()> {
    let cluster = &run.stage.cluster;
    std::fs::write(cluster.dir().join("cluster-secret"), "the secret of a cluster in a test")?;
    for node in 1..=NODES {
        let cluster = &run.stage.cluster;
        cluster.configure(node, "node_id", &format!("{}node_id", secret_line(cluster)))?;
        run.take("a node gets the secret", Step::Forward(node))?;
    }
    Ok(())
}

fn create_the_first_user(cluster: &mut Cluster) -> Result<()> {
    program::run(cluster.admin(&["user", "create", "admin", "--super", "--out"])?.arg(cluster.credentials()))?;
    cluster.sign_in()
}

/// Asks the first group's leader for an offset without a signature, and returns the response code.
fn ask_as_stranger(cluster: &Cluster) -> Result<i32> {
    let fields = [("topic", "TBW102".to_owned()), ("queueId", "0".to_owned())];
    let mut leader = Connection::open(&cluster.await_leading(GROUP)?)?.signed_by(None);
    Ok(leader.call(code::MAX_OFFSET, &fields, &[])?.code)
}

/// Checks that the access control mode `observe` serves a user without rights and reports that
/// user. Then grants the user its rights.
fn observe(cluster: &Cluster, user: &User) -> Result<()> {
    cluster.create_user(user)?;
    program::run(&mut cluster.admin(&["acl", "mode", "observe"])?)?;
    ensure!(ask_as_stranger(cluster)? == 0, "the mode observe has refused a request");
    await_that("the load's user is listed", PATIENCE, || {
        Ok(program::words(&program::run(&mut cluster.admin(&["acl", "observed"])?)?).contains(&user.name))
    })?;
    cluster.allow(user, "Pub,Sub", &["Topic:*", "Group:*"])
}

fn enforce(cluster: &Cluster) -> Result<()> {
    program::run(&mut cluster.admin(&["acl", "mode", "enforce"])?)?;
    ensure!(ask_as_stranger(cluster)? == NO_PERMISSION, "{BROKEN_PROMISE}: a broker serves a stranger");
    Ok(())
}

fn secure_the_name_servers(run: &mut Run<'_>) -> Result<()> {
    let cluster = &run.stage.cluster;
    let config = format!("{}/namesrv.toml", cluster.dir().display());
    std::fs::write(&config, secret_line(cluster) + "acl.secured = true\n")?;
    for n in NAMESRVS {
        let options = ["--config", &config];
        run.timed("a name server secured", |run| {
            run.rollout.replace_namesrv(&run.stage.cluster, n, run.new, &options)
        })?;
    }
    for namesrv in run.stage.cluster.namesrv().split(';') {
        let answer = Connection::open(namesrv)?.signed_by(None).call(code::CLUSTER_INFO, &[], &[])?;
        ensure!(answer.code == NO_PERMISSION, "{BROKEN_PROMISE}: a name server serves a stranger: {answer:?}");
    }
    Ok(())
}

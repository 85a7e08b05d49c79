//! What a fence does to the pops of a source, with a relay that no official client uses.

use std::collections::BTreeSet;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use ledgermq_protocol::remoting::request_code::RequestCode as Code;
use ledgermq_tests::checker::BROKEN_PROMISE;
use ledgermq_tests::cluster::{Cluster, await_that};
use ledgermq_tests::peer::START_PATIENCE;
use ledgermq_tests::rocketmq::Release;
use ledgermq_tests::{payload, program, wire};

use super::copy::link;
use super::shop::{Shop, fields, now_ms};

const JOBS: i64 = 60;

/// Pops at most one job, and returns that job's id.
fn pop(shop: &mut Shop, invisible_ms: i64) -> Result<Option<String>> {
    let how = format!("maxMsgNums=1 invisibleTime={invisible_ms} pollTime=0 bornTime={} initMode=0", now_ms());
    let header = format!("consumerGroup=workers topic=Jobs queueId=0 {how} expType=TAG exp=* order=false");
    let answer = shop.master.call(Code::POP_MESSAGE, &fields(&header), &[])?;
    Ok(wire::records(&answer.body)?.first().map(|record| payload::id(&record.body)))
}

/// A fenced broker settles an expired pop without storing its retry. The abort must make up for
/// that.
#[test]
#[ignore = "release: starts Apache's brokers"]
fn pops_that_expire_behind_a_fence_come_again_with_apache_rocketmq() -> Result<()> {
    let (mut shop, target) = (Shop::open(Release::Five)?, Cluster::legacy(&["--groups", "3", "--secure"]).start()?);
    let mut jobs = BTreeSet::from_iter((0..JOBS).map(|n| format!("job-{n}")));
    jobs.iter().try_for_each(|id| shop.send("Jobs", 0, id, "").map(drop))?;
    link(&target, &format!("create --source {}", shop.rocketmq.namesrv()))?.unwrap();
    let start = |step| {
        let mut command = program::tied(&program::ledgermq()?)?;
        anyhow::Ok(command.args(target.admin(&["--yes", "link", step])?.get_args()).stdout(Stdio::null()).spawn()?)
    };
    let mut relay = start("relay")?;
    await_that("the relay is ready", START_PATIENCE, || {
        std::thread::sleep(Duration::from_secs(1));
        Ok(link(&target, "status")?.unwrap()["broker-a"]["progress"]["relay"]["is_ready"] == true)
    })?;

    // The broker settles a pop some seconds after its expiry, so some of these are due at any
    // moment.
    for n in 0..JOBS {
        await_that("a job is popped", START_PATIENCE, || Ok(pop(&mut shop, 5_000 + n * 300)?.is_some()))?;
    }
    std::thread::sleep(Duration::from_secs(9));
    let (mut promotion, began) = (start("promote")?, Instant::now());
    while !str::from_utf8(&shop.call(Code::GET_BROKER_CONFIG, "")?.body)?.contains("brokerRole=SLAVE") {
        ensure!(began.elapsed() < START_PATIENCE, "the source has not been fenced");
    }
    for process in [&mut relay, &mut promotion] {
        process.kill()?;
        process.wait()?;
    }
    std::thread::sleep(Duration::from_secs(10));
    link(&target, "abort")?.unwrap();

    let all_again = await_that("each job comes again", START_PATIENCE, || {
        pop(&mut shop, 600_000)?.inspect(|id| _ = jobs.remove(id));
        Ok(jobs.is_empty())
    });
    ensure!(all_again.is_ok(), "{BROKEN_PROMISE}: {jobs:?} have not come again");
    Ok(())
}

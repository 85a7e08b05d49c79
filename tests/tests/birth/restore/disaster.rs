//! All three nodes are deleted under load, and the cluster returns from its bucket.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use ledgermq_client::{Client, ClientConfig, Decision, Message, Producer, ProducerConfig};
use ledgermq_tests::checker::BROKEN_PROMISE;
use ledgermq_tests::site::{ADMIN, Site};
use ledgermq_tests::store::TestStore;
use ledgermq_tests::user::User;
use tokio::runtime::Runtime;
use tokio::sync::watch;

use super::steps::{SECOND, await_backup, await_output, empty_site, json, restore, store_lines};
use crate::birth::empty;

/// Age from which an acknowledged message must be in the backup.
const LOSS_MAX: Duration = Duration::from_secs(15);

/// Number of the queues, each of which has one sender.
const SENDERS: usize = 6;

/// Sends numbered messages to one queue until `stop` changes. Returns when each was acknowledged.
async fn send(producer: Producer, sender: usize, mut stop: watch::Receiver<()>) -> Result<Vec<Instant>> {
    let (queue, mut acknowledged) = (producer.queues("Payments").await?.remove(sender), Vec::new());
    loop {
        let message = Message::new("Payments", format!("payment {sender} {} {:500}", acknowledged.len(), "."));
        tokio::select! {
            _ = stop.changed() => return Ok(acknowledged),
            sent = producer.send_to(&message, &queue) => acknowledged.extend(sent.map(|_| Instant::now())),
        }
    }
}

/// Returns how many messages of each sender are stored. Fails on a gap or a wrong order.
fn count_stored(site: &Site) -> Result<BTreeMap<usize, usize>> {
    let mut counts = BTreeMap::new();
    for body in site.run(&["consume", "-t", "Payments"])?.split("payment ").skip(1) {
        let numbers = body.split(' ').take(2).map(str::parse).collect::<Result<Vec<usize>, _>>()?;
        let count = counts.entry(numbers[0]).or_insert(0);
        // A send that was repeated after a change of leader can be stored twice.
        ensure!(
            numbers[1] == *count || numbers[1] + 1 == *count,
            "{BROKEN_PROMISE}: {numbers:?} follows {count} messages"
        );
        *count = numbers[1] + 1;
    }
    Ok(counts)
}

fn connect(site: &Site) -> Result<Client> {
    Ok(Client::new(ClientConfig::new(site.namesrvs().split(';')).with_user(ADMIN, &User::named(ADMIN).password))?)
}

/// Stores a user, a setting, an offset, a delayed message and a half message.
fn furnish(site: &Site, runtime: &Runtime, client: &Client) -> Result<()> {
    site.run(&["admin", "topic", "create", "Payments", "--queues", "2"])?;
    site.run(&["admin", "topic", "create", "Orders", "--queues", "1"])?;
    site.run(&["admin", "user", "create", "shop", "--out", "shop.toml"])?;
    await_output(site, &["admin", "config", "retention_ms=987654321", "--yes"], |_| true)?;
    site.send("consumed")?;
    await_output(site, &["consume", "-t", "Orders", "-g", "billing"], |read| read.contains("consumed"))?;
    site.send("unread")?;
    site.run(&["produce", "-t", "Orders", "--delay", "50s", "delayed"])?;
    let producer = client.transaction_producer(ProducerConfig::new("shop"), |_| async { Decision::Open })?;
    runtime.block_on(producer.send(&Message::new("Orders", "undecided"), async { Decision::Open }))?;
    Ok(())
}

#[test]
#[ignore = "drill: half a minute of load, and a restore of three groups"]
fn all_nodes_are_deleted_under_load_and_return_from_seaweedfs() -> Result<()> {
    let old = empty()?;
    let store = TestStore::bucket_for(&old)?;
    let runtime = Runtime::new()?;
    let _entered = runtime.enter();
    let lines = store_lines(&store, "checkpoint_interval_ms = 10000\nbackup_keep_ms = 10000");
    old.found(&lines)?;
    let (client, stop) = (connect(&old)?, watch::Sender::new(()));
    furnish(&old, &runtime, &client)?;
    await_backup(&old)?;
    let producer = client.producer(ProducerConfig::new("load"))?;
    let senders =
        Vec::from_iter((0..SENDERS).map(|sender| runtime.spawn(send(producer.clone(), sender, stop.subscribe()))));
    // The oldest messages that may be lost come just after a leader's death.
    std::thread::sleep(LOSS_MAX);
    old.lose_machine(1)?;
    std::thread::sleep(LOSS_MAX);
    let lost_at = Instant::now();
    old.lose_machine(2)?;
    old.lose_machine(3)?;
    old.kill_namesrvs()?;
    drop(stop);

    let new = empty_site(&old, SECOND, &lines)?;
    restore(&new, &["--take-over"])?;
    let stored = count_stored(&new)?;
    for (sender, task) in senders.into_iter().enumerate() {
        let (acknowledged, count) = (runtime.block_on(task)??, stored.get(&sender).copied().unwrap_or(0));
        let lost = acknowledged.get(count).map_or(Duration::ZERO, |at| lost_at.saturating_duration_since(*at));
        println!("sender {sender}: {count} of {} messages, without the last {lost:.1?}", acknowledged.len());
        ensure!(count > 0 && lost <= LOSS_MAX, "sender {sender} has lost the messages of {lost:?}");
    }

    assert!(new.run(&["admin", "user", "list"])?.contains("shop"));
    assert!(json(&new, &["admin", "config"])?.to_string().contains("987654321"));
    let unread = new.run(&["consume", "-t", "Orders", "-g", "billing"])?;
    assert!(unread.contains("unread") && !unread.contains("consumed") && !unread.contains("undecided"), "{unread}");
    let client = connect(&new)?;
    let deciding = client.transaction_producer(ProducerConfig::new("shop"), |_| async { Decision::Commit })?;
    runtime.block_on(deciding.send(&Message::new("Orders", "decided"), async { Decision::Commit }))?;
    new.await_stored(&["delayed", "undecided"])?;
    await_output(&new, &["admin", "node", "list"], |nodes| nodes.contains("new-6") && !nodes.contains("mq-"))?;
    let balance = new.run(&["admin", "balance"])?;
    assert!(!balance.contains("paused"), "{balance}");

    // A restored group takes new members like any other.
    new.lose_disk(6)?;
    new.start_node(6)?;
    new.await_log(6, "replace")?;
    new.run_on(6, &["admin", "join", "replace"])?;
    new.await_whole()?;
    await_backup(&new)?;
    println!("{}{}", new.run(&["admin", "backup", "verify"])?, new.run(&["admin", "health"])?);
    Ok(())
}

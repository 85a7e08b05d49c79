//! Scenarios for simple and push consumers: receipts, retries, dead letters, order and filters.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::clients::{Client, Delivery, Draft, Kind, LONG, Options, SHORT, Verdict};
use super::producing::bodies;
use super::topics::Group;
use super::{Language, Scene};
use crate::checker::BROKEN_PROMISE;

/// The body of a message that its consumer always fails on.
const POISON: &str = "poison";

/// Acknowledges all redelivered messages, until the consumer group has no lag.
fn await_acknowledged(scene: &Scene<'_>, consumer: &Client<'_>) -> Result<()> {
    scene.stage.await_that("the group has no lag", || {
        while let Some(message) = consumer.callback(Duration::from_millis(100))? {
            ensure!(scene.stage.fault.is_some(), "{message:?} has come twice");
            consumer.ack(&message)?;
        }
        scene.is_all_acknowledged()
    })
}

/// Every field of a message must arrive, and a receipt from before a node's death must be accepted
/// afterwards.
pub fn a_receipt_stays_valid(scene: &Scene<'_>) -> Result<()> {
    scene.create("normal")?;
    let (producer, consumer) = (scene.client(Kind::Producer)?, scene.client(Kind::Simple)?);
    let keys = vec!["order-42".to_owned(), "订单".to_owned()];
    let draft = Draft { tag: Some("paid".into()), keys, ..Draft::new(scene.name, "Grüße, 世界") };
    let draft = draft.with_property("city", "Zürich");
    let sent = producer.send(&draft)?;
    let message = consumer.take(1, LONG)?.remove(0);
    let is_intact = (&message.id, &message.topic, &message.body) == (&sent.id, &draft.topic, &draft.body)
        && (&message.tag, &message.properties, message.attempt) == (&draft.tag, &draft.properties, 1)
        && message.keys.iter().eq(&draft.keys);
    ensure!(is_intact, "{BROKEN_PROMISE}: {draft:?} has arrived as {message:?}");
    ensure!(!scene.is_all_acknowledged()?, "{BROKEN_PROMISE}: an unacknowledged message counts as consumed");
    scene.intermission()?;
    consumer.ack(&message)?;
    await_acknowledged(scene, &consumer)
}

/// A push consumer's messages must count as consumed, although a node died while its listener was
/// holding them.
pub fn a_listener_gets_every_message(scene: &Scene<'_>) -> Result<()> {
    scene.create("normal")?;
    let (producer, consumer) = (scene.client(Kind::Producer)?, scene.client(Kind::Push)?);
    (0..5).try_for_each(|number| producer.send(&Draft::new(scene.name, number)).map(drop))?;
    let held = consumer.take(5, LONG)?;
    scene.intermission()?;
    held.iter().try_for_each(|message| consumer.ack(message))?;
    await_acknowledged(scene, &consumer)?;
    (5..10).try_for_each(|number| producer.send(&Draft::new(scene.name, number)).map(drop))?;
    // A message that the listener held while the node died may have been redelivered.
    let mut arrived = BTreeSet::from_iter(held.into_iter().map(|message| message.body));
    while arrived.len() < 10 {
        for message in consumer.take(1, LONG)? {
            consumer.ack(&message)?;
            arrived.insert(message.body);
        }
    }
    await_acknowledged(scene, &consumer)
}

/// A listener may hold a message for longer than the invisible time of 60 s, which the broker
/// renews.
pub fn a_slow_listener_keeps_its_message(scene: &Scene<'_>) -> Result<()> {
    scene.create("normal")?;
    let (producer, consumer) = (scene.client(Kind::Producer)?, scene.client(Kind::Push)?);
    producer.send(&Draft::new(scene.name, "slow"))?;
    let held = consumer.take(1, LONG)?.remove(0);
    let again = consumer.callback(Duration::from_secs(70))?;
    ensure!(again.is_none(), "a held message has come again: {again:?}");
    consumer.ack(&held)?;
    await_acknowledged(scene, &consumer)
}

/// A simple consumer's unacknowledged message must come again, and then become a dead letter.
pub fn an_unacknowledged_message_comes_again(scene: &Scene<'_>) -> Result<()> {
    scene.create_with("normal", &[Group { retries: 1, ..Group::named(scene.name) }])?;
    let (producer, consumer) = (scene.client(Kind::Producer)?, scene.client(Kind::Simple)?);
    let sent = producer.send(&Draft::new(scene.name, POISON))?;
    let can_defer = scene.stage.language.is_complete();
    let first = consumer.take(1, if can_defer { LONG } else { SHORT })?.remove(0);
    scene.intermission()?;
    if can_defer {
        // The second change of the invisible time works only with the receipt that the first change
        // returns.
        consumer.defer(&first, LONG)?;
        consumer.defer(&first, Duration::from_secs(1))?;
    }
    let second = consumer.take(1, SHORT)?.remove(0);
    ensure!((first.attempt, second.attempt, &second.id) == (1, 2, &sent.id), "{first:?} came again as {second:?}");
    // The Go client does not report a refused acknowledgement. For Go, the refusal shows only when
    // the message becomes a dead letter.
    let is_refused = consumer.once().ack(&first).is_err() || scene.stage.language == Language::Go;
    ensure!(is_refused, "the receipt of the first attempt still counts");
    let letters = scene.await_dead_letters(|| {
        let third = consumer.receive(SHORT)?;
        ensure!(third.is_empty(), "a group with one retry has got {third:?}");
        Ok(())
    })?;
    ensure!(bodies(&letters).iter().all(|body| body == POISON), "the dead letters are {letters:?}");
    await_acknowledged(scene, &consumer)
}

/// A push consumer must get a failed message again as the group's policy says. After the last
/// attempt, the message must be a dead letter.
pub fn a_failed_message_ends_as_a_dead_letter(scene: &Scene<'_>) -> Result<()> {
    scene.create_with("normal", &[Group { retries: 2, ..Group::named(scene.name) }])?;
    let (producer, consumer) = (scene.client(Kind::Producer)?, scene.client(Kind::Push)?);
    for body in [POISON, "flaky"] {
        producer.send(&Draft::new(scene.name, body))?;
    }
    let mut attempts = BTreeMap::<String, Vec<u32>>::new();
    let mut judge = |message: Delivery| {
        let succeeds = message.body != POISON && message.attempt > 1;
        consumer.answer(&message, if succeeds { Verdict::Yes } else { Verdict::No })?;
        attempts.entry(message.body).or_default().push(message.attempt);
        Ok(())
    };
    let held = consumer.take(2, LONG)?;
    scene.intermission()?;
    held.into_iter().try_for_each(&mut judge)?;
    let letters = scene.await_dead_letters(|| consumer.poll(LONG)?.into_iter().try_for_each(&mut judge))?;
    scene.stage.await_that("the group has no lag", || {
        consumer.poll(LONG)?.into_iter().try_for_each(&mut judge)?;
        scene.is_all_acknowledged()
    })?;
    ensure!(bodies(&letters).iter().all(|body| body == POISON), "the dead letters are {letters:?}");
    // A delivery whose response is lost when the node dies never reaches the listener, so attempt
    // numbers can be missing.
    let is_exact = attempts[POISON] == [1, 2, 3] && attempts["flaky"] == [1, 2];
    let is_bounded = attempts.values().all(|numbers| numbers.is_sorted_by(|a, b| a < b) && numbers.len() <= 3);
    ensure!(is_exact || scene.stage.fault.is_some() && is_bounded, "the attempts were {attempts:?}");

    scene.admin(&["dlq", "replay", "-g", scene.name])?;
    consumer.consume([POISON]).map(drop)
}

/// `ledgermq admin message resend --group` must reach a gRPC consumer, with the message's topic and
/// id, and with a receipt that the client can use.
pub fn a_resent_message_reaches_its_group(scene: &Scene<'_>) -> Result<()> {
    scene.create("normal")?;
    let (producer, consumer) = (scene.client(Kind::Producer)?, scene.client(Kind::Simple)?);
    let sent = producer.send(&Draft::new(scene.name, "twice"))?;
    consumer.consume(["twice"])?;
    scene.admin(&["message", "resend", &sent.id, "-t", scene.name, "-g", scene.name])?;
    let again = consumer.consume(["twice"])?.remove(0);
    ensure!((&*again.topic, &again.id, again.attempt) == (scene.name, &sent.id, 1), "the copy is {again:?}");
    Ok(())
}

/// Sends a message with each of `numbers` to each of three message groups. A message's body is its
/// group's name and its number.
fn send_ordered(scene: &Scene<'_>, producer: &Client<'_>, numbers: std::ops::Range<u32>) -> Result<Vec<String>> {
    let mut bodies = Vec::new();
    for number in numbers {
        for group in ["north", "south", "west"] {
            let draft = Draft { group: Some(group.into()), ..Draft::new(scene.name, format!("{group} {number}")) };
            producer.send(&draft)?;
            bodies.push(draft.body);
        }
    }
    Ok(bodies)
}

/// Checks that no message has come before its predecessor in its message group.
fn check_order<'a>(messages: impl IntoIterator<Item = &'a Delivery>) -> Result<()> {
    let mut next_by_group = BTreeMap::new();
    for message in messages {
        let (group, number) = message.body.split_once(' ').context("the body has no number")?;
        ensure!(message.group.as_deref() == Some(group), "{message:?} has lost its message group");
        let (next, number) = (next_by_group.entry(group).or_insert(0), number.parse::<u32>()?);
        ensure!(number <= *next, "{BROKEN_PROMISE}: {group} {number} has come before {group} {next}");
        *next = (*next).max(number + 1);
    }
    Ok(())
}

fn message_groups_keep_their_order(scene: &Scene<'_>, kind: Kind) -> Result<()> {
    let unordered = format!("{}-unordered", scene.name);
    scene.create_with("fifo", &[Group { is_ordered: true, ..Group::named(scene.name) }, Group::named(&unordered)])?;
    let (producer, consumer) = (scene.client(Kind::Producer)?, scene.client(kind)?);
    let other = scene.start(Options { group: &unordered, ..scene.options(Kind::Simple) })?;
    let mut bodies = send_ordered(scene, &producer, 0..5)?;
    let held = consumer.take(1, LONG)?;
    scene.intermission()?;
    bodies.extend(send_ordered(scene, &producer, 5..10)?);
    held.iter().try_for_each(|message| consumer.ack(message))?;
    let mut arrived = held;
    while BTreeSet::from_iter(arrived.iter().map(|message| &message.body)).len() < bodies.len() {
        for message in consumer.take(1, LONG)? {
            consumer.ack(&message)?;
            arrived.push(message);
        }
    }
    check_order(&arrived)?;
    ensure!(scene.stage.fault.is_some() || arrived.len() == bodies.len(), "a message has come twice: {arrived:?}");
    other.consume(&bodies).map(drop)
}

/// A simple consumer of a FIFO consumer group must get each message group in order. A consumer
/// group without FIFO must get the same messages.
pub fn a_simple_consumer_keeps_the_order(scene: &Scene<'_>) -> Result<()> {
    message_groups_keep_their_order(scene, Kind::Simple)
}

/// A push consumer of an ordered group must get each message group in order.
pub fn a_push_consumer_keeps_the_order(scene: &Scene<'_>) -> Result<()> {
    message_groups_keep_their_order(scene, Kind::Push)
}

/// A push consumer of an ordered group retries by itself. It must be able to give a message up as
/// a dead letter, and then get the next message.
pub fn an_ordered_dead_letter_frees_its_successor(scene: &Scene<'_>) -> Result<()> {
    scene.create_with("fifo", &[Group { is_ordered: true, retries: 1, name: scene.name }])?;
    let producer = scene.client(Kind::Producer)?;
    for body in [POISON, "successor"] {
        producer.send(&Draft { group: Some("one".into()), ..Draft::new(scene.name, body) })?;
    }
    // Start the consumer only after both sends, so that it could get both messages in one batch.
    let consumer = scene.client(Kind::Push)?;
    let mut message = consumer.take(1, LONG)?.remove(0);
    scene.intermission()?;
    let mut failures = 0;
    while message.body == POISON {
        consumer.answer(&message, Verdict::No)?;
        failures += 1;
        message = consumer.take(1, LONG)?.remove(0);
    }
    ensure!(failures == 2 || scene.stage.fault.is_some() && failures > 2, "the listener had {failures} attempts");
    consumer.ack(&message)?;
    let letters = scene.await_dead_letters(|| Ok(()))?;
    ensure!(bodies(&letters).iter().all(|body| body == POISON), "the dead letters are {letters:?}");
    await_acknowledged(scene, &consumer)
}

/// Consumer groups must get exactly the messages that their tags or SQL92 expressions match.
pub fn filters_select_messages(scene: &Scene<'_>) -> Result<()> {
    let by_sql = format!("{}-sql", scene.name);
    scene.create_with("normal", &[Group::named(scene.name), Group::named(&by_sql)])?;
    let producer = scene.client(Kind::Producer)?;
    let of_tags = scene.start(Options { filter: "Aa || paid", ..scene.options(Kind::Simple) })?;
    let sql =
        Options { group: &by_sql, filter: "price >= 6 AND TAGS <> 'paid'", ..scene.options(scene.push_or_simple()) };
    let of_sql = scene.start(Options { is_sql: true, ..sql })?;
    // The tags Aa and BB have the same hash.
    let send = |price: usize| {
        let tag = ["BB", "Aa", "paid"][price % 3].to_owned();
        producer
            .send(&Draft { tag: Some(tag), ..Draft::new(scene.name, price) }.with_property("price", price))
            .map(drop)
    };
    (0..6).try_for_each(send)?;
    scene.intermission()?;
    (6..12).try_for_each(send)?;
    of_sql.consume([6, 7, 9, 10])?;
    of_tags.consume([1, 2, 4, 5, 7, 8, 10, 11]).map(drop)
}

/// `ledgermq admin client list` must show a consumer while it runs, and not after its shutdown.
pub fn operators_see_the_clients(scene: &Scene<'_>) -> Result<()> {
    scene.create("normal")?;
    let (_producer, consumer) = (scene.client(Kind::Producer)?, scene.client(Kind::Simple)?);
    // A gRPC producer's group has the name of its topic.
    let await_roles = |wanted: &[&str]| {
        scene.stage.await_that(&format!("the listed clients are {wanted:?}"), || {
            let listed = scene.admin(&["client", "list"])?;
            let own = listed.as_array().context("the list is no array")?.iter().filter(|it| it["group"] == scene.name);
            let own = own.filter(|it| it["protocol"] == "grpc");
            Ok(BTreeSet::from_iter(own.filter_map(|client| client["role"].as_str())).iter().eq(wanted))
        })
    };
    await_roles(&["consumer", "producer"])?;
    consumer.close()?;
    await_roles(&["producer"])
}

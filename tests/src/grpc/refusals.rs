//! Scenarios in which the broker refuses a client. The client must name the cause.

use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use super::Scene;
use super::clients::{Draft, Kind, LONG, Options};
use super::stage::CLIENT_LOGS;
use crate::checker::BROKEN_PROMISE;
use crate::cluster::{PATIENCE, await_that};
use crate::program;
use crate::user::User;

/// Checks that a call has failed, and that the client names one of `causes`. A client whose start
/// fails may name the cause only in its log.
fn check_refused<T>(scene: &Scene<'_>, what: &str, outcome: Result<T>, causes: &[&str]) -> Result<()> {
    let Err(error) = outcome else { bail!("{BROKEN_PROMISE}: {what} has succeeded") };
    let words = format!("{error:#}");
    let mut search = Command::new("grep");
    search.args(["-rqF", &causes.join("\n")]).arg(scene.stage.cluster.dir().join(CLIENT_LOGS));
    let is_named = || Ok(causes.iter().any(|it| words.contains(it)) || program::output(&mut search)?.status.success());
    let named = await_that("the client names the cause", PATIENCE, is_named);
    named.map(drop).with_context(|| format!("{what} has failed without {causes:?}: {words}"))
}

/// An unknown topic, a wrong message type and a bad filter must each fail with their own error.
pub fn mistakes_are_named(scene: &Scene<'_>) -> Result<()> {
    scene.create("normal")?;
    let producer = scene.client(Kind::Producer)?;
    // A node whose name server responds too late cannot know that a topic is missing, and asks the
    // client to try again.
    let mut unknown = Ok(());
    scene.stage.await_that("the node has looked the unknown topic up", || {
        unknown = producer.send(&Draft::new("no-such-topic", "lost")).map(drop);
        Ok(!unknown.as_ref().is_err_and(|error| format!("{error:#}").contains("do not respond")))
    })?;
    check_refused(scene, "a send to an unknown topic", unknown, &["No topic route info"])?;
    // Most clients learn the allowed message type from the topic's route, and refuse a message of
    // another type without asking the broker.
    let ordered = producer.send(&Draft { group: Some("one".into()), ..Draft::new(scene.name, "ordered") });
    check_refused(scene, "a FIFO message in a normal topic", ordered, &["not match", "CONFLICT_WITH_TYPE"])?;
    ensure!(scene.stored()?.is_empty(), "{BROKEN_PROMISE}: a refused message is stored");
    let filtered = scene.start(Options { filter: "price >", is_sql: true, ..scene.options(Kind::Simple) });
    let received = filtered.and_then(|consumer| consumer.receive(LONG));
    check_refused(
        scene,
        "a receive with a bad filter",
        received,
        &["filter of topic", "ILLEGAL_FILTER_EXPRESSION", "40010, "],
    )
}

/// In a secure cluster, a client must need its password and the right for what it does.
pub fn users_stay_within_their_rights(scene: &Scene<'_>) -> Result<()> {
    scene.create("normal")?;
    let (cluster, [writer, reader]) = (&scene.stage.cluster, ["writer", "reader"].map(User::named));
    let resources = [format!("Topic:{}", scene.name), format!("Group:{}", scene.name)];
    for (user, right) in [(&writer, "Pub"), (&reader, "Sub")] {
        cluster.create_user(user)?;
        cluster.allow(user, right, &[&resources[0], &resources[1]])?;
    }
    let start = |kind, user| scene.start(Options { user, ..scene.options(kind) });
    let send = |user, body: &str| start(Kind::Producer, user)?.send(&Draft::new(scene.name, body));
    send(Some(&writer), "allowed")?;

    let impostor = User::new(&writer.name, "a wrong password");
    check_refused(scene, "a send without a user", send(None, "anonymous"), &["username cannot be null"])?;
    check_refused(scene, "a send with a wrong password", send(Some(&impostor), "forged"), &["check signature failed"])?;
    check_refused(
        scene,
        "the reader's send",
        send(Some(&reader), "of the reader"),
        &["User:reader has no permission"],
    )?;
    let received = start(Kind::Simple, Some(&writer)).and_then(|consumer| consumer.receive(LONG));
    check_refused(scene, "the writer's receive", received, &["User:writer has no permission"])?;

    start(Kind::Simple, Some(&reader))?.consume(["allowed"])?;
    ensure!(scene.stored()?.len() == 1, "{BROKEN_PROMISE}: a refused message is stored");
    Ok(())
}

//! The move of running clients: `ledgermq migrate`, and its steps `link relay`, `promote` and
//! `finish`.

use std::collections::{BTreeMap, HashSet};
use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use futures_util::future::join_all;
use ledgermq_migrate::{Change, Ending, Link, Moment, Operator, Relay, RelayAddress};
use ledgermq_protocol::link::{LinkState, RelayState, Stage};
use serde_json::json;
use tokio::sync::watch;

use super::carry::Carry;
use super::{LinkArgs, RateArgs, SourceArgs, UNFENCED, for_each, gathered, names, states};
use crate::admin::session::Session;
use crate::signals::Signals;
use crate::terminal::{confirm, is_attended, note, say, table};

/// Distance between the ports of two relays. Each also takes the VIP port, two below its own.
const PORT_STEP: usize = 10;

#[derive(Debug, Clone, Args)]
pub(in crate::admin) struct MoveArgs {
    #[command(flatten)]
    from: SourceArgs,
    #[command(flatten)]
    rate: RateArgs,
    #[command(flatten)]
    relay: RelayArgs,
    #[command(flatten)]
    pause: PauseArgs,
    /// Leave the cluster's settings as they are. Default: carry RocketMQ's live settings over
    #[arg(long)]
    keep_settings: bool,
}

#[derive(Debug, Clone, Args)]
pub(in crate::admin) struct RelayArgs {
    /// Address of this machine that all clients can reach. Default: the one that RocketMQ sees
    #[arg(long, value_name = "IP")]
    relay_host: Option<IpAddr>,
    /// Port of the first broker name's relay. Each further name gets the port 10 higher. Default:
    /// any free ports
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(3..))]
    relay_port: Option<u16>,
}

#[derive(Debug, Clone, Args)]
pub(in crate::admin) struct PauseArgs {
    /// Go back to RocketMQ if the rest is not copied within this time. Official clients give a send
    /// up after 3000 ms
    #[arg(long, value_name = "MS", default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(1..=25_000))]
    pause_max_ms: u64,
}

fn has_open_relay(state: &LinkState) -> bool {
    state.progress.open_relay(state.stage).is_some()
}

pub(super) async fn migrate(session: &Session, args: &MoveArgs) -> Result<()> {
    let MoveArgs { from, rate, relay, pause, keep_settings } = args;
    ensure!(session.yes || is_attended(), "Nothing was changed. Add --yes to move without being asked");
    let pause_max = Some(Duration::from_millis(pause.pause_max_ms));
    let interrupted =
        states(session).await?.into_iter().filter(|(name, it)| has_open_relay(it) && from.links.includes(name));
    let broker = Vec::from_iter(interrupted.map(|(name, _)| name));
    // The clients of an interrupted relay may be waiting for it, so it comes before any copy.
    if !broker.is_empty() {
        let links = LinkArgs { broker, ..from.links.clone() }.links(session, has_open_relay, "relayed").await?;
        return run_relays(session, &links, relay, pause_max, &Carry::default()).await;
    }
    let report = super::shown_check(session, from).await?;
    let blocking = report.obstacles.iter().filter(|obstacle| obstacle.blocks_relay).count();
    ensure!(
        blocking == 0,
        "obstacles that prevent the relay: {blocking}. docs/migration-stopped.md has a way without it"
    );
    ensure!(!report.brokers.is_empty(), "every broker name is promoted already");
    import_users(session, from).await?;
    let (links, options) = (super::found_groups(session, from, &report).await?, from.copy_options(rate, false));
    super::copy(&links, &options).await?;
    super::verify(session, &links, false).await?;
    super::copy(&links, &options).await?;
    let carry = if *keep_settings { Carry::default() } else { Box::pin(Carry::plan(session, &report)).await? };
    run_relays(session, &links, relay, pause_max, &carry).await
}

/// Creates the source's users that the cluster lacks, with their rights.
async fn import_users(session: &Session, from: &SourceArgs) -> Result<()> {
    if from.links.source_credentials.is_none() {
        return Ok(());
    }
    let (mut import, notes) =
        ledgermq_migrate::users(&super::patient(from.links.source_config(&from.source)?)?).await?;
    let known = HashSet::<String>::from_iter(session.cluster.admin.users().await?.into_iter().map(|it| it.username));
    notes.iter().for_each(|text| note(format_args!("note: {text}")));
    for user in import.users.extract_if(.., |user| known.contains(&user.username)) {
        note(format_args!("note: the user {:?} exists already, and keeps its password and rights", user.username));
    }
    import.acls.retain(|acl| !acl.subject.strip_prefix("User:").is_some_and(|name| known.contains(name)));
    if !import.users.is_empty() {
        session.cluster.admin.import_acl(&import).await.context("cannot import RocketMQ's users")?;
        note(format_args!("imported users: {}", import.users.len()));
    }
    Ok(())
}

pub(super) async fn relay(session: &Session, chosen: &LinkArgs, relay: &RelayArgs) -> Result<()> {
    let links =
        chosen.links(session, |state| state.stage == Stage::Mirror || has_open_relay(state), "a mirror").await?;
    run_relays(session, &links, relay, None, &Carry::default()).await
}

async fn run_relays(
    session: &Session,
    links: &[Link],
    args: &RelayArgs,
    pause_max: Option<Duration>,
    carry: &Carry,
) -> Result<()> {
    let mut relays = Vec::new();
    for (link, step) in links.iter().zip((0..).step_by(PORT_STEP)) {
        let port =
            args.relay_port.map(|first| first.checked_add(step).context("--relay-port is too high")).transpose()?;
        let opened = link.open_relay(RelayAddress { host: args.relay_host, port }).await;
        relays.push(opened.with_context(|| link.broker_name().to_owned())?);
    }
    // The clients of an interrupted relay would reach the brokers of another name.
    for (name, state) in states(session).await? {
        let Some(RelayState { address, .. }) = state.progress.open_relay(state.stage) else { continue };
        let is_taken = relays.iter().any(|it| it.broker_name() != name && it.address().to_string() == *address);
        ensure!(!is_taken, "{address} belongs to the interrupted relay of {name}: choose another --relay-port");
    }
    carry.show();
    relays.iter().for_each(show_plan);
    show_guests(session, &relays).await;
    let changed = if carry.is_empty() { "RocketMQ" } else { "the settings of both sides" };
    let question = match pause_max {
        Some(_) => {
            format!("change {changed}, and let LedgerMQ take the place of {}, which cannot be undone", names(links))
        }
        None => format!("change RocketMQ, and lead the clients of {} through this process", names(links)),
    };
    // The clients of an interrupted relay must not wait for a second answer.
    let is_agreed = relays.iter().all(|relay| relay.is_agreed(pause_max.is_some()));
    confirm(question, session.yes || is_agreed).context("the copy stays, and RocketMQ is as it was")?;
    Box::pin(carry.execute(session)).await?;

    let (mut signals, stop) = (Signals::watch_as_server()?, watch::Sender::new(false));
    let run = async |(relay, link): (Relay<'_>, &Link)| {
        let tell = |line: &str| note(format_args!("{}: {line}", link.broker_name()));
        Box::pin(relay.run(Operator { pause_max, stop: stop.subscribe(), tell: &tell })).await
    };
    let interrupt = async {
        signals.next().await;
        stop.send_replace(true);
        note("ending once the clients have left the relay. A second Ctrl-C would cut them off");
        signals.next().await;
    };
    let endings = tokio::select! {
        endings = join_all(relays.into_iter().zip(links).map(run)) => gathered(links, endings)?,
        () = interrupt => bail!("the relay was cut off: repeat the command, or run `ledgermq admin link abort`"),
    };
    let (mut moved, mut withdrawn) = (BTreeMap::new(), Vec::new());
    for (link, ending) in links.iter().zip(endings) {
        match ending {
            Ending::Promoted(numbers) => moved.extend(numbers.map(|numbers| (link.broker_name(), numbers))),
            Ending::Withdrawn => withdrawn.push(link.broker_name()),
        }
    }
    if session.json || !moved.is_empty() {
        super::show_moved(session, moved);
    }
    if withdrawn.len() < links.len() {
        let namesrvs = session.cluster.namesrvs.join(";");
        note(format_args!(
            "Stop the old brokers of the promoted names now. Keep RocketMQ's name servers until all clients have \
             {namesrvs}, and then run `ledgermq admin link finish`."
        ));
    }
    if !withdrawn.is_empty() {
        let text = format!("RocketMQ serves {} again, with its former settings", withdrawn.join(", "));
        ensure!(pause_max.is_none(), text);
        note(text);
    }
    Ok(())
}

fn show_plan(relay: &Relay<'_>) {
    let (name, members) = (relay.broker_name(), Vec::from_iter(relay.members()).join(", "));
    note(format_args!("\n{name}: every client must be able to reach the relay at {}.", relay.address()));
    let row = |Change { key, value, moment, reason }: &Change| {
        let when = match moment {
            Moment::Relay => "now",
            Moment::Fence => "at the cut-over",
            Moment::Promotion => "after it",
        };
        vec![when.to_owned(), format!("{key}={value}"), (*reason).to_owned()]
    };
    if !relay.changes.is_empty() {
        note(format_args!("These settings change at {members}, and in their config files:"));
        table(&["WHEN", "SETTING", "WHY"], &Vec::from_iter(relay.changes.iter().map(row))).lines().for_each(note);
    }
}

/// Names the Raft groups that will take a free broker name at RocketMQ's name servers. Only the
/// operator knows whether such a name belongs to a stopped broker.
async fn show_guests(session: &Session, relays: &[Relay<'_>]) {
    // An interrupted relay has no changes, and its clients must not wait for a name server.
    let Some(relay) = relays.iter().find(|relay| !relay.changes.is_empty()) else { return };
    let groups = session.cluster.brokers().await.unwrap_or_default().into_keys();
    let guests = Vec::from_iter(groups.filter(|group| !relay.source_names().contains(group)));
    if !guests.is_empty() {
        note(format_args!(
            "\nAfter the promotion, RocketMQ's name servers also list these Raft groups: {}. If a stopped broker of \
             RocketMQ has such a name, start it first.",
            guests.join(", ")
        ));
    }
}

pub(super) async fn promote(session: &Session, chosen: &LinkArgs, pause: &PauseArgs) -> Result<()> {
    let states = states(session).await?;
    let mut stages = states.iter().filter(|(name, _)| chosen.includes(name)).map(|(_, state)| state.stage).peekable();
    // The command may be repeated after an interruption, which the relay has not noticed.
    if stages.peek().is_some() && stages.all(|stage| stage == Stage::Promoted) {
        return super::status(session).await;
    }
    let links = chosen.mirrors(session).await?;
    let is_unfenced = |link: &Link| states.get(link.broker_name()).is_some_and(|state| state.stage == Stage::Mirror);
    ensure!(!links.iter().any(is_unfenced), UNFENCED);
    super::confirm_promotion(session, &links)?;
    note("the relay promotes as soon as all clients use it, even if this command is interrupted");
    let pause_max = Duration::from_millis(pause.pause_max_ms);
    let pauses_ms = for_each(&links, async |link| link.promote_by_relay(pause_max).await).await?;
    let pauses_ms = links.iter().map(Link::broker_name).zip(pauses_ms);
    if session.json {
        say(json!(BTreeMap::from_iter(pauses_ms.map(|(name, pause_ms)| (name, json!({ "pause_ms": pause_ms }))))));
        return Ok(());
    }
    for (name, pause_ms) in pauses_ms {
        let pause = pause_ms.map_or_else(String::new, |pause_ms| format!(", with a pause of {pause_ms} ms"));
        say(format_args!("{name} is promoted{pause}. Let the relay run until it ends by itself."));
    }
    Ok(())
}

pub(super) async fn finish(session: &Session, chosen: &LinkArgs) -> Result<()> {
    let links =
        chosen.links(session, |state| !state.inherited_namesrvs().is_empty(), "promoted through a relay").await?;
    confirm(
        format_args!("cut off the clients of {} that still ask RocketMQ's name servers", names(&links)),
        session.yes,
    )?;
    for_each(&links, async |link| link.finish().await).await?;
    let states = states(session).await?;
    let open =
        Vec::from_iter(states.iter().filter(|(_, it)| !it.inherited_namesrvs().is_empty()).map(|it| it.0.as_str()));
    if open.is_empty() {
        note("all Raft groups leave RocketMQ's name servers");
    } else {
        note(format_args!("all Raft groups stay at the name servers of {}, which is not finished", open.join(", ")));
    }
    super::status(session).await
}

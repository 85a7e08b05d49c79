//! Finds, delivers and discards dead letters, the messages that a consumer group has given up.
//!
//! A letter is recorded as delivered only after its copy is stored. An interrupted replay therefore
//! loses nothing, and the next one repeats at most one batch.

mod states;
mod turn;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use ledgermq_client::{Filter, FoundMessage, MessageQueue};
pub use ledgermq_protocol::letters::LetterState;
use ledgermq_protocol::names;

pub use self::states::States;
use self::turn::Turn;
use crate::cluster::Cluster;
use crate::error::Result;
use crate::existence;
use crate::messages::by_id;
use crate::resend::Resender;
use crate::search::{self, Budget, Cursor, Searched, Wanted};

/// Number of letters that are handled between two records of their states.
const BATCH: u32 = 32;

/// The search for one batch ends in time for the renewal of the [`Turn`].
const BATCH_BUDGET: Budget = Budget { bytes: u64::MAX, time: Duration::from_secs(10) };

/// Some of a consumer group's dead letters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selection {
    /// The state that the letters must have, if any.
    pub state: Option<LetterState>,
    /// An id or a key.
    pub key: Option<String>,
    /// Tags, separated by `||`.
    pub tag: Option<String>,
    /// A text in the body.
    pub text: Option<String>,
    /// The topic from which the group has consumed the messages.
    pub topic: Option<String>,
    /// The latest time at which the group has given them up, in ms since 1970.
    pub until_ms: Option<i64>,
}

impl Selection {
    /// Whether a letter's content decides if it is selected.
    fn reads_content(&self) -> bool {
        [&self.key, &self.tag, &self.text, &self.topic].iter().any(|filter| filter.is_some())
    }
}

/// The action that closes a dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Closure {
    /// The consumer group gets the message again.
    Deliver,
    /// The letter no longer counts. It stays stored, and can still be delivered.
    Discard,
}

/// Fails unless the consumer group exists, or has left messages behind.
pub async fn check_exists(cluster: &Cluster, group: &str) -> Result<()> {
    existence::consumer_groups(cluster, &[group.to_owned()], true).await?.check()
}

/// Finds at most `max` of the selected letters behind `cursor`, oldest first.
pub async fn find(
    cluster: &Cluster,
    states: &States,
    selection: &Selection,
    (cursor, max): (Cursor, u32),
    budget: Budget,
) -> Result<Searched> {
    let only = states.offsets_in(selection.state);
    if only.is_empty() {
        return Ok(Searched::default());
    }
    let wanted = Wanted {
        filter: selection.tag.clone().map(Filter::Tags),
        text: selection.text.clone(),
        key: selection.key.clone(),
        first_topic: selection.topic.clone(),
        until_ms: selection.until_ms,
        only: Some(only),
        cursor,
        max,
        ..Wanted::default()
    };
    search::run(cluster, &names::dlq_topic(states.group()), &wanted, budget).await
}

/// Counts the selected letters.
pub async fn count(cluster: &Cluster, states: &States, selection: &Selection) -> Result<u64> {
    if !selection.reads_content() {
        return Ok(find(cluster, states, selection, (Cursor::default(), 0), Budget::UNLIMITED).await?.remaining);
    }
    let (mut cursor, mut count) = (Cursor::default(), 0);
    loop {
        let batch = find(cluster, states, selection, (cursor, BATCH), Budget::UNLIMITED).await?;
        count += batch.found.len() as u64;
        if batch.remaining == 0 {
            return Ok(count);
        }
        cursor = batch.cursor;
    }
}

/// Looks letters up by their ids. An offset id names one letter, and an id the newest with that id.
pub async fn named(cluster: &Cluster, group: &str, ids: &[String]) -> Result<Vec<FoundMessage>> {
    let mut letters = Vec::new();
    for id in ids {
        letters.push(by_id(cluster, &names::dlq_topic(group), id).await?);
    }
    Ok(letters)
}

/// Closes these letters, whatever their states. `closed` counts them, also before a failure.
pub async fn close(
    cluster: &Cluster,
    states: &States,
    letters: &[FoundMessage],
    closure: Closure,
    closed: &mut u64,
) -> Result<()> {
    if closure == Closure::Discard {
        states.check_recorded()?;
    }
    let again = Resender::new(cluster, Some(states.group().to_owned()))?;
    for batch in letters.chunks(BATCH as usize) {
        let (handled, result) = handle(&again, batch, closure).await;
        *closed += handled.len() as u64;
        states.record(cluster, &offsets_of(handled), closure).await?;
        result?;
    }
    Ok(())
}

/// Closes at most `max` of the selected letters, oldest first. Letters that have arrived since the
/// `planned` states stay open, or a message that fails again would be delivered endlessly.
pub async fn close_selected(
    cluster: &Cluster,
    (planned, selection): (&States, &Selection),
    max: Option<u32>,
    closure: Closure,
    closed: &mut u64,
) -> Result<()> {
    if closure == Closure::Discard || selection.reads_content() {
        planned.check_recorded()?;
    }
    let group = planned.group();
    let mut turn = Turn::wait(cluster, group).await?;
    let closing = async {
        let again = Resender::new(cluster, Some(group.to_owned()))?;
        let (mut cursor, mut left) = (Cursor::default(), max.unwrap_or(u32::MAX));
        while left > 0 {
            // Somebody else may close single letters meanwhile.
            let states = States::read(cluster, group).await?.without_newer_than(planned);
            states.try_commits(cluster).await?;
            let batch = find(cluster, &states, selection, (cursor.clone(), left.min(BATCH)), BATCH_BUDGET).await?;
            let (handled, result) = handle(&again, &batch.found, closure).await;
            (*closed, left) = (*closed + handled.len() as u64, left - handled.len() as u32);
            if result.is_ok() && !selection.reads_content() {
                // An offset without a readable message must not stay open forever.
                states.record_passed(cluster, selection.state, &cursor..&batch.cursor, closure).await?;
            } else {
                states.record(cluster, &offsets_of(handled), closure).await?;
            }
            result?;
            if batch.remaining == 0 {
                break;
            }
            cursor = batch.cursor;
            turn.renew(cluster).await;
        }
        Ok(())
    };
    let result = closing.await;
    turn.end(cluster).await;
    result
}

/// Records that somebody has delivered a letter to its consumer group by other means.
pub async fn note_delivered(cluster: &Cluster, group: &str, letter: &FoundMessage) -> Result<()> {
    let offsets = offsets_of(std::slice::from_ref(letter));
    States::read(cluster, group).await?.record(cluster, &offsets, Closure::Deliver).await
}

/// Sends the copies, if there are any to send. Returns the letters before the first failure.
async fn handle<'a>(
    again: &Resender,
    letters: &'a [FoundMessage],
    closure: Closure,
) -> (&'a [FoundMessage], Result<()>) {
    if closure == Closure::Deliver {
        for (at, letter) in letters.iter().enumerate() {
            if let Err(error) = again.send(letter).await {
                return (&letters[..at], Err(error));
            }
        }
    }
    (letters, Ok(()))
}

fn offsets_of(letters: &[FoundMessage]) -> BTreeMap<MessageQueue, Vec<Range<i64>>> {
    let mut all = BTreeMap::<_, Vec<Range<i64>>>::new();
    for FoundMessage { broker_name, message } in letters {
        all.entry(message.queue(broker_name)).or_default().push(message.queue_offset()..message.queue_offset() + 1);
    }
    for offsets in all.values_mut() {
        offsets.sort_unstable_by_key(|range| range.start);
        offsets.dedup();
    }
    all
}

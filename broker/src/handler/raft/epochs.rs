//! GET_BROKER_EPOCH_CACHE: which Raft terms wrote which parts of this replica's log.

use std::sync::Arc;

use ledgermq_dledger::log::LogView;
use ledgermq_dledger::log::view::ViewError;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::replicas::{Epoch, Epochs};
use ledgermq_state::stamp::unreadable;

use crate::connection::responder::Responder;
use crate::handler::admin::broker_config::broker_id;
use crate::handler::answer::{Handled, answer_from_disk, success};
use crate::replica::Replica;

/// Maximum number of terms reported, counting from the newest. Each costs about 30 log lookups.
const TERMS_MAX: usize = 100;

/// Responds with the terms and their log ranges, oldest first.
pub async fn epochs(replica: Arc<Replica>, _: RemotingCommand, _: &Responder) -> Handled {
    answer_from_disk(move || {
        let (identity, applied) = (replica.identity(), replica.tables().applied());
        let end = applied.end().0;
        let terms = terms(replica.log.handle.reader(), applied.index, end).map_err(|error| unreadable(&error))?;
        let epochs = Epochs {
            broker_id: broker_id(&replica),
            broker_name: identity.broker_name.clone(),
            cluster_name: identity.cluster.clone(),
            epoch_list: terms,
            max_offset: end as i64,
        };
        Ok(success().with_body(epochs.to_json()))
    })
    .await
}

/// Returns the terms of the log up to entry `last`, which ends at position `end`. Terms never
/// decrease in a log, so binary search finds the first entry of each.
fn terms(log: &LogView, last: u64, end: u64) -> Result<Vec<Epoch>, ViewError> {
    let first = log.first().0;
    let (mut last, mut end) = (last, end);
    let mut terms = Vec::new();
    while last >= first && terms.len() < TERMS_MAX {
        let Some(mut begin) = log.find(last)? else { break };
        let mut low = first;
        // Invariant: the entry `begin` belongs to the term being searched, and no entry before
        // `low` does.
        while low < begin.index {
            let middle = low + (begin.index - low) / 2;
            match log.find(middle)? {
                Some(at) if at.term == begin.term => begin = at,
                _ => low = middle + 1,
            }
        }
        let epoch = i32::try_from(begin.term).unwrap_or(i32::MAX);
        terms.push(Epoch { epoch, start_offset: begin.pos.0 as i64, end_offset: end as i64 });
        (last, end) = (begin.index - 1, begin.pos.0);
    }
    terms.reverse();
    Ok(terms)
}

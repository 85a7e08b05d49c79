//! LEDGER_RESET_TIME: brings a Raft group's store times back to its clocks, after those were ahead.

use std::sync::Arc;

use ledgermq_protocol::extension::field;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_state::command::{Command, SetTimeBack};

use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, carry_out, confirm_leader, success};
use crate::replica::Replica;

/// The log counts as ahead beyond this lead, in ms. A change of leader causes a few seconds.
const AHEAD_MS_MAX: u64 = 10_000;

/// Sets the log's time back if it is ahead, and responds with the distance.
pub async fn reset_time(replica: Arc<Replica>, _: RemotingCommand, _: &Responder) -> Handled {
    confirm_leader(&replica).await?;
    let ahead_ms = ahead_ms(&replica);
    if let Some(ahead_ms) = ahead_ms {
        // The leader fills the time in.
        carry_out(&replica, Command::SetTimeBack(SetTimeBack::default())).await?;
        let broker_name = &replica.identity().broker_name;
        tracing::warn!(%broker_name, ahead_ms, "an operator has set the store times back");
    }
    Ok(success().with_ext(field::SET_BACK_MS, &ahead_ms.unwrap_or(0).to_string()))
}

/// Returns the finding for `admin health`, if the log is ahead.
pub(super) fn problem(replica: &Replica) -> Option<String> {
    let seconds = ahead_ms(replica)? / 1_000;
    Some(format!(
        "the store times are {seconds} s ahead of the clocks, which delays retention and misleads searches by time: \
         check the clocks, and then run `ledgermq admin raft reset-time`"
    ))
}

/// Returns `None` for a mirror too, which must keep the store times of its source.
fn ahead_ms(replica: &Replica) -> Option<u64> {
    Some(replica.log.ahead_ms()).filter(|ms| *ms > AHEAD_MS_MAX && !replica.tables().is_mirror())
}

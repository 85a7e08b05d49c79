//! The result of a handler, and the steps that many handlers share: a command, a read barrier, or a
//! read from disk.

use ledgermq_dledger::{Outcome, ReadError};
use ledgermq_protocol::remoting::command::{RemotingCommand, SerializeType};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::command::Command;
use ledgermq_state::stamp::{Answer, Refusal};

use crate::connection::ticket::failed;
use crate::reading::from_disk;
use crate::replica::Replica;
use crate::replica::log::outcome;
use crate::replica::notes::Origin;

/// The response to a request, or its refusal. The table of requests sends either to the client.
pub type Handled = Result<RemotingCommand, Refusal>;

/// Returns an empty response with the code SUCCESS. It gets its request's id and header format when
/// it is sent.
pub fn success() -> RemotingCommand {
    RemotingCommand::response(ResponseCode::SUCCESS, 0, SerializeType::default())
}

/// Returns the Raft index at which a proposed command is committed.
pub(super) fn committed(replica: &Replica, outcome: Outcome<Answer>) -> Result<u64, Refusal> {
    match outcome {
        Outcome::Answered(Answer::Done { index }) => Ok(index),
        failure => Err(failed(failure, replica.identity())),
    }
}

/// Proposes a command, and returns its Raft index once it is applied on this replica. The
/// catalogue learns of a change to one of its items.
pub async fn carry_out(replica: &Replica, command: Command) -> Result<u64, Refusal> {
    let command = replica.noted(command, Origin::default());
    let is_noted = matches!(command, Command::NotedChange(_));
    let index = committed(replica, replica.log.call(command).await)?;
    replica.applied.reach(index).await;
    if is_noted {
        replica.catalogue.call();
    }
    Ok(index)
}

/// Maximum number of commands that one request has in flight.
const COMMANDS_AT_A_TIME: usize = 256;

/// Like [`carry_out`], for many commands. If one fails, the earlier ones stay applied, and the
/// client can repeat the whole request. The response also waits until the name servers list new
/// topics.
pub async fn carry_out_all(replica: &Replica, commands: Vec<Command>) -> Handled {
    let mut commands = commands.into_iter();
    let mut last = 0;
    loop {
        let proposed: Vec<_> = commands
            .by_ref()
            .take(COMMANDS_AT_A_TIME)
            .map(|command| replica.log.propose(replica.noted(command, Origin::default())))
            .collect();
        if proposed.is_empty() {
            replica.applied.reach(last).await;
            replica.catalogue.call();
            replica.wait_for_listing().await;
            return Ok(success());
        }
        for waiting in proposed {
            last = last.max(committed(replica, outcome(waiting).await)?);
        }
    }
}

/// Runs the rest of a handler on a blocking thread.
pub async fn answer_from_disk(handler: impl FnOnce() -> Handled + Send + 'static) -> Handled {
    from_disk("a handler", handler).await?
}

/// Waits until a quorum has confirmed that this replica leads, and all that was committed before is
/// applied. This is a read barrier (Raft's ReadIndex).
pub async fn confirm_leader(replica: &Replica) -> Result<(), Refusal> {
    let identity = replica.identity();
    replica.log.read_barrier().await.map_err(|error| match error {
        ReadError::NotLeader { leader, term } => identity.not_leader(leader, term),
        ReadError::TimedOut(_) => {
            Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, format!("{}: {error}, try again", identity.broker_name))
        }
        ReadError::Busy => {
            Refusal::new(ResponseCode::SYSTEM_BUSY, format!("[TIMEOUT_CLEAN_QUEUE] {error}, try again later"))
        }
    })
}

/// Refuses a request unless this replica is the leader and ready to serve. No quorum is asked.
pub(super) fn require_leader(replica: &Replica) -> Result<(), Refusal> {
    let role = replica.role();
    if role.serves() { Ok(()) } else { Err(replica.identity().not_leader(role.leader, role.term)) }
}

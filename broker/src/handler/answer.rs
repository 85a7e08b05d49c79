//! The responses that many handlers share: after a command, after a disk read, or for a rejected
//! request.

use ledgermq_dledger::{Outcome, ReadError};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::command::Command;
use ledgermq_state::stamp::{Answer, Refusal};

use crate::connection::responder::Responder;
use crate::connection::ticket::failed;
use crate::identity::Identity;
use crate::reading::from_disk;
use crate::replica::Replica;
use crate::replica::log::outcome;

/// Proposes a command and returns `answer` once it is applied on this replica. Returns an error
/// response if the proposal fails.
pub(super) async fn carried_out(replica: &Replica, command: Command, answer: RemotingCommand) -> RemotingCommand {
    match replica.log.call(command).await {
        Outcome::Answered(Answer::Done { index }) => {
            replica.applied.reach(index).await;
            answer
        }
        failure => failed(answer, failure, replica.identity()),
    }
}

/// Proposes a command and responds once it is applied on this replica. Responds with an error if
/// `command` is `Err` or the proposal fails.
pub(super) async fn carry_out(replica: &Replica, command: Result<Command, Refusal>, responder: Responder) {
    let answer = responder.command(ResponseCode::SUCCESS);
    let answer = match command {
        Ok(command) => carried_out(replica, command, answer).await,
        Err(refusal) => refused(answer, refusal),
    };
    responder.send(answer);
}

/// Maximum number of commands that one request has in flight.
const COMMANDS_AT_A_TIME: usize = 256;

/// Like [`carry_out`], for many commands. If one fails, the earlier ones stay applied, and the
/// client can repeat the whole request. The response also waits until the name servers list new
/// topics.
pub(super) async fn carry_out_all(replica: &Replica, commands: Result<Vec<Command>, Refusal>, responder: Responder) {
    let answer = responder.command(ResponseCode::SUCCESS);
    let mut commands = match commands {
        Ok(commands) => commands.into_iter(),
        Err(refusal) => return responder.send(refused(answer, refusal)),
    };
    let mut last = 0;
    loop {
        let proposed: Vec<_> =
            commands.by_ref().take(COMMANDS_AT_A_TIME).map(|command| replica.log.propose(command)).collect();
        if proposed.is_empty() {
            replica.applied.reach(last).await;
            replica.wait_for_listing().await;
            return responder.send(answer);
        }
        for waiting in proposed {
            match outcome(waiting).await {
                Outcome::Answered(Answer::Done { index }) => last = last.max(index),
                failure => return responder.send(failed(answer, failure, replica.identity())),
            }
        }
    }
}

/// Runs `fill` on a blocking thread to complete a success response, and sends the result.
pub(super) async fn answer_from_disk(
    responder: Responder,
    fill: impl FnOnce(RemotingCommand) -> Result<RemotingCommand, Refusal> + Send + 'static,
) {
    let answer = responder.command(ResponseCode::SUCCESS);
    let empty = answer.clone();
    let filled = from_disk("a handler", move || fill(empty)).await.flatten();
    responder.send(filled.unwrap_or_else(|refusal| refused(answer, refusal)));
}

/// Turns `answer` into the error response for a failed read barrier (Raft's ReadIndex).
pub(super) fn no_barrier(mut answer: RemotingCommand, error: &ReadError, identity: &Identity) -> RemotingCommand {
    match error {
        ReadError::NotLeader { leader, term } => identity.not_leader(answer, *leader, *term),
        ReadError::TimedOut(_) => {
            answer.code = ResponseCode::SERVICE_NOT_AVAILABLE;
            answer.remark = Some(format!("{}: {error}, try again", identity.broker_name));
            answer
        }
        ReadError::Busy => {
            answer.code = ResponseCode::SYSTEM_BUSY;
            answer.remark = Some(format!("[TIMEOUT_CLEAN_QUEUE] {error}, try again later"));
            answer
        }
    }
}

/// Turns `answer` into an error response with the code and remark of `refusal`.
pub(super) fn refused(mut answer: RemotingCommand, refusal: Refusal) -> RemotingCommand {
    answer.code = refusal.code;
    answer.remark = Some(refusal.remark);
    answer
}

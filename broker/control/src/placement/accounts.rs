//! The last step of a retirement: the group hands its accounts to the ordering group. The record of
//! a loss thus outlives the queues in which it has happened.

use std::sync::Arc;

use ledgermq_broker::account;
use ledgermq_broker::replica::Replica;
use ledgermq_placement::GroupView;
use ledgermq_protocol::extension::code;
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::command::{ACCOUNT_LEVEL, Command, InheritBooks, InheritedBook};
use tokio::task::JoinSet;

use crate::handler::accounts::take_books;
use crate::ordering::Keeper;

/// A request takes no further book once it has this many bytes of them.
const REQUEST_BYTES: usize = 64 << 10;

/// The hand-over of one leadership.
#[derive(Default)]
pub(super) struct HandOver {
    task: JoinSet<Result<(), String>>,
    /// The outcome of the last task, if the group has held nothing since.
    outcome: Option<Result<(), String>>,
}

impl HandOver {
    /// Holds an otherwise empty, drained group until the ordering group has its accounts.
    pub(super) fn hold(&mut self, keeper: &Arc<Keeper>, replica: &Arc<Replica>, view: &mut GroupView) {
        if !view.is_drained || !view.holds.is_empty() {
            return *self = HandOver::default();
        }
        if let Some(outcome) = self.task.try_join_next() {
            self.outcome = Some(outcome.expect("a hand-over of accounts does not panic"));
        }
        let failure = match &self.outcome {
            Some(Ok(())) => return,
            Some(Err(why)) => format!(" ({why})"),
            None => String::new(),
        };
        view.holds.push(format!("its accounts, until the ordering group has taken them{failure}"));
        if self.task.is_empty() {
            self.task.spawn(hand_over(Arc::clone(keeper), Arc::clone(replica)));
        }
    }
}

async fn hand_over(keeper: Arc<Keeper>, replica: Arc<Replica>) -> Result<(), String> {
    let commands = tokio::task::spawn_blocking(move || commands(&replica)).await.map_err(|error| error.to_string())?;
    for command in commands {
        let request = RemotingCommand::request(code::LEDGER_INHERIT_BOOKS, 0).with_body(command.encode());
        let body = &request.body;
        let take = |leader: Arc<Replica>| async move { take_books(&leader, body.clone()).await };
        let response = keeper.ask_ordering_leader(&request, take).await.map_err(|refusal| refusal.to_string())?;
        if response.code != ResponseCode::SUCCESS {
            return Err(response.remark.unwrap_or_default());
        }
    }
    Ok(())
}

/// Returns the commands that store the group's accounts in another Raft group.
fn commands(replica: &Replica) -> Vec<Command> {
    let (from, mut parts) = (&replica.identity().broker_name, Vec::<Vec<InheritedBook>>::new());
    if replica.tables().level() < ACCOUNT_LEVEL {
        return Vec::new();
    }
    let mut bytes = REQUEST_BYTES;
    for standing in account::of_all(replica) {
        let statement = standing.statement;
        if statement.account.stored == 0 || names::is_system_group(&statement.key.group) {
            continue;
        }
        if bytes >= REQUEST_BYTES {
            parts.push(Vec::new());
            bytes = 0;
        }
        let book = statement.handed_over(from);
        bytes += book.name.group.len() + book.name.topic.len() + book.book.len();
        parts.last_mut().expect("a part was begun above").push(book);
    }
    parts.into_iter().map(|books| Command::InheritBooks(InheritBooks { from: from.clone(), books })).collect()
}

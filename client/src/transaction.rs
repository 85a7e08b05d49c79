//! Transactional messages: the broker stores a half message, the producer runs its local
//! transaction, and consumers receive the message only if that commits.
//!
//! ```text
//! send: half message --> local transaction --> decision --> consumers receive the message, or it is discarded
//!                        no decision reaches the broker --> it asks any producer of the group, which looks it up
//! ```
//! The decision goes to the current leader, and is retried like any request. If it cannot be
//! delivered, or this process dies, the broker sends a transaction check.
//!
//! A retried send may leave two half messages. One is committed; the other is rolled back when the
//! broker checks it.

mod committed;

use std::cell::Cell;
use std::collections::HashMap;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ledgermq_protocol::message::id::parse_offset_id;
use ledgermq_protocol::message::properties::name;
use ledgermq_protocol::message::record::RecordRef;
use ledgermq_protocol::message::sys_flag;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::transaction::{CheckTransactionState, EndTransaction};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};
use tracing::{debug, warn};

use self::committed::{committed_at, has_committed_copy, senders_properties};
use crate::clock::now_ms;
use crate::core::{Ask, Core, refused};
use crate::decision::Decision;
use crate::error::{CallError, ConfigError, SendError};
use crate::message::{Message, ReceivedMessage};
use crate::producer::{Producer, ProducerConfig, SendReceipt};

/// Maximum number of queued transaction checks. Further checks are dropped, and the broker repeats
/// them.
pub(crate) const QUEUED_CHECKS_MAX: usize = 1_024;

/// Maximum number of transaction checks that are answered concurrently.
const CONCURRENT_CHECKS_MAX: usize = 64;

/// Timeout of one call of the application's transaction check callback (`remember`). By then the
/// broker repeats its check anyway.
const REMEMBER_MAX: Duration = Duration::from_secs(30);

/// Number of times that a transaction's decision is resent after SYSTEM_ERROR. That code can mean
/// "already decided" or a leader change.
const ERRORS_MAX: u32 = 2;

type Remembering = Pin<Box<dyn Future<Output = Decision> + Send>>;

/// Sends transactional messages. Cheap to clone. It answers the brokers' transaction checks until
/// its last clone is dropped.
#[derive(Debug, Clone)]
pub struct TransactionProducer {
    inner: Arc<Inner>,
}

struct Inner {
    core: Arc<Core>,
    producer: Producer,
    group: String,
    at_work: Arc<RunningTransactions>,
    answering: AbortHandle,
    /// Held so that the routes are refreshed even while the producer is idle. A new leader can send
    /// transaction checks only to producers that have connected to it.
    _route_changes: watch::Receiver<u64>,
}

/// The unique keys of the messages whose transaction is still running, each with the number of
/// running sends. Checks for these messages cannot be answered yet.
#[derive(Debug, Default)]
struct RunningTransactions(Mutex<HashMap<String, usize>>);

/// Guard that marks a message's transaction as running until it is dropped.
struct TransactionGuard<'a> {
    at_work: &'a RunningTransactions,
    key: &'a str,
}

impl RunningTransactions {
    fn begin<'a>(&'a self, key: &'a str) -> TransactionGuard<'a> {
        *self.0.lock().entry(key.to_owned()).or_default() += 1;
        TransactionGuard { at_work: self, key }
    }

    /// Like [`Self::begin`], but returns `None` if a transaction or a transaction check is already
    /// running for this unique key.
    fn begin_alone<'a>(&'a self, key: &'a str) -> Option<TransactionGuard<'a>> {
        let mut keys = self.0.lock();
        if keys.contains_key(key) {
            return None;
        }
        keys.insert(key.to_owned(), 1);
        Some(TransactionGuard { at_work: self, key })
    }

    fn has(&self, key: &str) -> bool {
        self.0.lock().contains_key(key)
    }
}

impl Drop for TransactionGuard<'_> {
    fn drop(&mut self) {
        let mut keys = self.at_work.0.lock();
        let Some(count) = keys.get_mut(self.key) else { return };
        *count -= 1;
        if *count == 0 {
            keys.remove(self.key);
        }
    }
}

impl fmt::Debug for Inner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TransactionProducer").field("group", &self.group).finish_non_exhaustive()
    }
}

impl TransactionProducer {
    pub(crate) fn start<F, Fut>(core: Arc<Core>, config: ProducerConfig, remember: F) -> Result<Self, ConfigError>
    where
        F: Fn(ReceivedMessage) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Decision> + Send + 'static,
    {
        let runtime = Handle::try_current().map_err(|_| ConfigError::NoRuntime)?;
        let group = config.group.clone();
        let producer = Producer::new(Arc::clone(&core), config)?;
        let (questions, asked) = mpsc::channel(QUEUED_CHECKS_MAX);
        if !core.inbound.watch_transactions(&group, questions) {
            return Err(ConfigError::GroupInUse(group));
        }
        let remember = move |message| -> Remembering { Box::pin(remember(message)) };
        let at_work = Arc::new(RunningTransactions::default());
        let answering = answer(Arc::downgrade(&core), group.clone(), asked, Arc::clone(&at_work), remember);
        let answering = runtime.spawn(answering).abort_handle();
        let _route_changes = core.routes.changes();
        Ok(Self { inner: Arc::new(Inner { core, producer, group, at_work, answering, _route_changes }) })
    }

    /// Stores a half message, runs `work`, and sends the resulting decision to the broker. `work`
    /// does not start unless the message is stored, and may take as long as it needs.
    ///
    /// The receipt is that of the half message: consumers see the message at other offsets. Each
    /// call is a separate transaction, even with the same message.
    ///
    /// A retried send may leave a second half message. When the broker checks it, the producer
    /// searches for a committed copy, and rolls the duplicate back if there is one. Consumers can
    /// still get both if that search fails, or if two producers answer checks at the same moment.
    ///
    /// # Cancel safety
    /// Dropping the future also drops `work`, at whatever point it has reached, and may leave a
    /// half message. The broker then asks the producer's callback `remember` for the decision. For
    /// work that never ran, `remember` must eventually return [`Decision::Rollback`], or the
    /// message stays undecided. Spawn the send as a task if its caller can be cancelled, as the
    /// handler of a web request can.
    ///
    /// # Errors
    /// [`SendError`]. If its outcome is unknown, the broker may still check the message. Only
    /// [`SendError::DecisionRefused`] is returned after `work` has run: the broker refused the
    /// decision, and a search of the topic did not confirm the decided result.
    pub async fn send(
        &self,
        message: &Message,
        work: impl Future<Output = Decision>,
    ) -> Result<(SendReceipt, Decision), SendError> {
        // Mark the transaction as running before sending, so that no transaction check can arrive
        // earlier.
        let _working = self.inner.at_work.begin(message.unique_key());
        let half = message.clone().with_property(name::TRAN_MSG, "true").with_property(name::PGROUP, &self.inner.group);
        let started_ms = now_ms();
        let receipt = self.inner.producer.send(&half).await?;
        let _running = self.inner.core.run();
        let decision = work.await;
        if let Ok((_, physical_offset)) = parse_offset_id(&receipt.offset_id) {
            let header = EndTransaction {
                producer_group: self.inner.group.clone(),
                queue_offset: receipt.queue_offset,
                physical_offset,
                decision: 0,
                msg_id: Some(receipt.unique_key.clone()),
                from_check: Some(false),
                transaction_id: Some(receipt.unique_key.clone()),
                topic: Some(message.topic().to_owned()),
            };
            let told = send_decision(&self.inner.core, &receipt.queue.broker_name, header, decision).await;
            if let Err(error) = told
                && !(decision == Decision::Commit && self.is_committed(&half, started_ms, &receipt).await)
            {
                return Err(SendError::DecisionRefused { decision, error });
            }
        }
        Ok((receipt, decision))
    }

    /// Whether the topic contains the committed message of this send. Called after a refused
    /// commit, because a broker also refuses a commit that it has already carried out. `false` does
    /// not prove a rollback: the replica that answers may lag.
    async fn is_committed(&self, half: &Message, started_ms: i64, receipt: &SendReceipt) -> bool {
        let queue = &receipt.queue;
        let found = committed_at(&self.inner.core, &queue.broker_name, &queue.topic, &receipt.unique_key, 0).await;
        let (Some(found), Ok(sent)) = (found, half.check()) else { return false };
        // Compare the creation time and the properties too: another transaction may have committed
        // a message with the same unique key.
        found.iter().any(|message| {
            message.born_timestamp_ms() >= started_ms
                && senders_properties(message.stored_properties()) == senders_properties(&sent)
        })
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.answering.abort();
        self.core.inbound.unwatch_transactions(&self.group);
    }
}

/// Sends a decision to the leader of a broker name. Succeeds even if the broker is unreachable,
/// because the broker will check the message later.
///
/// # Errors
/// The broker's refusal, for example because the message is already decided.
async fn send_decision(
    core: &Core,
    broker_name: &str,
    mut header: EndTransaction,
    word: Decision,
) -> Result<(), CallError> {
    header.decision = match word {
        Decision::Commit => sys_flag::TRANSACTION_COMMIT,
        Decision::Rollback => sys_flag::TRANSACTION_ROLLBACK,
        Decision::Open => return Ok(()),
    };
    let request = RemotingCommand::request(RequestCode::END_TRANSACTION, 0).with_header(&header);
    let topic = header.topic.as_deref();
    // A decision is safe to resend: only the first decision on a half message takes effect.
    let ask = Ask { broker_name, topic, timeout: core.config.attempt_timeout, is_read: true };
    // SYSTEM_ERROR means either that the message is already decided, or that the leader changed
    // while the decision was in flight.
    let errors = Cell::new(0);
    let retries = move |code| {
        errors.set(errors.get() + u32::from(code == ResponseCode::SYSTEM_ERROR));
        code == ResponseCode::SYSTEM_BUSY || (code == ResponseCode::SYSTEM_ERROR && errors.get() <= ERRORS_MAX)
    };
    let mut attempts = core.attempts();
    let told = core.call(&ask, &request, &mut attempts, retries).await;
    match told {
        Ok((_, answer)) if answer.code == ResponseCode::SUCCESS => Ok(()),
        Ok((addr, answer)) => Err(attempts.give_up(refused(addr, answer).cause)),
        // The broker responded with SYSTEM_ERROR, and the deadline passed before a retry succeeded.
        // Treat this as a refusal.
        Err(error) if error.code() == Some(ResponseCode::SYSTEM_ERROR) => Err(error),
        Err(error) => {
            debug!(%error, "could not deliver a decision: the broker will check the transaction");
            Ok(())
        }
    }
}

/// Answers the brokers' transaction checks. Each runs in its own task, so that none waits for
/// another and a panic affects nothing else.
async fn answer(
    core: Weak<Core>,
    group: String,
    mut asked: mpsc::Receiver<RemotingCommand>,
    at_work: Arc<RunningTransactions>,
    remember: impl Fn(ReceivedMessage) -> Remembering + Send + Sync + 'static,
) {
    let remember = Arc::new(remember);
    let mut answering: JoinSet<()> = JoinSet::new();
    loop {
        let question = tokio::select! {
            Some(ended) = answering.join_next() => {
                if ended.is_err() {
                    warn!(group, "the transaction check callback panicked: the broker will check again");
                }
                continue;
            }
            question = asked.recv(), if answering.len() < CONCURRENT_CHECKS_MAX => question,
        };
        let Some(question) = question else { return };
        let (Ok(header), Ok(record)) = (question.header::<CheckTransactionState>(), RecordRef::decode(&question.body))
        else {
            debug!("cannot parse a broker's transaction check");
            continue;
        };
        let message = ReceivedMessage::new(&record, &question.body);
        if at_work.has(&message.id()) {
            debug!(
                group,
                id = &*message.id(),
                "ignoring a check of a running transaction: the broker will check again"
            );
            continue;
        }
        let (core, group, remember) = (Weak::clone(&core), group.clone(), Arc::clone(&remember));
        let at_work = Arc::clone(&at_work);
        answering.spawn(async move {
            let topic = message.topic().to_owned();
            let Ok(mut decision) = tokio::time::timeout(REMEMBER_MAX, remember(message.clone())).await else {
                warn!(group, topic, "the transaction check callback timed out: the broker will check again");
                return;
            };
            let (Some(core), Some(broker_name)) = (core.upgrade(), header.broker_name) else { return };
            // A retried send may have stored two copies of a half message. If their checks were
            // answered concurrently, both would be committed. So skip a check while another one
            // runs for the same id; the broker repeats it.
            let id = message.id();
            let Some(_working) = at_work.begin_alone(&id) else { return };
            if decision == Decision::Commit && has_committed_copy(&core, &message).await {
                debug!(group, id = &*id, "a copy of this half message is committed already");
                decision = Decision::Rollback;
            }
            let header = EndTransaction {
                producer_group: group,
                queue_offset: header.queue_offset,
                physical_offset: header.physical_offset,
                decision: 0,
                msg_id: header.msg_id,
                from_check: Some(true),
                transaction_id: header.transaction_id,
                topic: Some(topic),
            };
            if let Err(error) = send_decision(&core, &broker_name, header, decision).await {
                debug!(%error, "the broker refused the answer to its transaction check");
            }
        });
    }
}

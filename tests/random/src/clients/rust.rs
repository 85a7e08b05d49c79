//! Drives the crate `client`.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use ledgermq_client::{
    ClientConfig, Decision, Delivery, Message, Producer, ProducerConfig, PushConsumer, PushConsumerConfig,
    ReceivedMessage, SendError, SendReceipt, TransactionProducer, Verdict,
};
use ledgermq_tests::history::{Event, monotonic_ns, queue_number};
use ledgermq_tests::payload;
use ledgermq_tests::user::User;
use parking_lot::Mutex;
use tokio::runtime::Runtime;

use super::{Client, Draft, FAILS_ONCE, Plan, SendFailure, Sent};
use crate::journal::Journal;
use crate::scene::{APP, Scene};
use crate::workload::{PAYMENTS, Service};

/// Time that a stopping client gets for its open calls.
const GRACE: Duration = Duration::from_secs(5);

/// The delay of a failed message.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The application's database: the end of each local transaction, by message id.
type Decisions = Arc<Mutex<HashMap<String, Decision>>>;

/// The messages on which a consumer group has failed already, each as group and id.
type Failures = Arc<Mutex<HashSet<(&'static str, String)>>>;

struct Producers {
    client: ledgermq_client::Client,
    plain: Producer,
    transactional: TransactionProducer,
}

pub(super) struct Rust {
    config: ClientConfig,
    journal: Arc<Journal>,
    producers: Mutex<Option<Arc<Producers>>>,
    /// Each service has a client of its own, as a process would.
    consumers: Mutex<HashMap<&'static str, (ledgermq_client::Client, PushConsumer)>>,
    /// The messages of the deduplicating topic, by id. A repeat needs the first unique key.
    payments: Mutex<HashMap<String, Message>>,
    decisions: Decisions,
    failures: Failures,
    runtime: Runtime,
}

impl Rust {
    pub(super) fn new(scene: &Scene) -> Result<Rust> {
        let user = User::named(APP);
        Ok(Rust {
            config: ClientConfig::new([scene.site.namesrvs()]).with_user(user.name, user.password),
            journal: Arc::clone(&scene.journal),
            producers: Mutex::default(),
            consumers: Mutex::default(),
            payments: Mutex::default(),
            decisions: Decisions::default(),
            failures: Failures::default(),
            runtime: tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?,
        })
    }

    fn producers(&self) -> Result<Arc<Producers>> {
        let mut producers = self.producers.lock();
        if let Some(producers) = &*producers {
            return Ok(Arc::clone(producers));
        }
        let _entered = self.runtime.enter();
        let client = ledgermq_client::Client::new(self.config.clone())?;
        let decisions = Arc::clone(&self.decisions);
        let remember = move |message: ReceivedMessage| {
            let id = payload::id(message.stored_body());
            std::future::ready(decisions.lock().get(&id).copied().unwrap_or(Decision::Open))
        };
        let plain = client.producer(ProducerConfig::new("rust-senders"))?;
        let transactional = client.transaction_producer(ProducerConfig::new("rust-transactors"), remember)?;
        Ok(Arc::clone(producers.insert(Arc::new(Producers { client, plain, transactional }))))
    }

    fn message(&self, draft: &Draft, id: &str) -> Message {
        let message = Message::new(draft.topic, payload::make(id, draft.size));
        match draft.delay_ms {
            Some(delay_ms) => message.with_delay(Duration::from_millis(delay_ms)),
            None if draft.topic == PAYMENTS => self.payments.lock().entry(id.to_owned()).or_insert(message).clone(),
            None => message,
        }
    }

    async fn call(&self, producers: &Producers, draft: &Draft) -> Result<SendReceipt, SendError> {
        let messages = Vec::from_iter(draft.ids.iter().map(|id| self.message(draft, id)));
        match (&draft.key, draft.transaction, &messages[..]) {
            (Some(key), _, [message]) => producers.plain.send_ordered(message, key).await,
            (_, Some(plan), [message]) => self.transact(producers, message, &draft.ids[0], plan).await,
            (_, _, [message]) => producers.plain.send(message).await,
            (_, _, batch) => producers.plain.send_batch(batch).await,
        }
    }

    async fn transact(
        &self,
        with: &Producers,
        message: &Message,
        id: &str,
        plan: Plan,
    ) -> Result<SendReceipt, SendError> {
        let work = async {
            let decision = if plan.commits { Decision::Commit } else { Decision::Rollback };
            self.decisions.lock().insert(id.to_owned(), decision);
            if plan.is_announced { decision } else { Decision::Open }
        };
        let result = with.transactional.send(message, work).await;
        self.decisions.lock().entry(id.to_owned()).or_insert(Decision::Rollback);
        result.map(|(receipt, _)| receipt)
    }
}

impl Client for Rust {
    fn send(&self, draft: &Draft) -> Sent {
        let producers = match self.producers() {
            Ok(producers) => producers,
            Err(error) => {
                return Sent { attempts: 0, result: Err(SendFailure { text: error.to_string(), is_certain: true }) };
            }
        };
        let attempts = self.config.attempts_max;
        match self.runtime.block_on(self.call(&producers, draft)) {
            Ok(receipt) => {
                let queue = queue_number(&receipt.queue.broker_name, receipt.queue.queue_id);
                let is_in_queue = draft.delay_ms.is_none() && draft.transaction.is_none();
                let place = is_in_queue.then_some((queue, receipt.queue_offset.unsigned_abs()));
                Sent { attempts: receipt.attempts, result: Ok(place) }
            }
            // The local transaction has run, so its decision stands.
            Err(SendError::DecisionRefused { .. }) => Sent { attempts, result: Ok(None) },
            Err(error) => {
                let failure = SendFailure { text: error.to_string(), is_certain: !error.outcome_unknown() };
                Sent { attempts, result: Err(failure) }
            }
        }
    }

    fn restart_producers(&self) -> Result<()> {
        let old = self.producers.lock().take();
        if let Some(old) = old {
            self.runtime.block_on(old.client.shutdown(GRACE));
        }
        Ok(())
    }

    fn start(&self, service: &'static Service) -> Result<()> {
        let _entered = self.runtime.enter();
        let mut config = PushConsumerConfig::new(service.group).with_ordered(service.is_ordered);
        for topic in service.topics {
            config = config.with_subscription(*topic, "*");
        }
        let journal = Arc::clone(&self.journal);
        let failures = Arc::clone(&self.failures);
        let listener = move |delivery: Delivery| std::future::ready(consume(service, &delivery, &journal, &failures));
        let client = ledgermq_client::Client::new(self.config.clone())?;
        let consumer = client.push_consumer(config, listener)?;
        self.consumers.lock().insert(service.name, (client, consumer));
        Ok(())
    }

    fn stop(&self, service: &Service) -> Result<()> {
        let (client, consumer) = self.consumers.lock().remove(service.name).context("the service does not run")?;
        self.runtime.block_on(async {
            consumer.shutdown(GRACE).await;
            client.shutdown(GRACE).await;
        });
        Ok(())
    }
}

fn consume(service: &Service, delivery: &Delivery, journal: &Journal, failures: &Failures) -> Verdict {
    // The Java client compresses large bodies. A body that cannot be unpacked counts as altered.
    let body = delivery.body().unwrap_or_default();
    let id = payload::id(&body);
    if id.ends_with(FAILS_ONCE) && failures.lock().insert((service.group, id.clone())) {
        return delivery.retry_after(RETRY_DELAY);
    }
    journal.record([Event::Receive {
        t: monotonic_ns(),
        group: service.group.to_owned(),
        id,
        hash: payload::hash(&body),
    }]);
    Verdict::Consumed
}

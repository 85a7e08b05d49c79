//! What our client must be able to do with any broker that speaks RocketMQ's Remoting protocol, ours and Apache's: scenarios that know
//! nothing of a cluster but its name server.
//!
//! Each scenario has topics and groups of its own and mostly waits for brokers, so all of them run at the same time. They judge by what
//! consumers get. The broker is to ask for the outcome of transactions after some seconds: by default that takes it half a minute.

mod consuming;
mod later;
mod producing;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use ledgermq_client::{
    Client, ClientConfig, ConfigError, Delivery, NewTopic, PushConsumer, PushConsumerConfig, StartAt, Verdict,
};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::cluster::{PATIENCE, report};
use crate::gauge::Gauge;

/// Longest time of one scenario.
const SCENARIO_MAX: Duration = Duration::from_secs(90);

/// Longest wait for one answer.
const ATTEMPT_MAX: Duration = Duration::from_secs(20);

/// How long nothing more may come, where that is to be shown.
const QUIET: Duration = Duration::from_millis(500);

/// Longest wait for the end of a consumer or client.
const GRACE: Duration = Duration::from_secs(5);

type Scenario = fn(Arc<Ground>) -> Pin<Box<dyn Future<Output = Result<()>> + Send>>;

const SCENARIOS: [(&str, Scenario); 12] = [
    ("messages arrive whole", |ground| Box::pin(producing::messages_arrive_whole(ground))),
    ("a batch lies together", |ground| Box::pin(producing::a_batch_lies_together(ground))),
    ("requests are answered", |ground| Box::pin(producing::requests_are_answered(ground))),
    ("keys keep their order", |ground| Box::pin(consuming::keys_keep_their_order(ground))),
    ("tags choose", |ground| Box::pin(consuming::tags_choose(ground))),
    ("expressions choose", |ground| Box::pin(consuming::expressions_choose(ground))),
    ("push consumers share", |ground| Box::pin(consuming::push_consumers_share(ground))),
    ("polling members share", |ground| Box::pin(consuming::polling_members_share(ground))),
    ("offsets are kept", |ground| Box::pin(consuming::offsets_are_kept(ground))),
    ("failures come again and die", |ground| Box::pin(later::failures_come_again_and_die(ground))),
    ("delays are kept", |ground| Box::pin(later::delays_are_kept(ground))),
    ("transactions are as decided", |ground| Box::pin(later::transactions_are_as_decided(ground))),
];

/// What the scenarios share.
struct Ground {
    config: ClientConfig,
    client: Client,
    /// Makes names that no earlier run has used.
    run: u128,
    gauge: Gauge,
}

/// Runs every scenario against the cluster of a name server.
///
/// # Errors
/// Naming each scenario that failed.
pub fn judge(namesrv: &str) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(async {
        // Each message once: a send that is repeated since a busy machine was slow is stored twice.
        let config = ClientConfig::new([namesrv]).with_attempt_timeout(ATTEMPT_MAX).with_deadline(ATTEMPT_MAX * 2);
        let run = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis();
        let ground = Arc::new(Ground { client: Client::new(config.clone())?, config, run, gauge: Gauge::start()? });
        let mut running = JoinSet::new();
        for (name, scenario) in crate::together::chosen(&SCENARIOS)? {
            let ground = Arc::clone(&ground);
            running.spawn(async move {
                let started = Instant::now();
                let ended = tokio::time::timeout(SCENARIO_MAX, scenario(ground)).await;
                let ended = ended.unwrap_or_else(|_| Err(anyhow::anyhow!("not done within {SCENARIO_MAX:?}")));
                (name, started.elapsed(), ended)
            });
        }
        let mut failed = Vec::new();
        while let Some(ended) = running.join_next().await {
            let (name, took, ended) = ended.context("a scenario panicked")?;
            match ended {
                Ok(()) => report(&format!("{name}: as it must be, {:.1} s", took.as_secs_f64())),
                Err(error) => failed.push(format!("{name}: {error:#}")),
            }
        }
        ground.client.shutdown(GRACE).await;
        ensure!(failed.is_empty(), "{} of {} scenarios failed:\n{}", failed.len(), SCENARIOS.len(), failed.join("\n"));
        Ok(())
    })
}

impl Ground {
    fn name(&self, what: &str) -> String {
        format!("{what}-{}", self.run)
    }

    /// A new topic with this many queues on each broker name.
    async fn topic(&self, what: &str, queues: i32) -> Result<String> {
        let topic = self.name(what);
        self.client.admin().create_topic(&NewTopic::new(&topic, queues)).await.context("cannot create a topic")?;
        Ok(topic)
    }

    /// A client of its own: a group can have one member of each.
    fn another_client(&self) -> Result<Client> {
        Ok(Client::new(self.config.clone())?)
    }
}

/// A group for a topic, from its first message on.
fn group_of(topic: &str) -> PushConsumerConfig {
    PushConsumerConfig::new(topic).with_start_at(StartAt::Begin)
}

/// What a listener was given, in order, and the consumer behind it.
struct Listening {
    consumer: PushConsumer,
    given: mpsc::UnboundedReceiver<Delivery>,
}

impl Listening {
    /// A push consumer that notes every message and answers as `judge` says.
    fn begin(
        client: &Client,
        config: PushConsumerConfig,
        judge: impl Fn(&Delivery) -> Verdict + Send + Sync + 'static,
    ) -> Result<Self, ConfigError> {
        let (note, given) = mpsc::unbounded_channel();
        let consumer = client.push_consumer(config, move |message: Delivery| {
            let verdict = judge(&message);
            // Whoever reads the notes may have seen enough.
            let _ = note.send(message);
            std::future::ready(verdict)
        })?;
        Ok(Self { consumer, given })
    }

    /// The next message.
    async fn next(&mut self) -> Result<Delivery> {
        let given = tokio::time::timeout(PATIENCE, self.given.recv()).await;
        given.with_context(|| format!("nothing came for {PATIENCE:?}"))?.context("the consumer has ended")
    }

    /// The next messages.
    async fn take(&mut self, count: usize) -> Result<Vec<Delivery>> {
        let mut taken = Vec::new();
        while taken.len() < count {
            let next = self.next().await;
            taken.push(next.with_context(|| format!("after {} of {count} messages", taken.len()))?);
        }
        Ok(taken)
    }

    /// Ends the consumer, to which nothing more may have come for a while.
    async fn end(mut self) -> Result<()> {
        let more = tokio::time::timeout(QUIET, self.given.recv()).await;
        self.consumer.shutdown(GRACE).await;
        if let Ok(Some(more)) = more {
            anyhow::bail!("one more message came: {} at attempt {}", text(&more)?, more.attempt());
        }
        Ok(())
    }
}

/// The body of a message that is a text.
fn text(message: &ledgermq_client::ReceivedMessage) -> Result<String> {
    Ok(String::from_utf8(message.body()?.into_owned())?)
}

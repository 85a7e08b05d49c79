//! A small shop on a cluster with users, for the console's tests and pictures.
//!
//! | Consumer group | Does this with the 120 messages of `Orders` |
//! |---|---|
//! | `billing` | gives up `order-42` and `order-43`, and consumes their second delivery |
//! | `inventory` | keeps retrying `order-44` |
//! | `shipping` | reads the tag `paid` with the official Java client |
//! | `analytics` | has offsets, but no member |
//! | `mixed` | has two members with different subscriptions and hostile client ids |
//!
//! The group `returns` gives up each message of `Returns` that starts with "bad". Those messages
//! share an id, or have none.

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::Result;
use ledgermq_client::{
    Client, ClientConfig, Decision, Delivery, Message, NewTopic, ProducerConfig, PullConsumerConfig, PushConsumer,
    PushConsumerConfig, StartAt, Verdict,
};
use ledgermq_protocol::message::batch::{BatchElement, encode_element};
use tokio::runtime::Runtime;

use crate::cluster::{Cluster, GROUP, PATIENCE};
use crate::peer::{Library, Peer};
use crate::user::User;
use crate::wire::{Connection, code, send_fields};

/// Text that would act in a page, a shell or a spreadsheet if anything took it for more than text.
pub const HOSTILE: &str = "=1+1\"'><img src=x onerror=alert(1)>$(false)`false`&amp;\u{202e}订单";

/// The options of `ledgermq dev` for the shop. An undecided transaction is parked at once.
pub const CLUSTER: [&str; 8] = [
    "--zones",
    "3",
    "--segment-mib",
    "32",
    "--set",
    "transaction_check_interval_ms=500",
    "--set",
    "transaction_check_max=1",
];

/// The shop's running clients.
pub struct Shop {
    _consumers: Vec<PushConsumer>,
    _shipping: Peer,
    _runtime: Runtime,
}

impl Shop {
    /// Fills the cluster, and starts the consumers and a steady flow of clicks.
    pub fn open(cluster: &Cluster) -> Result<Shop> {
        let (admin, orders) = (User::read(&cluster.credentials())?, User::named("orders"));
        cluster.create_user(&orders)?;
        cluster.allow(&orders, "Pub,Sub", &["Topic:Orders", "Group:shipping"])?;
        let config =
            ClientConfig::new([cluster.namesrv()]).with_deadline(PATIENCE).with_user(&admin.name, &admin.password);
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let consumers = runtime.block_on(async {
            let client = Client::new(config.clone())?;
            fill(&client).await?;
            send_bombs(cluster)?;
            send_returns(cluster)?;
            send_heavy(&client).await?;
            leave_transactions(&client).await?;
            consume(&client, &config)
        })?;
        let options = [("namesrv", cluster.namesrv()), ("topic", "Orders"), ("group", "shipping"), ("tags", "paid")];
        let shipping = Peer::start(
            Library::Java5,
            "Consume",
            "shipper",
            cluster.dir(),
            &[&options[..], &orders.options()].concat(),
        )?;
        Ok(Shop { _consumers: consumers, _shipping: shipping, _runtime: runtime })
    }
}

async fn fill(client: &Client) -> Result<()> {
    for (topic, queues) in
        [("Orders", 4), ("Payments", 2), ("Clicks", 2), ("Reminders", 1), ("Blobs", 1), ("Returns", 1)]
    {
        client.admin().create_topic(&NewTopic::new(topic, queues)).await?;
    }
    let analytics = client.pull_consumer(PullConsumerConfig::new("analytics"))?;
    for queue in analytics.queues("Orders").await? {
        analytics.pull(&queue, 0, 1, Duration::ZERO).await?;
        analytics.commit_offset(&queue, 0).await?;
    }
    let producer = client.producer(ProducerConfig::new("shop"))?;
    for n in 0..120 {
        let usual = format!(r#"{{"order":{n},"amount":{},"currency":"CNY","items":["tea","cups"]}}"#, 10 * n);
        let order = if n == 43 {
            Message::new("Orders", HOSTILE).with_property(HOSTILE, HOSTILE)
        } else {
            Message::new("Orders", usual)
        };
        let order = order.with_key(format!("order-{n}")).with_tag(if n % 2 == 1 { "paid" } else { "placed" });
        producer.send(&order.with_property("amount", (10 * n).to_string())).await?;
    }
    for n in 0..70 {
        producer.send(&Message::new("Reminders", "pay").with_delay(Duration::from_secs(3_600 + 60 * (n % 7)))).await?;
    }
    producer.send(&Message::new("Blobs", vec![0, 255, 7]).with_key("binary")).await?;
    let large = [vec![b'a'; (4 << 20) - 6], b"needle".to_vec()].concat();
    let last_queue = producer.queues("Blobs").await?.pop().expect("the topic has queues");
    producer.send_to(&Message::new("Blobs", large).with_key("large"), &last_queue).await?;
    tokio::spawn(async move {
        loop {
            // The test takes the cluster down at its end.
            drop(producer.send(&Message::new("Clicks", "/checkout")).await);
            tokio::time::sleep(Duration::from_millis(40)).await;
        }
    });
    Ok(())
}

/// Stores more in one queue than a search may read, and then the topic's newest message.
async fn send_heavy(client: &Client) -> Result<()> {
    let producer = client.producer(ProducerConfig::new("shop"))?;
    let queue = producer.queues("Blobs").await?.swap_remove(1);
    for key in ["heavy"; 6].into_iter().chain(["newest"]) {
        producer.send_to(&Message::new("Blobs", vec![b'h'; 3 << 20]).with_key(key), &queue).await?;
    }
    Ok(())
}

/// Stores small bodies that claim to be compressed, and expand to 32 MiB each.
fn send_bombs(cluster: &Cluster) -> Result<()> {
    let mut zlib = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::best());
    zlib.write_all(&vec![b'0'; 32 << 20])?;
    let (bomb, mut connection) = (zlib.finish()?, Connection::open(&cluster.await_leading(GROUP)?)?);
    let fields = "producerGroup=shop topic=Blobs defaultTopic=TBW102 defaultTopicQueueNums=1 queueId=0 sysFlag=1 \
                  bornTimestamp=1 flag=0 properties=KEYS\u{1}bomb\u{2}";
    let fields: Vec<_> =
        fields.split(' ').filter_map(|it| it.split_once('=')).map(|(name, it)| (name, it.to_owned())).collect();
    for _ in 0..8 {
        connection
            .call(ledgermq_protocol::remoting::request_code::RequestCode::SEND_MESSAGE, &fields, &bomb)?
            .success("a bomb")?;
    }
    Ok(())
}

/// Stores messages as a producer does that reuses a message object, or that sends a batch from Go.
fn send_returns(cluster: &Cluster) -> Result<()> {
    let (twin, keyed, mut batch) = ("UNIQ_KEY\u{1}twin\u{2}", "KEYS\u{1}return-1\u{2}", Default::default());
    for (body, properties) in [("bad twin", twin), ("good twin", twin), ("bad keyed", keyed), ("bad bare", "")] {
        encode_element(&BatchElement { flag: 0, body: body.as_bytes(), properties }, &mut batch);
    }
    let mut fields = send_fields("shop", "Returns", 0, "");
    fields.retain(|(name, _)| *name != "m");
    fields.push(("m", "true".to_owned()));
    Connection::open(&cluster.await_leading(GROUP)?)?.call(code::SEND_BATCH, &fields, &batch)?.success("a batch")?;
    Ok(())
}

async fn leave_transactions(client: &Client) -> Result<()> {
    let producer = client.transaction_producer(ProducerConfig::new("payments"), |_| async { Decision::Open })?;
    for _ in 0..2 {
        let payment = Message::new("Payments", "pay").with_property("CHECK_IMMUNITY_TIME_IN_SECONDS", "1");
        producer.send(&payment, async { Decision::Open }).await?;
    }
    // The broker parks a transaction only after it has asked a producer.
    tokio::spawn(async move { (std::future::pending::<()>().await, producer) });
    Ok(())
}

fn consume(client: &Client, config: &ClientConfig) -> Result<Vec<PushConsumer>> {
    let group = |name: &str, topic, tags| {
        let config = PushConsumerConfig::new(name).with_subscription(topic, tags).with_start_at(StartAt::Begin);
        config.with_local_attempts(1).with_commit_interval(Duration::from_millis(500))
    };
    let key = |message: &Delivery| message.keys().collect::<String>();
    let failing = Mutex::new(BTreeSet::from(["order-42".to_owned(), "order-43".to_owned()]));
    let verdict = |fails| std::future::ready(if fails { Verdict::Later } else { Verdict::Consumed });
    let billing = move |message: Delivery| verdict(failing.lock().is_ok_and(|mut keys| keys.remove(&key(&message))));
    let returns = move |message: Delivery| verdict(message.stored_body().starts_with(b"bad"));
    let mut consumers = vec![
        client.push_consumer(group("returns", "Returns", "*").with_max_attempts(1), returns)?,
        client.push_consumer(group("billing", "Orders", "*").with_max_attempts(1), billing)?,
        client.push_consumer(group("inventory", "Orders", "*"), move |it| verdict(key(&it) == "order-44"))?,
        client.push_consumer(group("tracking", "Clicks", "*"), move |_| verdict(false))?,
    ];
    for (n, tags) in [HOSTILE, "paid"].into_iter().enumerate() {
        let member = Client::new(config.clone().with_client_id(format!("{n}{HOSTILE}")))?;
        consumers.push(member.push_consumer(group("mixed", "Reminders", tags), move |_| verdict(false))?);
    }
    Ok(consumers)
}

//! The settings that a client sends on its telemetry stream, and the node's answer: the limits of a
//! producer, or the retry policy and the ordering of a consumer's group.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ledgermq_broker::handler::admin::subscription_group::settings_of;
use ledgermq_broker_clients::grpc_report::{Role, TopicFilter};
use ledgermq_grpc::pb::retry_policy::Strategy;
use ledgermq_grpc::pb::settings::PubSub;
use ledgermq_grpc::pb::{self, ClientType, Code};
use ledgermq_grpc::time::{duration, duration_ms};
use ledgermq_protocol::delay_levels::DelayLevels;
use ledgermq_protocol::heartbeat::{TYPE_SQL92, TYPE_TAG};
use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::command::{Language, RemotingCommand};
use ledgermq_protocol::remoting::headers::pop::MESSAGES_MAX;
use ledgermq_protocol::remoting::headers::topic::SubscriptionGroup;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::subscription_group::{ExponentialRetryPolicy, GroupRetryPolicy, SubscriptionGroupConfig};
use ledgermq_security::{Action, Need};
use ledgermq_state::command::GroupSettings;
use ledgermq_state::filter::Filter;
use tokio::time::timeout;

use super::call::Call;
use super::failure::Failure;
use super::gateway::Gateway;
use super::sessions::TOPICS_MAX;
use super::{names, notification};

/// Maximum wait for a name server or another node while a client's settings are answered. Clients
/// wait only a few seconds for that answer.
const LOOK_UP_WAIT: Duration = Duration::from_secs(1);

/// Time in ms for which a push consumer's long polls wait.
const LONG_POLL_MS: i64 = 20_000;

/// Number of attempts that a producer makes to send a message.
const SEND_ATTEMPTS: i32 = 3;

/// The pauses of a producer between two attempts that were refused for overload.
const SEND_BACKOFF: ExponentialRetryPolicy = ExponentialRetryPolicy { initial: 10, max: 1_000, multiplier: 2.0 };

/// The retry delays that apply if a consumer group's exponential retry policy has no valid numbers.
const RETRY_BACKOFF: ExponentialRetryPolicy =
    ExponentialRetryPolicy { initial: 5_000, max: 7_200_000, multiplier: 2.0 };

/// Longest delay before a retry, in ms. Clients request the delay as an invisible time, and a
/// longer invisible time is refused.
const BACKOFF_MS_MAX: i64 = 12 * 3_600_000;

/// The outcome of accepting a client's telemetry settings.
#[derive(Debug)]
pub(super) struct Agreement {
    pub(super) role: Role,
    /// Broker names of the Raft groups to whose leaders the client must be reported.
    pub(super) groups: BTreeSet<String>,
    /// The settings to send back.
    pub(super) answer: pb::Settings,
}

/// Refuses consumers of RocketMQ's "lite topics", which LedgerMQ does not support.
pub(super) fn refuse_lite(client_type: ClientType) -> Result<(), Failure> {
    if matches!(client_type, ClientType::LitePushConsumer | ClientType::LiteSimpleConsumer) {
        let text = "lite topics are not supported: use a push consumer or a simple consumer on a FIFO topic";
        return Err(Failure::new(Code::Unsupported, text));
    }
    Ok(())
}

/// Checks a client's settings and rights, and fills in the settings that the cluster decides.
pub(super) async fn agree(
    gateway: &Arc<Gateway>,
    call: &Call,
    mut settings: pb::Settings,
) -> Result<Agreement, Failure> {
    let role = role_of(&settings)?;
    names::check_addresses(settings.access_point.as_ref())?;
    // The client's own backoff policy and metric settings are dropped first. They could hold long
    // lists, which would stay in memory while this function waits.
    (settings.backoff_policy, settings.metric) = (None, Some(pb::Metric::default()));
    authorize(gateway, call, &role)?;
    let places = places_of(gateway, &role.topics()).await;
    let mut groups: BTreeSet<String> = places.iter().map(|(broker, _)| broker.clone()).collect();
    let pops = matches!(settings.client_type(), ClientType::PushConsumer | ClientType::SimpleConsumer);
    match (&mut settings.pub_sub, &role) {
        (Some(PubSub::Subscription(subscription)), Role::Consumer { group, .. }) => {
            if groups.is_empty() {
                groups = timeout(LOOK_UP_WAIT, gateway.home_groups()).await.unwrap_or_default();
            }
            // Read the settings first: the start creates the consumer group without order in each
            // Raft group that lacks it.
            let known = group_settings(gateway, &groups, group).await;
            if pops {
                // A new group must get the messages that are sent after its client's start.
                let _ = timeout(LOOK_UP_WAIT, notification::start_all(gateway, call, group, &places)).await;
            }
            let group = known?;
            subscription.fifo = Some(group.as_ref().is_some_and(|group| group.consume_message_orderly));
            // The Go client consumes the rest of a batch while a failed message waits for its
            // retry. That would break the order of a FIFO group, so it gets one message at a time.
            let is_single = call.language == Language::Go && subscription.fifo();
            subscription.receive_batch_size = Some(if is_single { 1 } else { MESSAGES_MAX });
            subscription.long_polling_timeout = Some(duration(LONG_POLL_MS));
            let mut policy = retry_policy(group.as_deref());
            if call.language == Language::NodeJs && subscription.fifo() {
                policy.strategy = policy.strategy.map(as_exponential);
            }
            settings.backoff_policy = Some(policy);
        }
        (Some(PubSub::Publishing(publishing)), _) => {
            let limits = gateway.local_groups().map(|local| local.replica().config().rules().message_max_bytes);
            publishing.max_body_size = limits.max().and_then(|bytes| bytes.try_into().ok()).unwrap_or(i32::MAX);
            publishing.validate_message_type = true;
            let strategy = Some(exponential(&SEND_BACKOFF));
            settings.backoff_policy = Some(pb::RetryPolicy { max_attempts: SEND_ATTEMPTS, strategy });
        }
        _ => {}
    }
    Ok(Agreement { role, groups, answer: settings })
}

fn role_of(settings: &pb::Settings) -> Result<Role, Failure> {
    let client_type = settings.client_type();
    refuse_lite(client_type)?;
    let bad = |text: String| Err(Failure::new(Code::BadRequest, text));
    let topic_count = match &settings.pub_sub {
        Some(PubSub::Publishing(publishing)) => publishing.topics.len(),
        Some(PubSub::Subscription(subscription)) => subscription.subscriptions.len(),
        None => return bad("there is no publishing or subscription data in settings".to_owned()),
    };
    if topic_count > TOPICS_MAX {
        return bad(format!("the settings name {topic_count} topics, the limit is {TOPICS_MAX}: use several clients"));
    }
    match (&settings.pub_sub, client_type) {
        (Some(PubSub::Publishing(publishing)), ClientType::Producer | ClientType::Unspecified) => {
            let topics = publishing.topics.iter().map(|topic| names::topic(Some(topic)).map(str::to_owned));
            Ok(Role::Producer { topics: topics.collect::<Result<_, _>>()? })
        }
        (Some(PubSub::Subscription(subscription)), _) if client_type != ClientType::Producer => Ok(Role::Consumer {
            group: names::group(subscription.group.as_ref())?.to_owned(),
            is_push: client_type == ClientType::PushConsumer,
            subscriptions: subscription.subscriptions.iter().map(filter_of).collect::<Result<_, _>>()?,
        }),
        _ => bad(format!("the settings do not fit the client type {}", client_type.as_str_name())),
    }
}

fn filter_of(entry: &pb::SubscriptionEntry) -> Result<TopicFilter, Failure> {
    let topic = names::topic(entry.topic.as_ref())?.to_owned();
    let given = entry.expression.clone().unwrap_or_default();
    let is_sql = given.r#type() == pb::FilterType::Sql;
    let expression = if given.expression.is_empty() && !is_sql { "*".to_owned() } else { given.expression };
    Filter::parse(if is_sql { TYPE_SQL92 } else { TYPE_TAG }, &expression)
        .map_err(|error| Failure::new(Code::IllegalFilterExpression, format!("filter of topic {topic}: {error}")))?;
    Ok(TopicFilter { topic, is_sql, expression })
}

fn authorize(gateway: &Gateway, call: &Call, role: &Role) -> Result<(), Failure> {
    let require = |need| gateway.authorize(call, need, RequestCode::HEART_BEAT);
    match role {
        Role::Producer { topics } if topics.is_empty() => require(Need::User),
        Role::Producer { topics } => topics.iter().try_for_each(|topic| require(Need::topic(topic, &[Action::Pub]))),
        Role::Consumer { group, subscriptions, .. } => {
            require(Need::group(group, &[Action::Sub]))?;
            subscriptions.iter().try_for_each(|filter| require(Need::topic(&filter.topic, &[Action::Sub])))
        }
    }
}

/// Returns each pair of a broker name and one of the topics that its Raft group has. The groups of
/// other nodes are missing if the name servers are slow.
async fn places_of<'a>(gateway: &Gateway, topics: &[&'a str]) -> Vec<(String, &'a str)> {
    let mut places = BTreeSet::new();
    for local in gateway.local_groups() {
        let present = topics.iter().filter(|topic| local.replica().tables().topic(topic).is_some());
        places.extend(present.map(|topic| (local.name().to_owned(), *topic)));
    }
    let looking = async {
        for topic in topics {
            if let Ok(route) = gateway.topic(topic).await {
                places.extend(route.groups.iter().map(|group| (group.name.clone(), *topic)));
            }
        }
    };
    let _ = timeout(LOOK_UP_WAIT, looking).await;
    places.into_iter().collect()
}

/// Returns a consumer group's settings from one of the Raft groups in `groups`, or `None` if the
/// consumer group does not exist yet.
async fn group_settings(
    gateway: &Gateway,
    groups: &BTreeSet<String>,
    consumer_group: &str,
) -> Result<Option<Arc<GroupSettings>>, Failure> {
    let local: Vec<_> = groups.iter().filter_map(|name| gateway.group(name)).collect();
    for replica in local.iter().map(|local| local.replica()) {
        // Catch up with the log first, because a tool may just have created or changed the consumer
        // group.
        replica.catch_up().await;
        if let Some(settings) = replica.tables().group(consumer_group) {
            return Ok(Some(settings));
        }
    }
    let Some(name) = groups.first().filter(|_| local.is_empty()) else { return Ok(None) };
    let header = SubscriptionGroup { group: consumer_group.to_owned() };
    let question = RemotingCommand::request(RequestCode::GET_SUBSCRIPTIONGROUP_CONFIG, 0).with_header(&header);
    let known = match timeout(LOOK_UP_WAIT, gateway.remote.ask(name, question)).await {
        Ok(Ok(answer)) if answer.code == ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST => return Ok(None),
        Ok(Ok(answer)) if answer.code == ResponseCode::SUCCESS => SubscriptionGroupConfig::from_json(&answer.body).ok(),
        _ => None,
    };
    // The call fails instead of using default settings, with which a FIFO consumer would process
    // its messages out of order.
    let silent = || Failure::new(Code::HaNotAvailable, format!("broker {name} does not respond, try again"));
    known.map(|config| Some(Arc::new(settings_of(&config)))).ok_or_else(silent)
}

/// Returns the retry policy of a consumer group. A group that does not exist has the default
/// policy.
pub(super) fn retry_policy(group: Option<&GroupSettings>) -> pb::RetryPolicy {
    let policy: GroupRetryPolicy =
        group.and_then(|group| serde_json::from_str(&group.retry_policy).ok()).unwrap_or_default();
    let strategy = if policy.kind == "EXPONENTIAL" {
        let is_valid = |it: &ExponentialRetryPolicy| 0 < it.initial && it.initial <= it.max && it.multiplier >= 1.0;
        exponential(&policy.exponential_retry_policy.filter(is_valid).unwrap_or(RETRY_BACKOFF))
    } else {
        let listed = policy.customized_retry_policy.map(|it| it.next).filter(|next| !next.is_empty());
        let delays_ms = listed.unwrap_or_else(|| DelayLevels::default().all_ms().iter().map(|ms| *ms as i64).collect());
        Strategy::CustomizedBackoff(pb::CustomizedBackoff { next: delays_ms.into_iter().map(backoff).collect() })
    };
    let retries = group.map_or_else(|| GroupSettings::standard().retry_max_times, |group| group.retry_max_times);
    pb::RetryPolicy { max_attempts: retries.max(0).saturating_add(1), strategy: Some(strategy) }
}

/// Returns the delay in ms after a failed delivery. The first delivery is attempt 1.
pub(super) fn backoff_ms(group: Option<&GroupSettings>, attempt: u32) -> u64 {
    let earlier_attempts = attempt.saturating_sub(1);
    let ms = |delay: Option<&pb::Duration>| delay.map_or(0, duration_ms) as u64;
    match retry_policy(group).strategy {
        Some(Strategy::ExponentialBackoff(pb::ExponentialBackoff { initial, max, multiplier })) => {
            let grown_ms = ms(initial.as_ref()) as f64 * f64::from(multiplier).powf(earlier_attempts.into());
            (grown_ms as u64).min(ms(max.as_ref()))
        }
        Some(Strategy::CustomizedBackoff(listed)) => {
            ms(listed.next.get(earlier_attempts as usize).or(listed.next.last()))
        }
        None => 0,
    }
}

/// Replaces a list of retry delays by an exponential backoff from the list's first delay to its
/// last. The Node client ignores a policy with a list, and would give up a FIFO message after one
/// failed attempt.
fn as_exponential(strategy: Strategy) -> Strategy {
    let Strategy::CustomizedBackoff(listed) = &strategy else { return strategy };
    let (initial, max) = (listed.next.first().copied(), listed.next.last().copied());
    Strategy::ExponentialBackoff(pb::ExponentialBackoff { initial, max, multiplier: 2.0 })
}

fn exponential(policy: &ExponentialRetryPolicy) -> Strategy {
    Strategy::ExponentialBackoff(pb::ExponentialBackoff {
        initial: Some(backoff(policy.initial)),
        max: Some(backoff(policy.max)),
        multiplier: policy.multiplier as f32,
    })
}

fn backoff(ms: i64) -> pb::Duration {
    duration(ms.clamp(0, BACKOFF_MS_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delays_ms(policy: &str) -> [u64; 4] {
        let group = GroupSettings { retry_policy: policy.to_owned(), ..GroupSettings::standard() };
        [1, 2, 3, u32::MAX].map(|attempt| backoff_ms(Some(&group), attempt))
    }

    /// Retry delays must follow the consumer group's policy. A policy with invalid numbers must not
    /// make a message use up its attempts at once.
    #[test]
    fn each_retry_policy_gives_its_delays() {
        let standard = [1_000, 5_000, 10_000, 7_200_000];
        assert_eq!(delays_ms(""), standard);
        assert_eq!(delays_ms(r#"{"type":"CUSTOMIZED","customizedRetryPolicy":{"next":[]}}"#), standard);
        let listed = r#"{"type":"CUSTOMIZED","customizedRetryPolicy":{"next":[200,-5,99000000]}}"#;
        assert_eq!(delays_ms(listed), [200, 0, 43_200_000, 43_200_000]);
        let growing = r#"{"type":"EXPONENTIAL","exponentialRetryPolicy":{"initial":100,"max":800,"multiplier":3}}"#;
        assert_eq!(delays_ms(growing), [100, 300, 800, 800]);
        assert_eq!(
            delays_ms(r#"{"type":"EXPONENTIAL","exponentialRetryPolicy":{}}"#),
            [5_000, 10_000, 20_000, 7_200_000]
        );
    }

    /// A retry policy's number of attempts must include the first delivery, as clients count it.
    /// Clients refuse a policy with zero attempts.
    #[test]
    fn attempts_are_one_more_than_retries() {
        let attempts = |retry_max_times| {
            retry_policy(Some(&GroupSettings { retry_max_times, ..GroupSettings::standard() })).max_attempts
        };
        assert_eq!([-1, 0, 2, i32::MAX].map(attempts), [1, 1, 3, i32::MAX]);
        assert_eq!(retry_policy(None).max_attempts, 17);
    }
}

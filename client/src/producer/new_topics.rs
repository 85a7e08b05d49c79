//! Creates missing topics for sends that map keys to queues.
//!
//! A broker creates a topic when the first message reaches it. The route then grows by one broker
//! name at a time, and each growth moves keys to other queues. Sends that map keys to queues
//! therefore create the topic on all broker names first.

use std::sync::Arc;
use std::time::Duration;

use ledgermq_protocol::extension::field;
use ledgermq_protocol::names::AUTO_CREATE_TOPIC;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::route::{PERM_READ, PERM_WRITE};
use ledgermq_protocol::topic::TopicConfig;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Inner;
use super::sending::Writable;
use crate::admin::Admin;
use crate::error::{CallError, Cause, RouteProblem};
use crate::retry::Attempts;
use crate::route::TopicRoute;

/// Maximum wait for another producer to finish creating a topic.
const OTHERS_TIMEOUT: Duration = Duration::from_millis(500);

/// Interval between checks of a route that is still incomplete.
const ROUTE_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// What a producer knows of a topic's creation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Progress {
    #[default]
    Unknown,
    /// This producer has begun to create the topic. Some broker names may have it.
    Begun,
    Complete,
}

impl Inner {
    /// Like [`Self::writable`], but first creates a missing topic on all broker names, so that the
    /// route has all its queues.
    pub(super) async fn complete_route(&self, topic: &str, attempts: &mut Attempts) -> Result<Writable, CallError> {
        if !self.config.auto_create_topics {
            return self.writable(topic, attempts).await;
        }
        let progress = self.new_topics.lock_of(topic);
        let Ok(mut progress) = tokio::time::timeout_at(attempts.deadline(), progress.lock()).await else {
            self.core.counters.send_failed();
            return Err(attempts.give_up(Cause::NoTurn));
        };
        let route = self.writable(topic, attempts).await?;
        if route.is_template || *progress == Progress::Begun {
            *progress = Progress::Begun;
            if let Err(error) = self.create(topic, attempts).await {
                if !error.retry_is_safe() {
                    *progress = Progress::Unknown;
                }
                self.core.counters.send_failed();
                return Err(error);
            }
        } else if *progress == Progress::Unknown {
            self.let_others_finish(&route, attempts).await;
        } else {
            return Ok(route);
        }
        *progress = Progress::Complete;
        self.writable(topic, attempts).await
    }

    /// Creates a topic on all broker names that allow automatic creation, and waits for its
    /// complete route.
    async fn create(&self, topic: &str, attempts: &Attempts) -> Result<(), CallError> {
        let not_created = |why: String| RouteProblem::NotCreated { topic: topic.to_owned(), why };
        let may_pass = |why: String| attempts.give_up(Cause::NoRoute(not_created(why)));
        let planned = match self.planned_route(topic, attempts.deadline()).await {
            Ok(planned) => planned,
            Err(RouteProblem::TopicNotExist(_)) => {
                return Err(CallError::NoRoute(RouteProblem::TopicNotExist(topic.to_owned())));
            }
            Err(problem) => return Err(attempts.give_up(Cause::NoRoute(problem))),
        };
        // Create concurrently, so that other producers see a partial route as briefly as possible.
        let mut creating = JoinSet::new();
        for queues in planned.data().queue_datas.iter().filter(|queues| queues.perm & PERM_WRITE != 0) {
            let config = TopicConfig::new(topic.to_owned(), queues.write_queue_nums, PERM_READ | PERM_WRITE);
            creating.spawn(create_if_missing(Admin::new(Arc::clone(&self.core)), queues.broker_name.clone(), config));
        }
        let created = tokio::time::timeout_at(attempts.deadline(), creating.join_all()).await;
        for outcome in created.map_err(|_| may_pass("a broker name does not answer".to_owned()))? {
            // Report a failed topic creation as a route problem: whatever its outcome, the message
            // itself was certainly not sent.
            outcome.map_err(|error| match error {
                CallError::Refused { .. } => CallError::NoRoute(not_created(error.to_string())),
                _ => may_pass(error.to_string()),
            })?;
        }
        if self.grows_to(&planned, attempts.deadline()).await {
            Ok(())
        } else {
            Err(may_pass("its route does not list all broker names yet".to_owned()))
        }
    }

    /// Waits briefly if the route suggests that another producer is still creating the topic.
    async fn let_others_finish(&self, route: &TopicRoute, attempts: &Attempts) {
        let now = Instant::now();
        let until = now + OTHERS_TIMEOUT.min(attempts.deadline().saturating_duration_since(now) / 2);
        let planning = tokio::time::timeout_at(until, self.planned_route(route.topic(), attempts.deadline()));
        let Ok(Ok(planned)) = planning.await else { return };
        let is_planned = |name: &str, count: i32| {
            planned.data().queue_datas.iter().any(|it| it.broker_name == name && it.write_queue_nums == count)
        };
        if route.data().queue_datas.iter().all(|it| is_planned(&it.broker_name, it.write_queue_nums)) {
            self.grows_to(&planned, until).await;
        }
    }

    /// Returns the route that a new topic would get. Bypasses the route cache, because an operator
    /// may have turned automatic creation off.
    async fn planned_route(&self, topic: &str, deadline: Instant) -> Result<TopicRoute, RouteProblem> {
        let template = self.core.routes.fetch(AUTO_CREATE_TOPIC, deadline).await?;
        Ok(template.as_template_for(topic, self.config.auto_create_queue_nums))
    }

    /// Waits until the topic's route has all writable broker names of `planned`. Returns `false` if
    /// that has not happened by `until`.
    async fn grows_to(&self, planned: &TopicRoute, until: Instant) -> bool {
        loop {
            if let Ok(route) = self.core.routes.route(planned.topic(), until).await {
                let has = |name: &str| route.data().queue_datas.iter().any(|queues| queues.broker_name == name);
                if planned.write_queues().iter().all(|queue| has(&queue.broker_name)) {
                    return true;
                }
            }
            if Instant::now() + ROUTE_CHECK_INTERVAL >= until {
                return false;
            }
            self.core.routes.refresh(planned.topic());
            tokio::time::sleep(ROUTE_CHECK_INTERVAL).await;
        }
    }
}

/// Creates the topic on a broker name. An existing topic keeps its settings.
async fn create_if_missing(admin: Admin, broker_name: String, config: TopicConfig) -> Result<(), CallError> {
    match admin.topic_config(&broker_name, &config.topic_name).await {
        Ok(Some(_)) => Ok(()),
        // Fail on any error except "not supported": Apache RocketMQ 4 cannot report a topic's
        // config, so the topic is created there without this check.
        Err(error) if error.code() != Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED) => Err(error),
        _ => admin.put_flagged_topic(&broker_name, &config, &[field::FOR_SEND]).await,
    }
}

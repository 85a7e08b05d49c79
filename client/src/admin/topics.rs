//! Reads and writes a topic's settings on one broker name. To change one setting, read all of them
//! and write the others back unchanged.

use ledgermq_protocol::extension::{code, field};
use ledgermq_protocol::json::Body;
use ledgermq_protocol::loss::WithLosses;
use ledgermq_protocol::readers::TopicReaders;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::topic::{CreateTopic, DeleteTopicInBroker, TopicOnly};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::retention::{Cutoff, Forecast, ForecastQuery, OldMessages, OldMessagesQuery, Purge};
use ledgermq_protocol::topic::{AllTopics, TopicConfig};

use super::Admin;
use crate::error::CallError;
use crate::route::TopicRoute;

impl Admin {
    /// Returns the settings of a topic on a broker name, or `None` if the topic does not exist
    /// there.
    ///
    /// # Errors
    /// [`CallError`] when no leader answers within the deadline.
    pub async fn topic_config(&self, broker_name: &str, topic: &str) -> Result<Option<TopicConfig>, CallError> {
        let header = TopicOnly { topic: topic.to_owned() };
        let request = RemotingCommand::request(RequestCode::GET_TOPIC_CONFIG, 0).with_header(&header);
        match self.query_body(broker_name, &request).await {
            Ok(config) => Ok(Some(config)),
            Err(error) if error.code() == Some(ResponseCode::TOPIC_NOT_EXIST) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the settings of all topics of a broker name, including the system's.
    ///
    /// # Errors
    /// [`CallError`] when no leader answers within the deadline.
    pub async fn all_topics(&self, broker_name: &str) -> Result<AllTopics, CallError> {
        self.query_body(broker_name, &RemotingCommand::request(RequestCode::GET_ALL_TOPIC_CONFIG, 0)).await
    }

    /// Writes a topic's settings on a broker name, and waits until the route shows its queue
    /// counts. Attributes are added to the existing ones.
    ///
    /// # Errors
    /// [`CallError::Refused`] with the reason if the settings are invalid.
    pub async fn put_topic(&self, broker_name: &str, config: &TopicConfig) -> Result<(), CallError> {
        self.put_topic_as(broker_name, config, false).await
    }

    /// Like [`Self::put_topic`]. `is_for_all` says that all broker names with the topic should get
    /// the change. LedgerMQ's health check then reports those that have missed it.
    ///
    /// # Errors
    /// As [`Self::put_topic`].
    pub async fn put_topic_as(
        &self,
        broker_name: &str,
        config: &TopicConfig,
        is_for_all: bool,
    ) -> Result<(), CallError> {
        let flags: &[&str] = if is_for_all { &[field::FOR_ALL_GROUPS] } else { &[] };
        self.put_flagged_topic(broker_name, config, flags).await
    }

    /// Like [`Self::put_topic_as`] for all broker names, if the change sets the topic's retention.
    /// A LedgerMQ group that has missed a longer retention then takes it when it returns.
    ///
    /// # Errors
    /// As [`Self::put_topic`].
    pub async fn put_topic_retention(&self, broker_name: &str, config: &TopicConfig) -> Result<(), CallError> {
        self.put_flagged_topic(broker_name, config, &[field::FOR_ALL_GROUPS, field::RETENTION_FOR_ALL]).await
    }

    pub(crate) async fn put_flagged_topic(
        &self,
        broker_name: &str,
        config: &TopicConfig,
        flags: &[&'static str],
    ) -> Result<(), CallError> {
        let mut request =
            RemotingCommand::request(RequestCode::UPDATE_AND_CREATE_TOPIC, 0).with_header(&CreateTopic::from(config));
        for flag in flags {
            request = request.with_ext(flag, "true");
        }
        self.change_at_leader(broker_name, &request).await?;
        let is_routed = |route: &TopicRoute| {
            route.data().queue_datas.iter().any(|queues| {
                queues.broker_name == broker_name
                    && queues.read_queue_nums == config.read_queue_nums
                    && queues.write_queue_nums == config.write_queue_nums
            })
        };
        self.until_routed(&config.topic_name, is_routed).await
    }

    /// Deletes a topic and its messages on one broker name. Succeeds if the topic does not exist
    /// there.
    ///
    /// # Errors
    /// [`CallError`] when the leader refuses, or does not answer within the deadline.
    pub async fn delete_topic_on(&self, broker_name: &str, topic: &str) -> Result<(), CallError> {
        let header = DeleteTopicInBroker { topic: topic.to_owned() };
        let request = RemotingCommand::request(RequestCode::DELETE_TOPIC_IN_BROKER, 0).with_header(&header);
        self.change_at_leader(broker_name, &request).await.map(drop)
    }

    /// Counts the old messages of a topic on a broker name. LedgerMQ 0.3.0 and later only.
    ///
    /// # Errors
    /// As [`Self::topic_readers`].
    pub async fn old_messages(&self, broker_name: &str, topic: &str, cutoff: Cutoff) -> Result<OldMessages, CallError> {
        Ok(self.old_messages_with_losses(broker_name, topic, cutoff).await?.counts)
    }

    /// Like [`Self::old_messages`], and also says what their deletion would lose.
    ///
    /// # Errors
    /// As [`Self::topic_readers`].
    pub async fn old_messages_with_losses(
        &self,
        broker_name: &str,
        topic: &str,
        cutoff: Cutoff,
    ) -> Result<WithLosses<OldMessages>, CallError> {
        let body = OldMessagesQuery { topic: topic.to_owned(), cutoff }.to_json();
        self.query_body(broker_name, &RemotingCommand::request(code::LEDGER_OLD_MESSAGES, 0).with_body(body)).await
    }

    /// Deletes the messages that [`Self::old_messages`] has counted on the same broker name.
    ///
    /// # Errors
    /// As [`Self::topic_readers`]. The call is safe to repeat.
    pub async fn purge_topic(&self, broker_name: &str, purge: &Purge) -> Result<(), CallError> {
        let request = RemotingCommand::request(code::LEDGER_PURGE_TOPIC, 0).with_body(purge.to_json());
        self.change_at_leader(broker_name, &request).await.map(drop)
    }

    /// Returns what a change of a broker name's retention would delete, and changes nothing.
    /// LedgerMQ 0.3.0 and later only.
    ///
    /// # Errors
    /// [`CallError::Refused`] with the reason if a setting is invalid.
    pub async fn retention_forecast(&self, broker_name: &str, query: &ForecastQuery) -> Result<Forecast, CallError> {
        Ok(self.retention_forecast_with_losses(broker_name, query).await?.counts)
    }

    /// Like [`Self::retention_forecast`], and also says what the first few topics would lose.
    ///
    /// # Errors
    /// As [`Self::retention_forecast`].
    pub async fn retention_forecast_with_losses(
        &self,
        broker_name: &str,
        query: &ForecastQuery,
    ) -> Result<WithLosses<Forecast>, CallError> {
        let request = RemotingCommand::request(code::LEDGER_RETENTION_FORECAST, 0).with_body(query.to_json());
        self.query_body(broker_name, &request).await
    }

    /// Returns the consumer groups of a topic on a broker name. With `with_waiting`, the broker
    /// also counts the topic's delayed and half messages. LedgerMQ 0.3.0 and later only.
    ///
    /// # Errors
    /// [`CallError::Refused`] with TOPIC_NOT_EXIST (17) when the broker name does not have the
    /// topic.
    pub async fn topic_readers(
        &self,
        broker_name: &str,
        topic: &str,
        with_waiting: bool,
    ) -> Result<TopicReaders, CallError> {
        let request = RemotingCommand::request(code::LEDGER_TOPIC_READERS, 0).with_ext(field::TOPIC, topic);
        let request = if with_waiting { request.with_ext(field::WITH_WAITING, "true") } else { request };
        self.query_body(broker_name, &request).await
    }

    /// Gives each consumer group of a topic the offsets that it lacks on a broker name, so that it
    /// skips nothing in added queues. Existing offsets stay. LedgerMQ 0.3.0 and later only.
    ///
    /// # Errors
    /// As [`Self::topic_readers`]. The call is safe to repeat.
    pub async fn start_topic_readers(&self, broker_name: &str, topic: &str) -> Result<(), CallError> {
        let request = RemotingCommand::request(code::LEDGER_START_READERS, 0).with_ext(field::TOPIC, topic);
        self.change_at_leader(broker_name, &request).await.map(drop)
    }
}

//! Counts what a broker name holds: topics, the lag of consumer groups, and delayed messages. Only
//! LedgerMQ 0.3.0 and later serve these calls.

use ledgermq_protocol::account::AccountChange;
use ledgermq_protocol::census::{DelayedList, DelayedQuery, GroupDetails, GroupRow, Page, TopicDetails, TopicRow};
use ledgermq_protocol::extension::{code, field};
use ledgermq_protocol::fate::{FateQuery, FateReport};
use ledgermq_protocol::json::Body;
use ledgermq_protocol::link::LinkStatus;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::admin::ConsumerConnectionList;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use serde::de::DeserializeOwned;

use super::Admin;
use crate::error::CallError;

impl Admin {
    /// Returns the size and the rate of each topic of a broker name, except the topics that brokers
    /// and consumer groups have for themselves.
    ///
    /// # Errors
    /// [`CallError`] when no leader answers within the deadline.
    pub async fn topic_census(&self, broker_name: &str) -> Result<Vec<TopicRow>, CallError> {
        self.census(broker_name, code::LEDGER_TOPIC_CENSUS).await
    }

    /// Returns the lag of each consumer group of a broker name, except the system's groups.
    ///
    /// # Errors
    /// As [`Self::topic_census`].
    pub async fn group_census(&self, broker_name: &str) -> Result<Vec<GroupRow>, CallError> {
        self.census(broker_name, code::LEDGER_GROUP_CENSUS).await
    }

    /// Returns the queues and the consumer groups of a topic on a broker name.
    ///
    /// # Errors
    /// [`CallError::Refused`] with TOPIC_NOT_EXIST (17) when the broker name does not have the
    /// topic.
    pub async fn topic_details(&self, broker_name: &str, topic: &str) -> Result<TopicDetails, CallError> {
        let request = RemotingCommand::request(code::LEDGER_TOPIC_DETAILS, 0).with_ext(field::TOPIC, topic);
        self.query_json(broker_name, &request).await
    }

    /// Returns a consumer group's lag in each queue of a broker name.
    ///
    /// # Errors
    /// As [`Self::topic_census`].
    pub async fn group_details(&self, broker_name: &str, group: &str) -> Result<GroupDetails, CallError> {
        let header = ConsumerConnectionList { consumer_group: group.to_owned() };
        self.query_json(broker_name, &RemotingCommand::request(code::LEDGER_GROUP_DETAILS, 0).with_header(&header))
            .await
    }

    /// Notes a consumer group's losses in a topic of a broker name, or removes its offsets there.
    /// LedgerMQ 0.4.0 and later only.
    ///
    /// # Errors
    /// [`CallError::Refused`] while the broker name is below format level 4.
    pub async fn change_account(&self, broker_name: &str, change: &AccountChange) -> Result<(), CallError> {
        let request = RemotingCommand::request(code::LEDGER_CHANGE_ACCOUNT, 0).with_body(change.to_json());
        self.change_at_leader(broker_name, &request).await.map(drop)
    }

    /// Returns what a broker name knows of a message's fate. LedgerMQ 0.4.0 and later only.
    ///
    /// # Errors
    /// As [`Self::topic_census`].
    pub async fn message_fate(&self, broker_name: &str, query: &FateQuery) -> Result<FateReport, CallError> {
        let request = RemotingCommand::request(code::LEDGER_MESSAGE_FATE, 0).with_body(query.to_json());
        self.query_json(broker_name, &request).await
    }

    /// Lists delayed messages of a broker name that are not delivered yet.
    ///
    /// # Errors
    /// As [`Self::topic_census`].
    pub async fn delayed_messages(&self, broker_name: &str, query: &DelayedQuery) -> Result<DelayedList, CallError> {
        let body = serde_json::to_vec(query).expect("a query holds only text and numbers");
        self.query_json(broker_name, &RemotingCommand::request(code::LEDGER_DELAYED_MESSAGES, 0).with_body(body)).await
    }

    /// Returns how far a broker name has got with its copy of a broker name of RocketMQ. An earlier
    /// release has no such link.
    ///
    /// # Errors
    /// As [`Self::topic_census`].
    pub async fn link_status(&self, broker_name: &str) -> Result<LinkStatus, CallError> {
        match self.query_json(broker_name, &RemotingCommand::request(code::LEDGER_LINK_STATUS, 0)).await {
            Err(error) if error.code() == Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED) => Ok(LinkStatus::default()),
            status => status,
        }
    }

    async fn census<T: DeserializeOwned>(&self, broker_name: &str, code: i32) -> Result<Vec<T>, CallError> {
        let (mut rows, mut after) = (Vec::new(), String::new());
        loop {
            let request = RemotingCommand::request(code, 0).with_ext(field::AFTER, &after);
            let page: Page<T> = self.query_json(broker_name, &request).await?;
            rows.extend(page.rows);
            match page.after {
                Some(next) if next > after => after = next,
                Some(_) => {
                    let why = format!("the page after {after:?} does not name a later row to continue from");
                    return Err(CallError::Malformed { addr: broker_name.to_owned(), why });
                }
                None => return Ok(rows),
            }
        }
    }

    async fn query_json<T: DeserializeOwned>(&self, broker_name: &str, ask: &RemotingCommand) -> Result<T, CallError> {
        let (addr, answer) = self.query_leader(broker_name, ask).await?;
        serde_json::from_slice(&answer.body).map_err(|error| CallError::Malformed { addr, why: error.to_string() })
    }
}

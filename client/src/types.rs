//! The types of the protocol that [`Admin`](crate::Admin) and [`TopicRoute`](crate::TopicRoute)
//! take and return.

pub use ledgermq_protocol::acl::{
    AclInfo, AclStatus, EntryInfo, Import, Mode, NotQuotaSubject, Observed, ObservedRefusal, Password, PolicyInfo,
    Quota, QuotaSubject, Rates, TableVersion, TestAnswer, TestRequest, UserInfo,
};
pub use ledgermq_protocol::census;
pub use ledgermq_protocol::consumer_list::{Connection, ConsumerConnection, ProducerInfo, ProducerTable};
pub use ledgermq_protocol::fault::FaultRequest;
pub use ledgermq_protocol::half_messages::{DecisionRequest, HalfList, HalfQuery, ListedHalf, OperatorDecision};
pub use ledgermq_protocol::heartbeat::{ConsumeFromWhere, ConsumeType, MessageModel, SubscriptionData};
pub use ledgermq_protocol::json::object_map::QueueMap;
pub use ledgermq_protocol::loss::{Loss, WithLosses};
pub use ledgermq_protocol::membership::{MembershipChange, NewMembership, Newcomer};
pub use ledgermq_protocol::raft_status;
pub use ledgermq_protocol::readers::{Reader, TopicReaders};
pub use ledgermq_protocol::replicas::{Epoch, Epochs};
pub use ledgermq_protocol::route::{
    BrokerData, ClusterInfo, LEADER_ID, PERM_READ, PERM_WRITE, QueueData, TopicRouteData,
};
pub use ledgermq_protocol::settings_text::Settings;
pub use ledgermq_protocol::stats::{ConsumeStats, ConsumeStatsList, OffsetWrapper, TopicOffset, TopicStatsTable};
pub use ledgermq_protocol::subscription_group::{
    CustomizedRetryPolicy, ExponentialRetryPolicy, GroupRetryPolicy, SimpleSubscriptionData, SubscriptionGroupConfig,
};
pub use ledgermq_protocol::topic::{TopicConfig, TopicFilterType};

//! Invariants for arbitrary bytes received as a request or response body. Used by the fuzzer
//! (`fuzz/`) and by `body_corpus.rs`.

use ledgermq_protocol::consumer_list::{ConsumerConnection, ConsumerList, GroupList, ProducerConnection};
use ledgermq_protocol::heartbeat::{CheckClientRequestBody, HeartbeatData, SubscriptionData};
use ledgermq_protocol::json::Body;
use ledgermq_protocol::kv_table::KvTable;
use ledgermq_protocol::lock::{LockBatchRequest, LockBatchResponse};
use ledgermq_protocol::pop::{Assignments, BatchAckRequest, QueryAssignment, SetRequestMode};
use ledgermq_protocol::register::RegisterBrokerBody;
use ledgermq_protocol::replicas::BrokerNames;
use ledgermq_protocol::route::{BrokerMemberGroupBody, ClusterInfo, TopicList, TopicRouteData};
use ledgermq_protocol::stats::{
    ConsumeStats, ConsumeStatsList, GetConsumerStatusBody, ResetOffsetBody, TopicStatsTable,
};
use ledgermq_protocol::subscription_group::{CreateGroupList, SubscriptionGroupConfig, SubscriptionGroupWrapper};
use ledgermq_protocol::topic::{CreateTopicList, DataVersion, TopicConfig, TopicConfigSerializeWrapper};

/// For each JSON body type, the function that checks its decoding and its round trip.
const KINDS: [fn(&[u8]); 22] = [
    law::<HeartbeatData>,
    law::<SubscriptionData>,
    law::<CheckClientRequestBody>,
    law::<TopicStatsTable>,
    law::<ConsumeStats>,
    law::<ResetOffsetBody>,
    law::<GetConsumerStatusBody>,
    law::<LockBatchRequest>,
    law::<LockBatchResponse>,
    law::<ConsumerList>,
    law::<ConsumerConnection>,
    law::<ProducerConnection>,
    law::<GroupList>,
    law::<DataVersion>,
    law::<TopicConfig>,
    law::<TopicConfigSerializeWrapper>,
    law::<CreateTopicList>,
    law::<KvTable>,
    law::<SubscriptionGroupConfig>,
    law::<SubscriptionGroupWrapper>,
    law::<TopicRouteData>,
    other,
];

/// Checks that decoding a body does not panic and that a decoded body survives a round trip. The
/// first byte selects the body type.
pub(crate) fn check(bytes: &[u8]) {
    let Some((kind, body)) = bytes.split_first() else { return };
    KINDS[usize::from(*kind) % KINDS.len()](body);
}

/// Checks, for every body type, that decoding these bytes does not panic and that the result
/// survives a round trip.
#[allow(dead_code, reason = "the fuzzer takes one kind at a time")]
pub(crate) fn check_all(body: &[u8]) {
    KINDS.iter().for_each(|law| law(body));
}

fn law<B: Body>(body: &[u8]) {
    let Ok(read) = B::from_json(body) else { return };
    let written = read.to_json();
    let again = match B::from_json(&written) {
        Ok(again) => again,
        Err(error) => panic!("what we write we can read: {error} in {}", String::from_utf8_lossy(&written)),
    };
    assert_eq!(again.to_json(), written);
}

fn other(body: &[u8]) {
    law::<ClusterInfo>(body);
    law::<TopicList>(body);
    law::<BrokerMemberGroupBody>(body);
    law::<RegisterBrokerBody>(body);
    law::<CreateGroupList>(body);
    law::<BrokerNames>(body);
    law::<ConsumeStatsList>(body);
    law::<QueryAssignment>(body);
    law::<Assignments>(body);
    law::<SetRequestMode>(body);
    law::<BatchAckRequest>(body);
    for compressed in [false, true] {
        let crc = crc32fast::hash(body) as i32;
        if let Ok(read) = RegisterBrokerBody::decode(body, compressed, crc) {
            let (written, crc) = read.encode(compressed);
            RegisterBrokerBody::decode(&written, compressed, crc).expect("what we write we can read");
        }
    }
}

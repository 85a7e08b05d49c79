//! The bodies of LedgerMQ's own admin requests, which nodes and tools of different releases share.

use ledgermq_protocol::fault::FaultRequest;
use ledgermq_protocol::half_messages::HalfList;
use ledgermq_protocol::membership::MembershipChange;
use ledgermq_protocol::raft_status::NodeStatus;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A status with every field, in the order in which release 0.3.0 sends them.
const STATUS: &str = r#"{"groups":[{"group":"g","brokerName":"a","raftId":1,"replica":"r","standing":"voter",
"peerAddress":"h:1","clientAddress":"h:2","role":"leader","term":2,"leader":1,"leaderAddress":"h:2",
"last":{"index":9,"term":2,"pos":7,"end":8},"durable":{"index":8,"term":2,"pos":6,"end":7},"commit":8,"applied":7,
"voters":[1,2],"learners":[3],"joint":true,"highestRaftId":3,
"members":[{"raftId":1,"replica":"r","peer":"h:1","client":"h:2"}],"preferredPeer":"h:1","level":2,"programLevel":3,
"release":"0.3.0","stepHolds":["x"],"birth":{"cluster":"c","clusterId":"i","segmentSize":4,"logFormat":2,"members":[]},
"unfit":"u","lowDisk":"l","belowReserve":true,"deletedEarly":"d","sendsRefused":"s","doubts":null,"clockOffMs":5,
"peers":[{"raftId":2,"matched":8,"committed":7,"lagBytes":1,"active":true,"inSnapshot":true,"clockWrong":true,
"programLevel":null,"release":null}],"rivals":[{"address":"h:3","kind":"copy"}],"snapshot":{"bytes":2,"missing":1},
"snapshotsTaken":1,"measures":{"appendUs":SPREAD,"replicateUs":SPREAD,"fdatasyncUs":SPREAD,"batchRecords":SPREAD,
"batchBytes":SPREAD,"electionsStood":{"start":2},"electionsWon":{"start":1},"lastWon":{"term":2,"reason":"start"}},
"topics":1,"liveConsumerGroups":2,"parkedPulls":3,"bufferedOffsets":4,"dedup":[{"topic":"T","messages":1,"bytes":128,
"windowBytes":256,"windowMs":9,"reachMs":8,"forgottenEarly":7}]}]}"#;

const SPREAD: &str = r#"{"count":1,"mean":2,"p50":3,"p90":4,"p99":5,"p999":6,"max":7}"#;

fn assert_kept<T: Serialize + DeserializeOwned>(text: &str) {
    assert_eq!(serde_json::to_string(&serde_json::from_str::<T>(text).unwrap()).unwrap(), text);
}

/// Server and tools share these types, so only a released program would notice a renamed field.
#[test]
fn the_bodies_keep_their_bytes() {
    assert_kept::<NodeStatus>(&STATUS.replace('\n', "").replace("SPREAD", SPREAD));
    assert_kept::<HalfList>(concat!(
        r#"{"messages":[{"id":"A","producerGroup":"p","topic":"T","uniqueKey":"K","checks":1,"nextCheckMs":2,"#,
        r#""bornMs":3}],"next":4}"#
    ));
    assert_kept::<MembershipChange>(r#"{"promote":[4],"remove":[1],"twoVoters":true}"#);
    assert_kept::<MembershipChange>(r#"{"learners":[{"raftId":4,"replica":"r","peer":"h:1","client":"h:2"}]}"#);
    assert_kept::<FaultRequest>(r#"{"fault":"clock","forMs":1,"aheadMs":-2}"#);
}

#[test]
fn a_status_of_another_release_is_read() {
    let text = r#"{"groups":[{"role":"witness","peers":[{"raftId":2}],"zone":"z"},{"programLevel":null}]}"#;
    let [other, invalid] = &serde_json::from_str::<NodeStatus>(text).unwrap().groups[..] else { panic!() };
    assert_eq!((other.role.as_str(), other.level, other.program_level), ("witness", 1, Some(1)));
    assert_eq!((other.peer(2).unwrap().program_level, invalid.program_level), (None, None));
}

/// A node must not do only the part of a change that it understands.
#[test]
fn a_change_with_an_unknown_part_is_refused() {
    assert!(serde_json::from_str::<MembershipChange>(r#"{"promote":[4],"demote":[1]}"#).is_err());
}

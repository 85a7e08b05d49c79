//! Checks that no outage moves the key of a gRPC producer to another queue (docs/grpc.md). The
//! checker tests the order within each queue. Remoting producers hash over their route, and have no
//! such promise.

use std::collections::BTreeMap;

use crate::finding::Rule;
use crate::item::Item;
use crate::reading::Stored;
use crate::scene::Scene;
use crate::traffic::KEY_COUNT;
use crate::workload::SHIPMENTS;

pub(crate) fn check(scene: &Scene, stored: &[Stored]) {
    let changes_queues = |item: &Item| matches!(item, Item::SpreadTopic { topic } | Item::LeaveGroup { topic, .. } if topic == SHIPMENTS);
    if scene.board.lock().was_near(0, u64::MAX, changes_queues) {
        return;
    }
    let prefix = format!("grpc-{SHIPMENTS}-");
    let mut first_of_key = BTreeMap::new();
    for message in stored {
        let Some(call) = message.id.strip_prefix(&prefix).and_then(|call| call.parse::<usize>().ok()) else { continue };
        let first = first_of_key.entry(call % KEY_COUNT).or_insert(message);
        if (&first.group, first.queue) != (&message.group, message.queue) {
            return scene.find(Rule::Messages, format!("one key is in two queues: {first:?} and {message:?}"));
        }
    }
}

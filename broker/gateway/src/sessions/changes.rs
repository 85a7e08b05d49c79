//! The changes among a node's gRPC clients that one Raft group's leader has not learnt yet.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use ledgermq_broker_clients::grpc_report::{Report, ReportedClient, Role};
use ledgermq_protocol::extension::release_number;
use ledgermq_protocol::remoting::command::Language;
use ledgermq_security::Caller;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::call::Call;

/// Estimated bytes of a session in memory or in a report, excluding its client id and its lists of
/// topics or subscriptions.
const SESSION_BYTES: usize = 768;

/// Size in bytes at which a report to a leader is full. Further clients wait for the next report.
const REPORT_BYTES: usize = 256 << 10;

/// Maximum number of departed clients that wait to be reported to a leader. If a departure is never
/// reported, the leader drops that client two minutes later.
const LEFT_MAX: usize = 16_384;

/// The facts about a gRPC client that this node reports to the leaders of Raft groups.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) session: u64,
    pub(super) client_id: Arc<str>,
    address: SocketAddr,
    pub(super) caller: Caller,
    language: Language,
    /// The version of the client library, as tools list it.
    version: i32,
    pub(super) role: Role,
}

impl Client {
    pub(super) fn new(session: u64, call: &Call, role: Role) -> Self {
        Self {
            session,
            client_id: Arc::clone(&call.client_id),
            address: call.client,
            caller: call.caller.clone(),
            language: call.language,
            version: version_number(&call.version),
            role,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        SESSION_BYTES + self.client_id.len() + self.role.bytes()
    }

    fn reported(&self, with_credential: bool) -> ReportedClient {
        ReportedClient {
            session: self.session,
            client_id: self.client_id.to_string(),
            address: self.address,
            credential: self.caller.credential().filter(|_| with_credential).map(str::to_owned),
            language: self.language.byte(),
            version: self.version,
            role: self.role.clone(),
        }
    }
}

/// The arrivals and departures of gRPC clients that this node has not yet reported to one Raft
/// group's leader.
#[derive(Debug)]
pub(crate) struct Changes {
    /// The broker name of the Raft group.
    pub(crate) group: String,
    /// Notified when a client joins or leaves.
    pub(crate) urgent: Notify,
    pending: Mutex<Pending>,
}

#[derive(Debug, Default)]
struct Pending {
    /// The clients to report, by session id. A client that leaves before its first report is still
    /// reported. Otherwise, if it was a producer, a new leader would wait for it to connect before
    /// sending its transaction checks to other producers.
    present: HashMap<u64, Arc<Client>>,
    left: Vec<u64>,
    /// Number of this node's sessions that are reported to the Raft group.
    client_count: usize,
}

impl Changes {
    pub(super) fn new(group: &str) -> Self {
        Self { group: group.to_owned(), urgent: Notify::new(), pending: Mutex::default() }
    }

    pub(super) fn count_client(&self) {
        self.pending.lock().client_count += 1;
    }

    pub(super) fn note_present(&self, client: &Arc<Client>) {
        self.pending.lock().present.insert(client.session, Arc::clone(client));
    }

    pub(super) fn note_left(&self, session: u64) {
        let mut pending = self.pending.lock();
        pending.client_count -= 1;
        if pending.left.len() < LEFT_MAX {
            pending.left.push(session);
        } else {
            pending.present.remove(&session);
        }
        self.urgent.notify_one();
    }

    /// Whether the Raft group has a client on this node.
    pub(crate) fn has_clients(&self) -> bool {
        self.pending.lock().client_count > 0
    }

    /// Whether any change is unreported.
    pub(crate) fn is_pending(&self) -> bool {
        let pending = self.pending.lock();
        !pending.present.is_empty() || !pending.left.is_empty()
    }

    /// Takes as many pending arrivals and departures of clients as fit into one report to the
    /// leader.
    pub(crate) fn take(&self, reporter: u64, with_credentials: bool) -> Report {
        let Pending { present, left, .. } = &mut *self.pending.lock();
        let (mut taken, mut bytes) = (Vec::new(), 0);
        for (_, client) in present.extract_if(|_, _| true) {
            taken.push(client.reported(with_credentials));
            bytes += client.bytes();
            if bytes >= REPORT_BYTES {
                break;
            }
        }
        // A client's departure is held back until its arrival has been reported.
        let left = left.extract_if(.., |session| !present.contains_key(session)).collect();
        Report { reporter, present: taken, left }
    }

    /// After a report to the leader has failed, queues its departed clients for the next report.
    /// The present clients are not queued, because all of them are reported again once the leader
    /// responds.
    pub(crate) fn put_back(&self, report: Report) {
        let mut pending = self.pending.lock();
        pending.present = HashMap::new();
        pending.left.extend(report.left);
        pending.left.truncate(LEFT_MAX);
    }
}

/// Returns the RocketMQ version number under which tools list a client library of this version.
/// RocketMQ's releases from 4.0.0 to 5.9.9 have such numbers, in steps of two.
fn version_number(version: &str) -> i32 {
    const V4_0_0: i32 = 213;
    let mut parts = version.split(['.', '-', '+']).map(|part| part.parse::<i32>().ok());
    match [(); 3].map(|()| parts.next().flatten()) {
        [Some(major @ 4..=5), Some(minor @ 0..=9), Some(patch @ 0..=9)] => {
            V4_0_0 + (major - 4) * 200 + minor * 20 + patch * 2
        }
        _ => release_number(version).unwrap_or(0),
    }
}

#[cfg(test)]
mod tests {
    use ledgermq_protocol::extension::release_name;

    use super::*;

    /// A client's version must map to the right RocketMQ version number, because operators find
    /// outdated clients by it.
    #[test]
    fn versions_get_the_numbers_that_tools_know() {
        assert_eq!(["5.4.0", "5.0.0-rc1", "", "five"].map(version_number), [493, 413, 0, 0]);
        assert_eq!(release_name(version_number("1.0.8")).as_deref(), Some("1.0.8"));
    }
}

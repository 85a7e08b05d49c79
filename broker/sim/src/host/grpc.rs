//! Simulates leaders that propose `SetGrpc`, which records the members' gRPC addresses and a new
//! signing key. It is proposed even at a data format level that does not allow it.

use ledgermq_dledger_sim::Operation;
use ledgermq_state::command::{Command, GRPC_KEY_BYTES, GrpcMember, SetGrpc};
use ledgermq_state::stamp::{BrokerStamper, Item};
use rand::RngExt;

use super::{BrokerHost, SendReceipt};

impl BrokerHost {
    /// Occasionally returns a `SetGrpc` command with a random signing key and the gRPC addresses of
    /// up to three members.
    pub(super) fn set_grpc(&mut self) -> Option<Operation<BrokerStamper<u64>>> {
        let rng = &mut self.grpc_rng;
        if !rng.random_ratio(1, 100) {
            return None;
        }
        let port: u16 = rng.random();
        let member = |raft_id| GrpcMember { raft_id, address: format!("node-{raft_id}:{port}") };
        let members = (1..=rng.random_range(0..=3)).map(member).collect();
        let set = SetGrpc { key: rng.random::<[u8; GRPC_KEY_BYTES]>().to_vec(), members };
        Some(self.command(Item::Command(Command::SetGrpc(set)), SendReceipt::Other))
    }
}

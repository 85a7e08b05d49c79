//! Wrong clocks: due times and invisible times follow the clock with which the leader timestamps
//! log entries.

use ledgermq_protocol::extension::{code, field};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::retention::Cutoff;

use super::fixture::*;
use super::trims::old_messages;
use super::*;

const HOUR_MS: i64 = 3_600_000;

/// The send handler must use the clock with which the leader timestamps log entries. With another
/// clock it would deliver a delayed message at once.
#[tokio::test]
async fn a_message_waits_for_its_time_by_the_clock_that_stamps() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    cluster.set_clocks(-HOUR_MS).await;
    let given = format!("TIMER_DELIVER_MS\u{1}{}\u{2}", wall_clock_ms() - HOUR_MS / 2);
    let answer = client.ask(send_request("T", 0, b"later", &given)).await;
    assert!(answer.code == 0 && answer.ext.get("recallHandle").is_some(), "{answer:?}");
    cluster.stop().await;
}

/// After a clock that was an hour ahead is corrected, popped messages must reappear after their
/// invisible time, not after an hour.
#[tokio::test]
async fn what_is_in_hand_comes_again_though_the_clock_was_ahead() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    client.produce("T", 0, "m", "").await;
    client.beat("c", "g", "T", "*", 1).await;
    client.group_exists(&cluster, "g").await;
    let replica = &cluster.nodes[0].replicas[0];
    cluster.set_clocks(HOUR_MS).await;
    let pop = pop_header(1, 200, HELD_MS);
    let request = || RemotingCommand::request(RequestCode::POP_MESSAGE, 0).with_header(&pop);
    assert_eq!(bodies(&client.ask(request()).await), ["m"]);
    replica.faults.end();
    assert_eq!(bodies(&client.ask(request()).await), ["m"]);
    cluster.stop().await;
}

/// Store times that are ahead must be reported, and the operator's command must bring them back.
/// Otherwise no message from then on would count as old.
#[tokio::test]
async fn an_operator_brings_the_store_times_back() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    let replica = &cluster.nodes[0].replicas[0];
    cluster.set_clocks(24 * HOUR_MS).await;
    client.produce("T", 0, "under the wrong clock", "").await;
    cluster.set_clocks(0).await;
    client.produce("T", 0, "after its repair", "").await;
    let is_reported = async |client: &mut Client| {
        let info = client.ask(RemotingCommand::request(RequestCode::GET_BROKER_RUNTIME_INFO, 0)).await;
        String::from_utf8_lossy(&info.body).contains("raft reset-time")
    };
    assert!(is_reported(&mut client).await);
    assert!(replica.log.clock_ms() > replica.log.time_ms() + HOUR_MS as u64);

    let reset = async |client: &mut Client| {
        let answer = client.ask(RemotingCommand::request(code::LEDGER_RESET_TIME, 0)).await;
        field(&answer, field::SET_BACK_MS)
    };
    assert!(reset(&mut client).await > 23 * HOUR_MS);
    assert_eq!(reset(&mut client).await, 0);
    assert!(!is_reported(&mut client).await);
    assert!(replica.log.clock_ms() < replica.log.time_ms() + HOUR_MS as u64);

    cluster.set_clocks(2 * HOUR_MS).await;
    client.produce("T", 0, "after the command", "").await;
    for (hours, messages) in [(3, 0), (1, 2)] {
        let cutoff = Cutoff::OlderThanMs(hours * HOUR_MS as u64);
        assert_eq!(old_messages(&mut client, cutoff).await.messages, messages);
    }
    cluster.stop().await;
}

//! Pauses processes with SIGSTOP and resumes them, alone and combined with kills. These faults have
//! found the most bugs in other systems.

use std::time::Duration;

use anyhow::Result;
use ledgermq_tests::cluster::{Cluster, Node, signal};
use ledgermq_tests::drill::{self, Drill};
use rustix::process::Signal;

fn others(cluster: &Cluster, id: u64) -> Result<Vec<Node>> {
    Ok(cluster.nodes()?.into_iter().filter(|node| node.id != id).collect())
}

/// Paused nodes must not lose messages when they resume. Leaders and followers pause for 2 s, and
/// also for 20 s in the long failure tests.
#[test]
#[ignore = "drill: a series of faults"]
fn sleepers_wake_up_and_nothing_is_lost() {
    let mut drill = Drill::start("sleepers", Cluster::legacy(&[]).alone().start().unwrap()).unwrap();
    let sleeps: &[u64] = if drill::long() { &[2, 20] } else { &[2] };
    for _ in 0..drill::rounds(1).unwrap() {
        for seconds in sleeps {
            for leads in [true, false] {
                let node = drill.cluster.await_leader(None).unwrap();
                let node = if leads { node } else { others(&drill.cluster, node.id).unwrap().remove(0) };
                drill
                    .fault(|cluster| {
                        signal(node.pid, Signal::STOP)?;
                        std::thread::sleep(Duration::from_secs(*seconds));
                        // If the paused node was the leader, the other nodes must elect a new one
                        // during the pause.
                        if leads {
                            cluster.await_leader(Some(node.id))?;
                        }
                        signal(node.pid, Signal::CONT)
                    })
                    .unwrap();
            }
        }
    }
    drill.judge().unwrap();
}

/// No message may be lost in a sequence that broke other systems: two nodes pause and the third is
/// killed. The two paused nodes resume. Then the restarted node and one other node pause.
#[test]
#[ignore = "drill: a series of faults"]
fn pauses_and_deaths_together_lose_nothing() {
    let mut drill = Drill::start("pauses-and-deaths", Cluster::legacy(&[]).alone().start().unwrap()).unwrap();
    for round in 0..drill::rounds(2).unwrap() {
        let leader = drill.cluster.await_leader(None).unwrap();
        let followers = others(&drill.cluster, leader.id).unwrap();
        // Alternate between rounds: kill the leader in one, and a follower in the next.
        let (dies, sleep) = if round % 2 == 0 {
            (leader, followers)
        } else {
            (followers[0].clone(), vec![leader, followers[1].clone()])
        };
        drill
            .fault(|cluster| {
                for node in &sleep {
                    signal(node.pid, Signal::STOP)?;
                }
                cluster.kill(dies.id)?;
                std::thread::sleep(Duration::from_secs(1));
                for node in &sleep {
                    signal(node.pid, Signal::CONT)?;
                }
                Ok(())
            })
            .unwrap();
        let back = drill.cluster.restart(dies.id).unwrap();
        drill.calm().unwrap();
        drill
            .fault(|_| {
                let pair = [&back, &sleep[0]];
                for node in pair {
                    signal(node.pid, Signal::STOP)?;
                }
                std::thread::sleep(Duration::from_secs(1));
                pair.into_iter().try_for_each(|node| signal(node.pid, Signal::CONT))
            })
            .unwrap();
    }
    drill.judge().unwrap();
}

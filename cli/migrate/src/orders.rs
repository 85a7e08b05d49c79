//! What an operator orders from a second process, while a relay runs or after it. Both orders go
//! through the target's log, and need no source.

use std::time::Duration;

use ledgermq_protocol::link::{LinkState, Progress, RELAY_SILENCE_SECONDS_MAX, Stage};
use tokio::time::{Instant, sleep};

use crate::error::{LinkError, Result};
use crate::link::{Link, now_ms};
use crate::relay;
use crate::steps::{self, Steps};

const LOOK_PAUSE: Duration = Duration::from_millis(200);

const NO_RELAY: &str = "run `ledgermq admin link relay`";

impl Link {
    /// Lets the running relay promote the Raft group once all clients use it, and waits for that.
    /// Returns the clients' pause in ms, if the relay has told it.
    ///
    /// # Errors
    /// [`LinkError`] if no relay runs, or if it gives the cut-over up. The source then goes on
    /// serving.
    pub async fn promote_by_relay(&self, pause_max: Duration) -> Result<Option<u64>> {
        let is_alive = has_running_relay(&Steps::open(&self.target).await?.progress).await;
        let wish = |steps: &mut Steps| {
            steps.require_copy()?;
            let relay = steps.progress.relay.as_mut().filter(|_| is_alive && steps.stage == Some(Stage::Relay));
            let relay = relay.ok_or_else(|| LinkError::stopped("no relay waits for an order", NO_RELAY))?;
            (relay.wanted_pause_ms, relay.refusal) = (Some(pause_max.as_millis() as u64), None);
            Ok(Stage::Relay)
        };
        Steps::interject(&self.target, wish).await?;
        let (mut last_step, mut stepped_at) = (0, Instant::now());
        loop {
            sleep(LOOK_PAUSE).await;
            let Some(LinkState { stage, step, progress, .. }) = steps::ask(&self.target).await?.state else { continue };
            if std::mem::replace(&mut last_step, step) != step {
                stepped_at = Instant::now();
            }
            let relay = progress.relay.unwrap_or_default();
            if stage == Stage::Promoted {
                if relay.pause_ms.is_some() || stepped_at.elapsed() > 10 * LOOK_PAUSE {
                    return Ok(relay.pause_ms);
                }
            } else if relay.wanted_pause_ms.is_none() || !stage.copies() {
                let why = relay.refusal.unwrap_or_else(|| "the relay has been stopped or started anew".to_owned());
                return Err(LinkError::stopped(why, "RocketMQ goes on serving"));
            } else if stepped_at.elapsed().as_secs() > RELAY_SILENCE_SECONDS_MAX {
                let problem = "the relay is silent, and still promotes if it is alive";
                return Err(LinkError::stopped(problem, &format!("if its process has ended, {NO_RELAY}")));
            }
        }
    }

    /// Lets the promoted Raft group leave the source's name servers.
    ///
    /// # Errors
    /// [`LinkError`] if the group is not promoted, its relay has not ended, or it cannot be
    /// reached.
    pub async fn finish(&self) -> Result<()> {
        if let Some(relay) = Steps::open(&self.target).await?.progress.relay
            && relay::is_alive(&relay).await
        {
            return Err(LinkError::stopped("the relay has not ended yet", "wait for that"));
        }
        let finish = |steps: &mut Steps| {
            steps.progress.relay = None;
            let unpromoted = || LinkError::stopped("the Raft group is not promoted", "promote it, or abort the link");
            steps.stage.filter(|stage| *stage == Stage::Promoted).ok_or_else(unpromoted)
        };
        Steps::interject(&self.target, finish).await.map(drop)
    }
}

/// Whether the link's relay runs. A relay whose copy is far behind counts as silent, so the relay's
/// port decides then.
async fn has_running_relay(progress: &Progress) -> bool {
    let Some(relay) = &progress.relay else { return false };
    !progress.is_silent(now_ms()) || relay::is_alive(relay).await
}

#[cfg(test)]
mod tests {
    use ledgermq_client::{Client, ClientConfig};
    use ledgermq_protocol::extension::code;
    use ledgermq_protocol::remoting::command::RemotingCommand;
    use serde_json::json;

    use super::*;
    use crate::relay::tests::{End, listen};

    /// Orders a promotion from a relay at `relay_address`, whose copy is an hour behind.
    async fn promote_far_behind(relay_address: &str) -> Result<Option<u64>> {
        let (listener, leader_address) = listen().await;
        let admin = Client::new(ClientConfig::new([&leader_address])).unwrap().admin();
        admin.pin_leader("b", &leader_address);
        let link = Link::new(admin.clone(), admin, "b");
        let relay = json!({"address": relay_address, "pause_ms": 7});
        let progress = json!({"copied_until_ms": now_ms() - 3_600_000, "relay": relay});
        let lead = async {
            let mut leader = End::accept(&listener).await;
            let mut stage = "relay";
            loop {
                let request = leader.next().await;
                if request.code == code::LEDGER_LINK_STAGE {
                    stage = "promoted";
                }
                let status = json!({"state": {"stage": stage, "run": 1, "step": 1, "progress": progress}});
                leader.send(RemotingCommand::response_to(&request, 0).with_body(status.to_string())).await;
            }
        };
        tokio::select! {
            promoted = link.promote_by_relay(Duration::from_secs(1)) => promoted,
            never = lead => never,
        }
    }

    /// A relay that still copies a backlog must take an order. A dead relay must get none, or the
    /// order would wait for nobody.
    #[tokio::test]
    async fn a_relay_that_is_far_behind_takes_an_order() {
        let (port, address) = listen().await;
        assert_eq!(promote_far_behind(&address).await.unwrap(), Some(7));
        drop(port);
        let refusal = promote_far_behind(&address).await.unwrap_err().to_string();
        assert!(refusal.contains("no relay waits for an order"), "{refusal}");
    }
}

//! What an operator orders from a second process, while a relay runs or after it. Both orders go
//! through the target's log, and need no source.

use std::time::Duration;

use ledgermq_protocol::link::{LinkState, RELAY_SILENCE_SECONDS_MAX, Stage};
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
        let wish = |steps: &mut Steps| {
            steps.require_copy()?;
            let is_alive = !steps.progress.is_silent(now_ms());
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

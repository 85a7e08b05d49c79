//! Notices that this process has stood still. Its sockets may then hold changes of any age, whose
//! senders have long given up without closing their connections.

use std::time::Duration;

use ledgermq_net::beat;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::stamp::Refusal;
use tokio::time::Instant;

use super::Keeper;

/// Interval at which the process notes that it runs.
const TICK: Duration = Duration::from_millis(500);

/// A longer pause is a stall. RocketMQ's clients give up after this time.
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// Time after a stall in which the process reads what has waited in its sockets.
const BACKLOG_TIME: Duration = Duration::from_millis(500);

/// When the process last ran, and when its last stall ended.
#[derive(Debug, Default)]
pub(super) struct Stalls {
    last_tick: Option<Instant>,
    last_end: Option<Instant>,
}

impl Stalls {
    /// Notes that the process runs. Returns whether it has just stood still.
    fn tick(&mut self, now: Instant) -> bool {
        if self.last_tick.replace(now).is_some_and(|last| now - last > PAUSE_MAX) {
            self.last_end = Some(now);
        }
        self.last_end.is_some_and(|end| now - end < BACKLOG_TIME)
    }
}

impl Keeper {
    /// Notes that the process runs, until the task is aborted.
    pub async fn watch_for_stalls(&self) {
        loop {
            self.stalls.lock().tick(Instant::now());
            beat::pause(TICK).await;
        }
    }

    /// Refuses a change that may have waited through a stall.
    ///
    /// # Errors
    /// SERVICE_NOT_AVAILABLE.
    pub fn check_awake(&self) -> Result<(), Refusal> {
        let mut stalls = self.stalls.lock();
        if stalls.last_tick.is_none() || !stalls.tick(Instant::now()) {
            return Ok(());
        }
        let remark = "this node has just stood still, and the change may be older than later ones: send it again";
        Err(Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first request after a stall can come before the first tick.
    #[test]
    fn only_the_moments_after_a_stall_count() {
        let (mut stalls, began) = (Stalls::default(), Instant::now());
        let seen = [0, 2_900, 6_000, 6_400, 6_600].map(|ms| stalls.tick(began + Duration::from_millis(ms)));
        assert_eq!(seen, [false, false, true, true, false]);
    }
}

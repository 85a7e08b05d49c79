//! Limits concurrent disk reads in separate classes (lanes), so that a short read never waits
//! behind consumers that read a backlog.

use std::num::NonZero;
use std::ops::RangeInclusive;
use std::sync::LazyLock;
use std::time::Duration;

use ledgermq_dledger::log::view::WARM_WINDOW;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::stamp::Refusal;
use ledgermq_state::tables::Topic;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::from_disk;
use crate::replica::Replica;

/// Lower and upper bound for the number of concurrent disk reads of one class, across the whole
/// process.
const READS: RangeInclusive<usize> = 2..=8;

/// One semaphore per class of disk reads, each with half as many permits as there are CPUs. More
/// concurrent readers of old messages added no throughput and doubled the latency of sends.
static TURNS: LazyLock<[Semaphore; 4]> = LazyLock::new(|| {
    let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
    std::array::from_fn(|_| Semaphore::new((processors / 2).clamp(*READS.start(), *READS.end())))
});

/// Lets only one pop at a time queue for a permit to read old messages, as pulls do. Otherwise each
/// pull could wait behind many pops.
static POP_LINE: Mutex<()> = Mutex::const_new(());

/// Longest wait for a turn at the store, which may hang. A pull's client gives up after 30 s.
pub(super) const STORE_TURN_TIMEOUT: Duration = Duration::from_secs(8);

/// The refusal of a read that may succeed once fewer others read the history.
pub(crate) fn store_busy() -> Refusal {
    let remark = "[TIMEOUT_CLEAN_QUEUE] too many reads of the history are waiting on this broker, try again later";
    Refusal::new(ResponseCode::SYSTEM_BUSY, remark)
}

/// Waits for a permit to read old messages ([`Lane::Backlog`]) on behalf of a pop.
pub(crate) async fn pop_turn() -> SemaphorePermit<'static> {
    let _head_of_line = POP_LINE.lock().await;
    Lane::Backlog.turn().await
}

/// A class of disk reads. A read waits only for other reads of its class.
#[derive(Debug, Clone, Copy)]
pub enum Lane {
    /// Disk reads for pulls and pops of old messages.
    Backlog,
    /// Disk reads for lookups that may need old parts of the log.
    LookUp,
    /// Reads for lookups near the end of the log, which is in memory.
    Recent,
    /// Lookups that may wait for the store.
    History,
}

impl Lane {
    /// Returns the class of disk read that the message at a log position needs.
    pub(crate) fn of_message(replica: &Replica, position: u64) -> Self {
        let age_bytes = replica.log.handle.reader().published().0.saturating_sub(position);
        if age_bytes <= WARM_WINDOW { Lane::Recent } else { Lane::LookUp }
    }

    /// Returns the class of a lookup in a queue from `offset` on.
    pub(crate) fn of_offset(topic: &Topic, queue: u32, offset: u64) -> Self {
        if topic.remote_offsets(queue).contains(&offset) { Lane::History } else { Lane::LookUp }
    }

    /// Waits for a permit for a disk read of this class.
    pub(crate) async fn turn(self) -> SemaphorePermit<'static> {
        TURNS[self as usize].acquire().await.expect("the semaphore is never closed")
    }

    /// Waits for a permit and runs `read` on a blocking thread. `what` names the operation in the
    /// log line for a panic.
    pub(crate) async fn read<T: Send + 'static>(
        self,
        what: &'static str,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        let _turn = match self {
            Lane::History => timeout(STORE_TURN_TIMEOUT, self.turn()).await.map_err(|_| store_busy())?,
            Lane::Backlog | Lane::LookUp | Lane::Recent => self.turn().await,
        };
        from_disk(what, read).await
    }

    /// Takes all free permits, to simulate reads on a hanging disk.
    #[cfg(feature = "testing")]
    pub fn block(self) -> Vec<SemaphorePermit<'static>> {
        std::iter::from_fn(|| TURNS[self as usize].try_acquire().ok()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A pull of old messages must wait behind at most one pop, however many pops are waiting.
    #[tokio::test(start_paused = true)]
    async fn a_pull_waits_behind_one_pop() {
        let mut blocked = Lane::Backlog.block();
        for _ in 0..100 {
            tokio::spawn(async {
                let _turn = pop_turn().await;
                tokio::time::sleep(Duration::from_secs(1)).await;
            });
        }
        // The paused clock advances only once every pop is waiting.
        tokio::time::sleep(Duration::from_secs(1)).await;
        blocked.pop();
        assert!(tokio::time::timeout(Duration::from_secs(3), Lane::Backlog.turn()).await.is_ok());
    }
}

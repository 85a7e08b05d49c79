//! Unique keys of messages. A key is generated once per message and kept through all retries, so
//! that duplicates can be recognised.
//!
//! The layout is the Java client's, from which tools read the time: IP address, process id, a
//! random number for this process, ms since the start of the month, counter.

use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU16, AtomicU32, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use ledgermq_protocol::message::id::month_start_ms;

static KEYS: LazyLock<Keys> = LazyLock::new(|| Keys::new(local_ip(), rand::random()));

/// The state from which a process generates the unique keys of messages. A forked child gets a copy
/// of all of it.
struct Keys {
    ip: u32,
    /// The part of a unique key that distinguishes processes. Starts at a random value, and is
    /// incremented when the clock goes back.
    run: AtomicU32,
    /// The time in the last generated unique key, in ms since the start of the month.
    last_ms: AtomicU32,
    /// Counts the generated keys. It wraps after 65,536, so at most that many keys per millisecond
    /// are unique.
    counter: AtomicU16,
}

impl Keys {
    fn new(ip: Ipv4Addr, run: u32) -> Self {
        Self { ip: ip.into(), run: run.into(), last_ms: 0.into(), counter: 0.into() }
    }

    fn next(&self, pid: u32, now_ms: impl FnOnce() -> u64) -> String {
        // Read the clock after `last_ms`, so that a faster thread is not mistaken for a clock that
        // went back. Brokers recognise the sender of a half message by the key's random part, so
        // that part must not change without need.
        let last_ms = self.last_ms.load(Ordering::Acquire);
        let month_ms = ms_since_month_began(now_ms()) as u32;
        if month_ms < last_ms {
            // The clock went back. Change the key's random part, so that no key repeats.
            self.run.fetch_add(1, Ordering::Relaxed);
            self.last_ms.store(month_ms, Ordering::Release);
        } else {
            self.last_ms.fetch_max(month_ms, Ordering::Release);
        }
        // A key has room for only the lower 16 bits of the process id, so mix the upper bits into
        // its random part.
        let run = self.run.load(Ordering::Relaxed) ^ (pid & 0xFFFF_0000);
        let counter = self.counter.fetch_add(1, Ordering::Relaxed);
        let mut key = String::with_capacity(32);
        write!(key, "{:08X}{:04X}{run:08X}{month_ms:08X}{counter:04X}", self.ip, pid as u16)
            .expect("writing to a string cannot fail");
        key
    }
}

/// Returns a new unique key for a message: 32 upper-case hex digits.
pub(crate) fn unique_key() -> String {
    let now_ms = || SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64);
    // The process id is read each time, because a fork changes it.
    KEYS.next(std::process::id(), now_ms)
}

/// Returns this machine's outgoing IPv4 address, without sending any packet.
pub(crate) fn local_ip() -> Ipv4Addr {
    let asked = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).and_then(|socket| {
        // Connecting a UDP socket only consults the routing table. The address is reserved for
        // documentation.
        socket.connect((Ipv4Addr::new(203, 0, 113, 1), 9))?;
        socket.local_addr()
    });
    match asked.map(|addr| addr.ip()) {
        Ok(IpAddr::V4(ip)) => ip,
        Ok(IpAddr::V6(_)) | Err(_) => Ipv4Addr::LOCALHOST,
    }
}

/// Returns the milliseconds since the start of the current UTC month, which is less than 2^32.
fn ms_since_month_began(now_ms: u64) -> u64 {
    let now_ms = now_ms.cast_signed();
    now_ms.abs_diff(month_start_ms(now_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Generated message keys must differ, or two messages would be mistaken for duplicates.
    #[test]
    fn keys_are_unique_and_well_formed() {
        let keys: std::collections::HashSet<String> = (0..50_000).map(|_| unique_key()).collect();
        assert_eq!(keys.len(), 50_000);
        assert!(
            keys.iter().all(|key| key.len() == 32 && key.bytes().all(|c| c.is_ascii_digit() || c.is_ascii_uppercase()))
        );
    }

    /// Parent and child generate different unique keys after a fork, despite equal state and clock.
    /// Otherwise topics that deduplicate by key would lose messages.
    #[test]
    fn keys_differ_after_a_fork() {
        let key_of = |pid| Keys::new(Ipv4Addr::LOCALHOST, 7).next(pid, || 1_000);
        assert_ne!(key_of(100), key_of(101));
        assert_ne!(key_of(100), key_of(100 + 65_536));
        assert_eq!(unique_key()[8..12], format!("{:04X}", std::process::id() as u16));
    }

    /// Message keys stay unique when the clock repeats a millisecond and the key counter has
    /// wrapped to the same value.
    #[test]
    fn keys_differ_after_the_clock_was_set_back() {
        let keys = Keys::new(Ipv4Addr::LOCALHOST, 7);
        let first = keys.next(1, || 1_000);
        for _ in 0..u16::MAX {
            keys.next(1, || 3_000);
        }
        assert_ne!(keys.next(1, || 1_000), first);
    }

    /// A race between threads must not change the part of a key that identifies the process. A new
    /// leader would not recognise the sender of a half message, and would postpone its check.
    #[test]
    fn a_faster_thread_does_not_change_the_process_in_keys() {
        let keys = Keys::new(Ipv4Addr::LOCALHOST, 7);
        let first = keys.next(1, || 1_000);
        let overtaken = keys.next(1, || {
            keys.next(1, || 1_002);
            1_001
        });
        assert_eq!(overtaken[..20], first[..20]);
    }

    /// The start of the month is computed correctly, including in leap years, because tools read a
    /// message's creation time from its unique key.
    #[test]
    fn months_begin_where_they_do() {
        const DAY_MS: u64 = 86_400_000;
        let cases = [
            (0, 0),                                        // 1970-01-01
            (1_709_164_800_000, 28 * DAY_MS),              // 2024-02-29
            (1_709_251_200_000, 0),                        // 2024-03-01
            (1_700_000_000_000, 13 * DAY_MS + 80_000_000), // 2023-11-14 22:13:20
            (1_798_761_599_999, 31 * DAY_MS - 1),          // 2026-12-31 23:59:59.999
        ];
        for (now_ms, since_ms) in cases {
            assert_eq!(ms_since_month_began(now_ms), since_ms, "{now_ms}");
        }
    }
}

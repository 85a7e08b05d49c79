//! The brokers that run under this replica's broker name, but in another Raft group. A forced
//! recovery leaves such brokers behind. The name servers report them, and `admin health` fails on
//! them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ledgermq_protocol::raft_status::Rival;
use parking_lot::Mutex;

/// Time after which the last report of a silent name server no longer counts.
const REPORT_LIFETIME: Duration = Duration::from_secs(5);

/// Maximum length of one name server's report.
const REPORT_LEN_MAX: usize = 16 << 10;

/// The latest report of each name server that knows a rival.
#[derive(Default)]
pub struct Rivals(Mutex<BTreeMap<String, (Instant, String)>>);

impl Rivals {
    /// Records the field `RIVALS` of a name server's answer. A report that could harm a terminal is
    /// dropped.
    pub fn note(&self, namesrv: &str, report: &str) {
        let mut reports = self.0.lock();
        if (1..=REPORT_LEN_MAX).contains(&report.len()) && report.bytes().all(|byte| byte.is_ascii_graphic()) {
            reports.insert(namesrv.to_owned(), (Instant::now(), report.to_owned()));
        } else {
            reports.remove(namesrv);
        }
    }

    /// Returns the rivals that any name server knows now.
    pub(crate) fn now(&self) -> BTreeSet<Rival> {
        let reports = self.0.lock();
        let recent = reports.values().filter(|(at, _)| at.elapsed() < REPORT_LIFETIME);
        let pairs = recent.flat_map(|(_, report)| report.split(',')).filter_map(|pair| pair.split_once('='));
        pairs.map(|(address, kind)| Rival { address: address.to_owned(), kind: kind.to_owned() }).collect()
    }
}

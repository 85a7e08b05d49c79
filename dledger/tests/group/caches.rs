//! Restarts in which the page cache holds more than the disk, or has lost entries that the replica
//! acknowledged.

use std::collections::BTreeMap;

use ledgermq_dledger::fs::sim::{Fate, SimFs};
use ledgermq_dledger::group::{Flush, GroupTuning};
use ledgermq_dledger::log::{Doubts, LogWriter, RecoveryError};
use ledgermq_dledger::replica::{self, OpenError, OpenReplica, Supply};

use super::disks::{disk_of, folder, fs_of};
use super::rig::{Nothing, Plain, START};
use crate::log_support::{Entry, SMALL, append, meta, read_all};

fn start(disk: &SimFs, flush: Flush) -> Result<LogWriter, OpenError> {
    let identity = meta(SMALL).identity;
    let params = OpenReplica {
        fs: &fs_of(disk),
        dir: &folder(1),
        expected: (identity.cluster_id, identity.group),
        supply: Supply::Inline,
        tuning: GroupTuning { flush, ..GroupTuning::default() },
        seed: 1,
        clock: START,
        addresses: BTreeMap::new(),
    };
    Ok(replica::open(params, |_, _| Ok((Plain::default(), Nothing::default())))?.writer)
}

fn write_entry(writer: &mut LogWriter) {
    writer.write(&append(writer, &writer.view().layout(), &[Entry::new(1, vec![7; 3_000])])).unwrap();
}

/// Syncs one entry, then crashes after the sync of a second entry fails.
fn fail_second_sync(disk: &SimFs, flush: Flush) {
    let mut writer = start(disk, flush).unwrap();
    assert_eq!(writer.meta().doubts, Doubts::NONE);
    write_entry(&mut writer);
    writer.sync().unwrap();
    write_entry(&mut writer);
    disk.fail_sync(1, "/log/");
    writer.sync().unwrap_err();
    disk.crash();
}

/// After a failed sync, a restart must count only entries that are on the disk. Otherwise a
/// follower would acknowledge a copy that does not exist and append after a hole.
#[test]
fn what_a_start_counts_after_a_failed_sync_is_on_the_disk() {
    for (direct_reads, counted) in [(true, 1), (false, 2)] {
        let disk = disk_of(1, SMALL);
        if !direct_reads {
            disk.lack_direct_reads();
            disk.pin_cache(true);
        }
        fail_second_sync(&disk, Flush::Sync);
        let mut writer = start(&disk, Flush::Sync).unwrap();
        assert_eq!((writer.durable().index, writer.meta().doubts), (counted, Doubts::FAILED_SYNC));
        write_entry(&mut writer);
        writer.sync().unwrap();
        disk.power_cut_with(&mut |_| Fate::Lost);
        assert_eq!(read_all(&start(&disk, Flush::Sync).unwrap()).len() as u64, counted + 1);
    }
}

#[test]
fn without_direct_reads_only_a_clean_stop_leaves_no_doubt() {
    let disk = disk_of(1, SMALL);
    disk.lack_direct_reads();
    let writer = start(&disk, Flush::Sync).unwrap();
    let meta = writer.meta().clone();
    writer.close(&meta).unwrap();
    assert_eq!(start(&disk, Flush::Sync).unwrap().meta().doubts, Doubts::NONE);
    assert_eq!(start(&disk, Flush::Sync).unwrap().meta().doubts, Doubts::FAILED_SYNC);
}

/// The start must fail if a failed write cannot be evicted from the page cache: readers would see a
/// different log than recovery did.
#[test]
fn a_cache_that_keeps_a_failed_write_refuses_the_start() {
    let disk = disk_of(1, SMALL);
    fail_second_sync(&disk, Flush::Sync);
    disk.pin_cache(true);
    assert!(matches!(start(&disk, Flush::Sync), Err(OpenError::Recovery(RecoveryError::StaleCache(_)))));
    disk.pin_cache(false);
    assert_eq!(start(&disk, Flush::Sync).unwrap().tail().index, 1);
}

/// After a failed sync, a replica must assume lost entries even if the pages were evicted: the
/// entry was acknowledged from the cache and is now gone without a trace.
#[test]
fn a_failed_sync_whose_pages_are_evicted_leaves_a_doubt() {
    let disk = disk_of(1, SMALL);
    fail_second_sync(&disk, Flush::Async);
    disk.evict_cache();
    let writer = start(&disk, Flush::Async).unwrap();
    assert_eq!((writer.tail().index, writer.meta().doubts), (1, Doubts::LOST_CACHE));
}

/// The flush mode of the run that ended decides, not the mode of the new run. A needless doubt
/// delays elections, and a missing one loses messages.
#[test]
fn every_unclean_end_of_an_async_run_leaves_a_doubt() {
    for (ended, is_clean, next, doubts) in [
        (Flush::Async, false, Flush::Async, Doubts::LOST_CACHE),
        (Flush::Async, false, Flush::Sync, Doubts::LOST_CACHE),
        (Flush::Async, true, Flush::Async, Doubts::NONE),
        (Flush::Sync, false, Flush::Async, Doubts::NONE),
    ] {
        let disk = disk_of(1, SMALL);
        let mut writer = start(&disk, ended).unwrap();
        write_entry(&mut writer);
        if is_clean {
            let meta = writer.meta().clone();
            writer.close(&meta).unwrap();
        } else {
            drop(writer);
        }
        assert_eq!(start(&disk, next).unwrap().meta().doubts, doubts, "{ended:?}, {is_clean}, {next:?}");
    }
}

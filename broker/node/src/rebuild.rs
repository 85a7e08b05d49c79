//! Brings the state of a downloaded replica to the end of its log, across the log's gaps.

use std::path::Path;
use std::sync::Arc;

use ledgermq_archive::history::UploadedPacks;
use ledgermq_catalogue::{Item, RetentionNote};
use ledgermq_dledger::fs::{Fs, OsFs};
use ledgermq_protocol::retention::{FOREVER_MS, topic_retention_ms};
use ledgermq_state::apply::{self, LostEnd, MachineConfig, RebuildError, Rebuilt, Reopen};
use ledgermq_state::command::{Command, ItemNote, NotedChange};
use ledgermq_state::store::{Kv, RocksBudget, RocksKv};
use ledgermq_state::tables::Tables;

/// Runs [`apply::rebuild`] on the finished import in `dir`, and closes RocksDB. It must run exactly
/// once, before [`ledgermq_dledger::salvage::refound`]. The seeds must compare [`Rebuilt::digest`].
pub(crate) fn rebuild(
    dir: &Path,
    packs: &UploadedPacks<'_>,
    lost_end: Option<LostEnd>,
    pause_index: u64,
    at_pause: impl FnOnce(&Tables),
) -> Result<Rebuilt, RebuildError> {
    let fs: Arc<dyn Fs> = Arc::new(OsFs);
    let open_store: Reopen = Box::new(|dir| {
        let kv: Arc<dyn Kv> = Arc::new(RocksKv::open(&dir.join("kv"), &RocksBudget::default())?);
        Ok((kv, MachineConfig::new(dir.join("cq"))))
    });
    apply::rebuild(&fs, dir, &open_store, packs, lost_end, pause_index, at_pause)
}

/// Returns the commands that note each guessed retention as an operator's change. The leader would
/// otherwise go back to the catalogue's retention, which may be from before the gap.
pub(crate) fn notes_on_guessed_retentions(rebuilt: &Rebuilt) -> Vec<Command> {
    let tables = &rebuilt.tables;
    let asked_ms = tables.last_store_ms().max(1);
    let note = Some(ItemNote { asked_index: tables.applied_index(), asked_ms, ..ItemNote::default() });
    let mut commands = Vec::new();
    for name in &rebuilt.guessed_topics {
        let key = Item::Topic(name.clone()).key();
        let retention_ms = tables.topic(name).and_then(|topic| topic_retention_ms(&topic.settings().attributes));
        if retention_ms == Some(FOREVER_MS) && tables.catalogue_row(&key).is_some() {
            let items = vec![key, RetentionNote::Own { topic: name }.key()];
            commands.push(Command::NotedChange(NotedChange { items, note, ..NotedChange::default() }));
        }
    }
    commands
}

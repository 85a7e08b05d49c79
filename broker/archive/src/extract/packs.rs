//! The packs that may stand in for missing pieces. They come from the group's own rows, because a
//! listing of the store would also show orphans, and the packs of an abandoned future.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, RangeInclusive};

use ledgermq_state::apply::{DeadPack, PackLimit, PackRows};
use ledgermq_state::command::{Pack, PackId};
use ledgermq_state::store::KvError;

use crate::history::bare::{pack_name, pack_sizes};
use crate::store::{Store, StoreError};

/// The living and the dead packs of one Raft group.
#[derive(Debug, Default)]
pub struct KnownPacks {
    pub(super) living: Vec<Pack>,
    pub(super) dead: Vec<DeadPack>,
    /// The packs that a restore has kept. Each is also living or dead.
    pub(super) kept: Vec<Pack>,
}

/// A pack. The row of a dead pack has only its first position, so its other bounds are open,
/// unless the pack is kept.
#[derive(Debug, Clone)]
pub(super) struct KnownPack {
    pub(super) name: String,
    /// The term and the number, which grow with each upload.
    pub(super) order: (u64, u64),
    pub(super) bytes: u64,
    pub(super) positions: RangeInclusive<u64>,
    pub(super) times_ms: RangeInclusive<u64>,
    /// The histories of a living pack.
    pub(super) histories: Vec<u64>,
    /// A restore has given up the messages beyond this limit.
    pub(super) limit: PackLimit,
    /// Whether the pack is dead and kept. The later packs of its histories may then be deleted.
    pub(super) is_kept: bool,
}

impl KnownPacks {
    /// Reads the rows. The call blocks on the disk.
    ///
    /// # Errors
    /// The disk fails.
    pub fn read(rows: &PackRows) -> Result<KnownPacks, KvError> {
        let mut packs = KnownPacks::default();
        // A pack that dies between the two scans appears in both.
        rows.each_pack(u64::MAX, |pack| {
            packs.living.push(pack);
            ControlFlow::Continue(())
        })?;
        rows.each_dead(|dead| {
            packs.dead.push(dead);
            ControlFlow::Continue(())
        })?;
        packs.kept = rows.kept()?;
        Ok(packs)
    }

    /// Returns the packs in the order of their uploads, except the dead ones that are deleted.
    pub(super) async fn with_sizes(self, store: &Store) -> Result<Vec<KnownPack>, StoreError> {
        let sizes = pack_sizes(store, &self.dead).await?;
        let kept = BTreeMap::from_iter(self.kept.iter().map(|pack| (pack_name(&pack.id), pack)));
        let dead = self.dead.iter().filter_map(|DeadPack { id, limit, .. }| {
            let name = pack_name(id);
            let bytes = *sizes.get(&name)?;
            let pack = match kept.get(&name) {
                Some(pack) => KnownPack { bytes, is_kept: true, ..KnownPack::bounded(pack) },
                None => KnownPack::new(id, bytes),
            };
            Some(KnownPack { limit: limit.unwrap_or(PackLimit::NONE), ..pack })
        });
        let living =
            self.living.iter().map(|pack| KnownPack { histories: pack.histories.clone(), ..KnownPack::bounded(pack) });
        Ok(BTreeMap::from_iter(dead.chain(living).map(|pack| (pack.order, pack))).into_values().collect())
    }
}

impl KnownPack {
    fn new(id: &PackId, bytes: u64) -> KnownPack {
        KnownPack {
            name: pack_name(id),
            order: (id.term, id.number),
            bytes,
            positions: id.first_pos..=u64::MAX,
            times_ms: 0..=u64::MAX,
            histories: Vec::new(),
            limit: PackLimit::NONE,
            is_kept: false,
        }
    }

    fn bounded(pack: &Pack) -> KnownPack {
        let (positions, times_ms) = (pack.id.first_pos..=pack.last_pos, pack.first_ms..=pack.last_ms);
        KnownPack { positions, times_ms, ..KnownPack::new(&pack.id, pack.bytes) }
    }
}

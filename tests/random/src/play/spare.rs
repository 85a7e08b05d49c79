//! The restores on the spare machine. The judge compares their copies with the original at the end.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Result;
use ledgermq_tests::cluster::PATIENCE;
use parking_lot::Mutex;

use super::store;
use crate::finding::{Effect, Rule};
use crate::item::{Harm, Object};
use crate::rehearsal::{self, Claims, Copy, Trial};
use crate::scene::{SPARE_MACHINE, Scene, persist};

/// A fault beside a rehearsal may make it fail. The one at the run's end must succeed.
pub(super) fn rehearse(scene: &Scene, trial: &Trial<'_>, copies: &Mutex<Vec<Copy>>) -> Effect {
    match rehearsal::rehearse(scene, trial) {
        Ok(copy) => {
            copies.lock().push(copy);
            Effect::Done
        }
        Err(error) => {
            scene.journal.note(format_args!("the rehearsal fails: {error:#}"));
            Effect::Failed
        }
    }
}

/// Restores a snapshot with one damaged object. The copy must reach as far as the intact backup.
pub(super) fn restore_damaged(
    scene: &Scene,
    object: Object,
    harm: Harm,
    pick: usize,
    copies: &Mutex<Vec<Copy>>,
) -> Result<Effect> {
    let Some((snapshot, claims)) = intact_snapshot(scene)? else { return Ok(Effect::Skipped) };
    let mut victims = store::objects(&snapshot, object);
    victims.retain(|path| object == Object::Piece || has_second_checkpoint(path));
    let Some(victim) = victims.get(pick % victims.len().max(1)) else { return Ok(Effect::Skipped) };
    let contents = store::spoil(scene, victim, harm)?;
    let Some(mut copy) = must_restore(scene, &snapshot, victim) else { return Ok(Effect::Failed) };
    copy.claims = claims;
    copy.damaged_pieces = Vec::from_iter((object == Object::Piece).then_some(contents));
    copies.lock().push(copy);
    Ok(Effect::Done)
}

/// Restores a snapshot in which one Raft group has lost all pieces after its second checkpoint.
/// The copy must hold what the restore itself claims.
pub(super) fn restore_shortened(scene: &Scene, pick: usize, copies: &Mutex<Vec<Copy>>) -> Result<Effect> {
    let Some((snapshot, _)) = intact_snapshot(scene)? else { return Ok(Effect::Skipped) };
    let groups = BTreeSet::from_iter(store::objects(&snapshot, Object::Piece).iter().filter_map(|it| group_of(it)));
    let mut ends = Vec::from_iter(groups.iter().map(|group| pieces_after_second_checkpoint(group)));
    ends.retain(|pieces| !pieces.is_empty());
    let Some(end) = ends.get(pick % ends.len().max(1)) else { return Ok(Effect::Skipped) };
    let contents = end.iter().map(|piece| store::spoil(scene, piece, Harm::Deleted)).collect::<Result<_>>()?;
    let Some(mut copy) = must_restore(scene, &snapshot, &end[0]) else { return Ok(Effect::Failed) };
    copy.damaged_pieces = contents;
    copies.lock().push(copy);
    Ok(Effect::Done)
}

/// Returns a snapshot of the store, and its claims. Returns `None` if a fault has damaged it.
fn intact_snapshot(scene: &Scene) -> Result<Option<(PathBuf, Claims)>> {
    let snapshot = store::snapshot(scene)?;
    let site = rehearsal::spare_site(scene, &snapshot)?;
    let intact = rehearsal::restore(scene, &site, SPARE_MACHINE, &["--dry-run", "--verify", "--json"])?;
    Ok(if intact.is_success() { Some((snapshot, rehearsal::claims(&intact)?)) } else { None })
}

/// No leader mends a snapshot of the store, and no fault reaches it. So this restore must succeed.
fn must_restore(scene: &Scene, snapshot: &Path, victim: &Path) -> Option<Copy> {
    let trial = Trial { store: Some(snapshot), ..Trial::default() };
    // A busy machine can make a copy miss its time limits.
    let copy = persist(PATIENCE / 2, || rehearsal::rehearse(scene, &trial));
    if let Err(error) = &copy {
        scene.find(Rule::Restore, format!("the damaged {} prevents a restore: {error:#}", victim.display()));
    }
    copy.ok()
}

/// The first checkpoint needs none of these pieces, so a restore remains possible.
fn pieces_after_second_checkpoint(group: &Path) -> Vec<PathBuf> {
    let written = |path: &PathBuf| path.metadata().and_then(|it| it.modified()).ok();
    let checkpoints = BTreeSet::from_iter(store::files(&group.join("checkpoints")).iter().filter_map(written));
    let Some(second) = checkpoints.into_iter().nth(1) else { return Vec::new() };
    // A mended piece is younger than its successors, so the search goes by the order of the log.
    let newest_first = store::files(&group.join("log")).into_iter().rev();
    newest_first.take_while(|piece| written(piece) > Some(second)).collect()
}

/// Returns the folder of the Raft group that an object belongs to.
fn group_of(object: &Path) -> Option<PathBuf> {
    Some(object.parent()?.parent()?.to_owned())
}

/// Whether the Raft group of this object can do without one of its checkpoints.
fn has_second_checkpoint(object: &Path) -> bool {
    group_of(object).is_some_and(|group| store::files(&group.join("checkpoints")).len() >= 2)
}

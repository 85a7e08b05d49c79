//! Backups of a real log into a store in memory, and restores from them.

mod scene;

use std::sync::atomic::Ordering;

use bytes::Bytes;
use ledgermq_bootstrap::config::StoreConfig;
use ledgermq_dledger::log::payload_crc;
use ledgermq_protocol::backup::BackupQuery;

use self::scene::{GROUP, Scene, state_files};
use super::tail::Tail;
use super::uploader::OBJECT_BYTES;
use super::{BackupError, Card, check, expiry, oldest_restorable_index, seal};
use crate::progress::Standing;
use crate::restore::{Reader, RestoreError};
use crate::store::Store;

async fn problems(scene: &Scene, verify: bool) -> String {
    check(&scene.store, GROUP, BackupQuery { verify, ..BackupQuery::default() }, None).await.report.problems.join("; ")
}

/// Expects a restore to stop with `words`. Returns the entry that the advised time reaches.
async fn stop_of(scene: &Scene, time_ms: Option<u64>, words: &str) -> u64 {
    let stop = scene.restore(time_ms).await;
    let Err(RestoreError::Unreachable { reason, reachable_ms: Some((_, until_ms)) }) = stop else { panic!("{stop:?}") };
    assert!(reason.contains(words), "{reason}");
    scene.restore(Some(until_ms)).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_has_the_state_and_the_log_of_all_leaders() {
    let mut scene = Scene::start().await;
    scene.state_bytes.store(OBJECT_BYTES + 5, Ordering::Relaxed);
    scene.append(12).await;
    scene.truncate().await;
    scene.back_up().await;
    let (middle, _) = scene.append(7).await;
    scene.change_leader();
    let (last, _) = scene.append(9).await;
    scene.round().await;
    // The former leader's uploads arrive late, and overlap.
    scene.uploader.put_pieces(1, middle - 3, middle + 1, drop).await.unwrap();
    assert_eq!(scene.restore(None).await.unwrap(), last);
    for (name, _, content) in state_files(OBJECT_BYTES + 5) {
        assert!(std::fs::read(scene.restored().join("gen-0").join(name)).unwrap() == content, "{name} differs");
    }
    assert_eq!(problems(&scene, true).await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_selects_exactly_the_entries_before_it() {
    let mut scene = Scene::start().await;
    let (_, too_early) = scene.append(1).await;
    scene.append(1).await;
    scene.back_up().await;
    let mut moments = Vec::new();
    for count in [0, 1, 0, 1, 8, 1, 0] {
        moments.push(scene.append(count).await);
    }
    scene.round().await;
    for (index, ms) in moments {
        assert_eq!(scene.restore(Some(ms)).await.unwrap(), index);
    }
    stop_of(&scene, Some(too_early), "no checkpoint from before that time").await;
}

/// The operator sends again only what was acknowledged after the claimed time.
#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_catch_up_claims_no_time_of_a_missing_entry() {
    let mut scene = Scene::start().await;
    let (_, backed_up_ms) = scene.append(1).await;
    let first = scene.back_up().await + 1;
    let (uploaded, _) = scene.append(3).await;
    let (_, missing_ms) = scene.append(3).await;
    scene.change_to_restarted_leader();
    scene.uploader.put_pieces(2, first, uploaded, drop).await.unwrap();

    let cut = Reader::open(&scene.store, GROUP).await.unwrap().cut(None).await.unwrap();
    let report = check(&scene.store, GROUP, BackupQuery::default(), None).await.report;
    assert_eq!(cut.index, uploaded);
    for claim_ms in [cut.reached_ms, report.until_ms.unwrap()] {
        assert!((backed_up_ms..missing_ms).contains(&claim_ms), "{claim_ms} against {missing_ms}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_group_uploads_neither_pieces_nor_checkpoints() {
    let mut scene = Scene::start().await;
    scene.uploader.schedule.checkpoint_interval_ms = 0;
    scene.back_up().await;
    let before = scene.inventory().await;
    scene.change_leader();
    scene.back_up().await;
    let after = scene.inventory().await;
    assert_eq!((before.pieces, before.checkpoints), (after.pieces, after.checkpoints));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_lost_piece_costs_only_its_entries_until_the_leader_replaces_it() {
    let mut scene = Scene::start().await;
    scene.append(2).await;
    let mut last = scene.back_up().await;
    for count in [2, 12, 1] {
        scene.append(count).await;
        last = scene.round().await;
    }
    for piece in scene.inventory().await.pieces {
        let (name, gap) = (piece.name(GROUP), format!("entries {} to {}", piece.first, piece.last));
        let expected = if piece.last == last { piece.first - 1 } else { last };
        scene.damage(&name).await;
        assert!(problems(&scene, true).await.contains(&name));
        let (tail, shortfalls) = scene.restore_as_it_is(None).await.unwrap();
        assert!(tail.index == expected && shortfalls.contains(&name) && shortfalls.contains(&gap), "{shortfalls}");
        scene.uploader.audit(&scene.progress).await.unwrap();
        assert_eq!(scene.back_up().await, scene.restore(None).await.unwrap());
        assert_eq!((problems(&scene, true).await.as_str(), scene.progress.audit().damaged.len()), ("", 0));

        scene.store.delete(&name).await.unwrap();
        assert!(problems(&scene, false).await.contains(&gap));
        let (tail, shortfalls) = scene.restore_as_it_is(None).await.unwrap();
        assert!(tail.index == expected && shortfalls.contains(&gap), "{shortfalls}");
        assert_eq!(scene.back_up().await, scene.restore(None).await.unwrap());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_checkpoint_has_a_twin_and_gets_another() {
    let mut scene = Scene::start().await;
    let last = scene.back_up().await;
    for _ in 0..2 {
        let checkpoint = *scene.inventory().await.usable().next().unwrap();
        scene.damage(&checkpoint.part_name(GROUP, 0)).await;
        assert_eq!(scene.restore(None).await.unwrap(), last);
        scene.uploader.audit(&scene.progress).await.unwrap();
        scene.back_up().await;
        assert_eq!((problems(&scene, true).await.as_str(), scene.inventory().await.usable().count()), ("", 2));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_leader_knows_when_the_backup_was_verified() {
    let mut scene = Scene::start().await;
    scene.back_up().await;
    scene.uploader.audit(&scene.progress).await.unwrap();
    let verified_ms = scene.progress.audit().verified_ms;
    scene.append(1).await;
    scene.round().await;
    scene.progress = Default::default();
    scene.change_leader();
    scene.round().await;
    assert!(verified_ms.is_some() && !scene.uploader.audit_rest(&scene.progress).is_zero());
    assert_eq!(check(&scene.store, GROUP, BackupQuery::default(), None).await.verified_ms, verified_ms);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_may_not_delete_writes_few_heads_and_loses_nothing() {
    let mut scene = Scene::start().await;
    scene.progress.set_standing(Some(Standing::Guest), 0);
    scene.back_up().await;
    let first_head = scene.inventory().await.heads[0];
    for _ in 0..20 {
        scene.append(1).await;
        assert_eq!(scene.round().await, scene.restore(None).await.unwrap());
    }
    let heads = scene.inventory().await.heads;
    assert!(heads[0] == first_head && heads.len() < 10, "{heads:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_state_waits_until_the_log_has_outgrown_it() {
    let mut scene = Scene::start().await;
    scene.uploader.schedule.checkpoint_interval_ms = 0;
    scene.state_bytes.store(2 << 20, Ordering::Relaxed);
    scene.back_up().await;
    scene.append(12).await;
    scene.back_up().await;
    assert_eq!(scene.inventory().await.checkpoints.len(), 2);
    scene.uploader.schedule.keep_ms = 0;
    scene.back_up().await;
    assert!(scene.inventory().await.checkpoints.len() > 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_checkpoint_stands_in_for_a_damaged_one() {
    let mut scene = Scene::start().await;
    scene.back_up().await;
    let (last, _) = scene.append(3).await;
    scene.round().await;
    let newest = scene.uploader.put_checkpoint(1).await.unwrap();
    scene.damage(&newest.part_name(GROUP, 0)).await;
    assert_eq!(scene.restore(None).await.unwrap(), last);
}

#[tokio::test(flavor = "multi_thread")]
async fn nonsense_with_a_right_checksum_counts_as_damage() {
    let mut scene = Scene::start().await;
    scene.append(3).await;
    scene.back_up().await;
    let spare = *scene.inventory().await.checkpoints.first().unwrap();
    for name in scene.inventory().await.names().iter().filter(|name| name.starts_with("groups")) {
        let intact = seal::get(&scene.store, name).await.unwrap();
        for wrong in [intact.slice(..0), intact.slice(1..), intact.slice(..intact.len() / 2), vec![0xff; 99].into()] {
            seal::put(&scene.store, name, wrong).await.unwrap();
            // A manifest of an unknown version stops the restore.
            let shortfalls = scene.restore_as_it_is(None).await.map_or_else(|error| error.to_string(), |it| it.1);
            let is_spare = name.contains(&spare.name(GROUP).rsplit('/').next().unwrap().to_owned());
            assert!(is_spare || shortfalls.contains("the object groups/"), "{name}: {shortfalls}");
        }
        seal::put(&scene.store, name, intact).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_retention_has_overtaken_starts_anew() {
    let mut scene = Scene::start().await;
    let first = scene.back_up().await;
    let (_, in_gap) = scene.append(3).await;
    scene.append(12).await;
    scene.truncate().await;
    scene.round().await;
    assert_eq!(scene.restore_as_it_is(None).await.unwrap().0.index, first);
    assert!(problems(&scene, false).await.contains("lacks the entries"));
    assert_eq!(scene.back_up().await, scene.restore(None).await.unwrap());
    assert_eq!(scene.restore(Some(in_gap)).await.unwrap(), first);
}

#[tokio::test(flavor = "multi_thread")]
async fn expiry_keeps_every_time_within_the_limit() {
    let mut scene = Scene::start().await;
    scene.uploader.schedule.checkpoint_interval_ms = 0;
    let mut moments = Vec::new();
    for _ in 0..3 {
        moments.push((scene.back_up().await, scene.append(11).await));
        scene.round().await;
        scene.truncate().await;
    }
    // This checkpoint lacks its last entries, so it must not replace an older one.
    scene.uploader.put_checkpoint(1).await.unwrap();
    // The newest checkpoint keeps the one before it as a spare.
    for (at, keep_from_ms) in [(0, 0), (1, moments[1].1.1), (1, u64::MAX)] {
        let (mut inventory, local_first) = (scene.inventory().await, scene.uploader.local_first());
        expiry::expire(&scene.store, &mut inventory, keep_from_ms, (1, local_first)).await.unwrap();
        assert_eq!(scene.inventory().await.pieces.first().unwrap().first > 1, at > 0);
        assert_eq!(oldest_restorable_index(&scene.store, GROUP).await.unwrap(), Some(moments[at].0));
        for (_, (index, ms)) in &moments[at..] {
            assert_eq!(scene.restore(Some(*ms)).await.unwrap(), *index);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_leader_leaves_the_unfinished_checkpoint_of_its_successor() {
    let scene = Scene::start().await;
    let unfinished = scene.uploader.put_checkpoint(2).await.unwrap();
    scene.store.delete(&unfinished.name(GROUP)).await.unwrap();
    let inventory = scene.inventory().await;
    let by_term = [1, 3].map(|term| expiry::unused(&inventory, term, 1).concat());
    assert_eq!(by_term, [vec![], vec![unfinished.part_name(GROUP, 0)]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_backup_goes_only_when_the_restore_and_its_last_head_have_expired() {
    let mut scene = Scene::start().await;
    scene.back_up().await;
    let pack = format!("{}/packs/1-1", crate::store::group_folder(GROUP));
    scene.store.put(&pack, Vec::new()).await.unwrap();
    let head_ms = scene.inventory().await.heads[0].ms;
    for (recovered_ms, keep_from_ms, is_gone) in
        [(0, head_ms - 1, false), (head_ms + 1, head_ms, false), (0, head_ms, true)]
    {
        let card = Card { replaces: vec![GROUP.0], recovered_ms, ..Card::default() };
        expiry::delete_ended(&scene.store, &card, keep_from_ms).await.unwrap();
        assert_eq!(scene.inventory().await.names().is_empty(), is_gone);
    }
    assert!(scene.store.get(&pack).await.is_ok());
}

/// A group that starts from old copies of its folders would mix two logs under one id.
#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_has_gone_back_in_time_uploads_nothing() {
    let mut scene = Scene::start().await;
    scene.append(3).await;
    scene.back_up().await;
    let other = Scene::on(scene.store.clone()).await;
    for count in [2, 2, 12] {
        other.append(count).await;
        other.truncate().await;
        assert!(matches!(Tail::new(2).round(&other.uploader, &other.progress).await, Err(BackupError::Diverged(_))));
    }
}

/// A put to a bucket ends at its time limit, but a put to a folder can hang for hours.
#[tokio::test(flavor = "multi_thread")]
async fn only_a_piece_for_a_bucket_keeps_its_deleted_segment() {
    let folder = tempfile::tempdir().unwrap();
    let in_folder = Store::open(&StoreConfig::new(folder.path().to_str().unwrap())).unwrap();
    for (scene, is_kept) in [(Scene::start().await, true), (Scene::on(in_folder).await, false)] {
        let (last, _) = scene.append(12).await;
        let piece = scene.uploader.read_piece(1, last).await.unwrap();
        let frames = piece.bytes.to_vec();
        scene.truncate().await;
        // These entries would overwrite a recycled segment.
        scene.append(30).await;
        assert!(piece.bytes == frames);
        assert_eq!(scene.maps_deleted_segment(), is_kept);
    }
}

/// A round trip would hide a mistake that the writer and the reader share.
#[tokio::test(flavor = "multi_thread")]
async fn a_seal_is_the_checksum_of_the_name_and_the_content() {
    let scene = Scene::start().await;
    let (last, _) = scene.append(3).await;
    let (frames, rest) = (scene.uploader.read_piece(1, last).await.unwrap(), Bytes::from("ticks"));
    let sealed = [&frames.bytes[..], &rest, b"LMB\x01"].concat();
    seal::put(&scene.store, "whole", [&frames.bytes[..], &rest].concat().into()).await.unwrap();
    seal::put_frames(&scene.store, "frames", frames, rest).await.unwrap();
    for name in ["whole", "frames"] {
        let crc = payload_crc(&[name.as_bytes(), &sealed].concat());
        assert!(scene.store.get(name).await.unwrap() == [&sealed[..], &crc.to_le_bytes()].concat(), "{name}");
    }
}

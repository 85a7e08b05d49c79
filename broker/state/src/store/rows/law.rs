//! The property that must hold for any bytes that a damaged store returns as a key or value.
//! Checked by the tests of [`super`] and by the fuzzer (`fuzz/fuzz_targets/store_row.rs`).

use prost::Message;

use crate::store::rows::{
    AppliedRow, IndexSyncedRow, KeepRow, MembershipRow, RunRow, TopicRow, decode, dedup_key, dedup_value,
    half_check_key, half_value, lock_key, lock_value, mode_key, mode_value, offset_key, parse_dedup,
    parse_half_check_key, parse_half_value, parse_level, parse_lock, parse_mode, parse_offset_key, parse_pop,
    parse_queue_ends, parse_queue_key, parse_timer_key, parse_timer_place, parse_timer_value, parse_u64,
    parse_unused_key, pop_key, pop_value, queue_ends, queue_key, timer_key, timer_place_value, timer_value, unused_key,
};
use crate::tables::CommittedOffset;

/// Decodes `bytes` as every kind of key and value. Anything that decodes must encode to the same
/// bytes or, for protobuf rows, decode again to the same row.
///
/// # Panics
/// If a decoded key or value does not survive being encoded again.
pub(crate) fn check(bytes: &[u8]) {
    if let Some((topic, queue)) = parse_queue_key(bytes) {
        assert_eq!(queue_key(&topic, queue), bytes);
    }
    if let Some((group, topic, queue)) = parse_offset_key(bytes) {
        assert_eq!(offset_key(group, &topic, queue), bytes);
    }
    if let Some((min, next)) = parse_queue_ends(bytes) {
        assert_eq!(queue_ends(min, next), bytes);
    }
    if let Some(number) = parse_u64(bytes) {
        assert_eq!(number.to_be_bytes(), bytes);
        assert_eq!(CommittedOffset::from_bits(number).bits(), number);
    }
    if let Some(level) = parse_level(bytes) {
        assert_eq!(level.to_be_bytes(), bytes);
    }
    if let Some(group) = parse_unused_key(bytes) {
        assert_eq!(unused_key(group), bytes);
    }
    if let Some(timer) = parse_timer_key(bytes) {
        assert_eq!(timer_key(timer), bytes);
    }
    if let Some(place) = parse_timer_value(bytes) {
        assert_eq!(timer_value(place), bytes);
    }
    if let Some((place, half)) = parse_half_value(bytes) {
        assert_eq!(half_value(place, &half), bytes);
    }
    if let Some((group, due_ms, first_pos)) = parse_half_check_key(bytes) {
        assert_eq!(half_check_key(group, due_ms, first_pos), bytes);
    }
    if let Some((key, value)) = bytes.split_at_checked(8)
        && let Some((place, timer)) = parse_timer_place(key, value)
    {
        assert_eq!(place.pos.to_be_bytes(), key);
        assert_eq!(timer_place_value(timer, place.size), value);
    }
    if let Some((key, value)) = bytes.split_at_checked(16)
        && let Some((since, id, copy)) = parse_dedup(key, value)
    {
        assert_eq!(dedup_key(since, copy.physical_offset), key);
        assert_eq!(dedup_value(id, &copy), value);
    }
    // Split the test input into a key and a value. Its first byte says where the key ends.
    if let Some((key_len, rest)) = bytes.split_first()
        && let Some((key, value)) = rest.split_at_checked(usize::from(*key_len))
        && let Some((parsed, lock)) = parse_lock(key, value)
    {
        assert_eq!(lock_key(&parsed), key);
        assert_eq!(lock_value(&lock), value);
    }
    if let Some((key_len, rest)) = bytes.split_first()
        && let Some((key, value)) = rest.split_at_checked(usize::from(*key_len))
    {
        if let Some((of, offset, handed)) = parse_pop(key, value) {
            assert_eq!(pop_key(&of, offset), key);
            assert_eq!(pop_value(&handed), value);
        }
        if let Some((of, mode)) = parse_mode(key, value) {
            assert_eq!(mode_key(&of), key);
            assert_eq!(mode_value(mode), value);
        }
    }
    row::<AppliedRow>(bytes);
    row::<MembershipRow>(bytes);
    row::<TopicRow>(bytes);
    row::<IndexSyncedRow>(bytes);
    row::<RunRow>(bytes);
    row::<KeepRow>(bytes);
}

fn row<M: Message + Default + PartialEq + std::fmt::Debug>(bytes: &[u8]) {
    if let Some(row) = decode::<M>(bytes.to_vec()) {
        assert_eq!(decode::<M>(row.encode_to_vec()).as_ref(), Some(&row));
    }
}

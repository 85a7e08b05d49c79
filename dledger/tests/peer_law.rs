//! Invariants for arbitrary bytes received as a peer message or read from a meta file. Used by the
//! fuzzer (`fuzz/`) and by `peer_corpus.rs`.

use bytes::Bytes;
use ledgermq_dledger::codec;
use ledgermq_dledger::log::Meta;

/// Checks that decoding does not panic, and that a decoded message or meta slot survives an encode
/// and decode round trip.
pub(crate) fn check(bytes: &[u8]) {
    if let Ok(message) = codec::decode(Bytes::copy_from_slice(bytes)) {
        let mut pieces = Vec::new();
        codec::encode(&message, &mut pieces);
        let written = pieces.concat();
        let (length, body) = written.split_at(4);
        assert_eq!(u32::from_le_bytes(length.try_into().expect("four bytes")) as usize, body.len());
        assert_eq!(written.len(), message.encoded_len());
        let again = codec::decode(Bytes::copy_from_slice(body)).expect("what we write we can read");
        assert_eq!(again, message);
    }
    if let Some((seq, meta)) = Meta::decode(bytes) {
        let written = meta.encode(seq);
        assert_eq!(Meta::decode(&written), Some((seq, meta)));
    }
}

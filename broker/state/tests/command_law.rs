//! The property that must hold for any bytes in a command entry. Checked by the fuzzer (`fuzz/`)
//! and by `command_corpus.rs`.

use bytes::Bytes;
use ledgermq_dledger::ApplyError;
use ledgermq_state::command::{COMMAND_LEN_MAX, Command};

/// The Raft index under which the test input is decoded. Decoding errors must name it.
const INDEX: u64 = 9;

/// Decodes `bytes` as a command. It must either fail with an error that names the entry, or pass
/// validation and survive a round trip.
///
/// # Panics
/// Panics if the error does not name the log entry, or a decoded command is invalid or changes in a
/// round trip.
pub(crate) fn check(bytes: &[u8]) {
    let command = match Command::decode(INDEX, Bytes::copy_from_slice(bytes)) {
        Ok(command) => command,
        Err(ApplyError::UnknownCommand { index, .. } | ApplyError::Malformed { index, .. }) => {
            assert_eq!(index, INDEX, "an error that names another entry");
            return;
        }
        Err(other) => panic!("decoding touches no store: {other}"),
    };
    assert_eq!(command.check(), Ok(()), "a command that was read passes its own check");
    let encoded = command.encode();
    assert_eq!(encoded.len(), command.encoded_len());
    // Re-encoding drops unknown fields and is canonical, so the result stays within the size limit.
    assert!(encoded.len() <= COMMAND_LEN_MAX, "{} bytes of a command that was read", encoded.len());
    let again = Command::decode(INDEX, encoded.clone()).expect("what was written is read");
    assert_eq!(again, command);
    assert_eq!(again.encode(), encoded);
}

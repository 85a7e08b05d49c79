//! Decodes text files that Windows programs have saved as UTF-16.

use std::io;

/// Returns the text of a file in UTF-8 or UTF-16. Valid UTF-8 stays as it is, even its byte order
/// mark.
///
/// # Errors
/// Fails for any other encoding.
pub fn decode(bytes: Vec<u8>) -> io::Result<String> {
    let neither = || io::Error::new(io::ErrorKind::InvalidData, "the file is not UTF-8: save it so");
    String::from_utf8(bytes).or_else(|error| from_utf16(error.as_bytes()).ok_or_else(neither))
}

/// Returns the text of a UTF-16 file without its byte order mark, or `None` for any other file.
///
/// A file without the mark is recognised by its first character, which must then be ASCII.
pub fn from_utf16(bytes: &[u8]) -> Option<String> {
    let (unit, rest): (fn([u8; 2]) -> u16, _) = match bytes {
        [0xff, 0xfe, rest @ ..] => (u16::from_le_bytes, rest),
        [0xfe, 0xff, rest @ ..] => (u16::from_be_bytes, rest),
        [1..=0x7f, 0, ..] => (u16::from_le_bytes, bytes),
        [0, 1..=0x7f, ..] => (u16::from_be_bytes, bytes),
        _ => return None,
    };
    let (pairs, []) = rest.as_chunks::<2>() else { return None };
    char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<_, _>>().ok()
}

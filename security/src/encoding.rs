//! The one reader of text files that people save: configs, credentials, secrets, certificates and
//! ACL files. Editors and shells on Windows add a byte order mark, or write UTF-16 or a code page.
//!
//! [`Text`] reads a whole file. [`Lines`] reads a stream that may also be binary.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

mod lines;

pub use lines::Lines;

const MARK: char = '\u{feff}';

/// The contents of a text file in UTF-8 or UTF-16.
///
/// A byte that is neither becomes U+FFFD, so that a comment in a code page does no harm. Check each
/// value with [`Text::has_garbled`] before using it.
#[derive(Clone, PartialEq, Eq)]
pub struct Text {
    bytes: Vec<u8>,
}

impl Text {
    /// Reads a file of at most `bytes_max` bytes.
    ///
    /// # Errors
    /// Fails if the file is unreadable or larger.
    pub fn read(path: &Path, bytes_max: u64) -> io::Result<Text> {
        let mut bytes = Vec::new();
        File::open(path)?.take(bytes_max + 1).read_to_end(&mut bytes)?;
        if bytes.len() as u64 > bytes_max {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("it has more than {bytes_max} bytes")));
        }
        Ok(Text { bytes })
    }

    /// Wraps the bytes of a file.
    pub fn new(bytes: impl Into<Vec<u8>>) -> Text {
        Text { bytes: bytes.into() }
    }

    /// Returns the text for a parser: without a byte order mark, and with lines that end in LF or
    /// CRLF.
    pub fn decoded(&self) -> String {
        let text = self.as_utf16().unwrap_or_else(|| String::from_utf8_lossy(&self.bytes).into_owned());
        // DOS programs end a file with Ctrl-Z.
        let text = text.trim_start_matches(MARK).trim_end_matches('\u{1a}');
        if text.contains('\n') { text.to_owned() } else { text.replace('\r', "\n") }
    }

    /// Returns the text for a secret. Valid UTF-8 stays as it is, even its byte order mark, because
    /// running clusters have derived their keys from these bytes.
    pub(crate) fn verbatim(&self) -> String {
        let utf8 = || String::from_utf8_lossy(&self.bytes).into_owned();
        if self.is_utf8() { utf8() } else { self.as_utf16().unwrap_or_else(utf8) }
    }

    /// Whether the decoding has replaced bytes in `value`, which is a part of this text.
    pub fn has_garbled(&self, value: &str) -> bool {
        value.contains(char::REPLACEMENT_CHARACTER) && !self.is_utf8() && self.as_utf16().is_none()
    }

    fn is_utf8(&self) -> bool {
        std::str::from_utf8(&self.bytes).is_ok()
    }

    /// Returns the text if the file is UTF-16. A file without a byte order mark is recognised by
    /// its first character, which must then be ASCII.
    fn as_utf16(&self) -> Option<String> {
        match (Utf16::of_mark(&self.bytes), &self.bytes[..]) {
            (Some(order), bytes) => order.decode(&bytes[2..]),
            (None, [1..=0x7f, 0, ..]) => Utf16::LittleEndian.decode(&self.bytes),
            (None, [0, 1..=0x7f, ..]) => Utf16::BigEndian.decode(&self.bytes),
            (None, _) => None,
        }
    }
}

/// The byte order of UTF-16.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Utf16 {
    LittleEndian,
    BigEndian,
}

impl Utf16 {
    /// Returns the byte order that the first two bytes announce.
    fn of_mark(bytes: &[u8]) -> Option<Utf16> {
        match bytes {
            [0xff, 0xfe, ..] => Some(Utf16::LittleEndian),
            [0xfe, 0xff, ..] => Some(Utf16::BigEndian),
            _ => None,
        }
    }

    fn unit(self, pair: [u8; 2]) -> u16 {
        match self {
            Utf16::LittleEndian => u16::from_le_bytes(pair),
            Utf16::BigEndian => u16::from_be_bytes(pair),
        }
    }

    fn decode(self, bytes: &[u8]) -> Option<String> {
        let (pairs, []) = bytes.as_chunks::<2>() else { return None };
        char::decode_utf16(pairs.iter().map(|pair| self.unit(*pair))).collect::<Result<_, _>>().ok()
    }
}

/// Returns `text` in each Unicode form that editors and shells on Windows save with a mark.
#[cfg(test)]
pub(crate) fn saved_on_windows(text: &str) -> [Vec<u8>; 3] {
    let text = format!("{MARK}{}", text.replace('\n', "\r\n"));
    let utf16 = |pair: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(pair).collect();
    [text.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every parser must get the same text, whichever program has saved the file.
    #[test]
    fn all_ways_to_save_a_text_decode_alike() {
        for bytes in saved_on_windows("a = 'ä上'\n") {
            assert_eq!(Text::new(bytes).decoded(), "a = 'ä上'\r\n");
        }
        for bytes in [&b"a\0\n\0b\0"[..], b"\0a\0\n\0b", b"a\rb", b"a\nb\x1a"] {
            assert_eq!(Text::new(bytes).decoded(), "a\nb");
        }
    }

    /// A value in a code page must not pass for the text that its author meant. U+FFFD in a valid
    /// file is an ordinary character, which a secret in use may contain.
    #[test]
    fn only_replaced_bytes_count_as_garbled() {
        let latin1 = Text::new(&b"p\xe4ss"[..]);
        assert!(latin1.has_garbled(&latin1.decoded()) && !latin1.has_garbled("ss"));
        assert!(!Text::new("p\u{fffd}ss").has_garbled("p\u{fffd}ss"));
    }
}

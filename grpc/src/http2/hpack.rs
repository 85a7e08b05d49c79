//! Decodes header blocks (HPACK, RFC 7541).

use std::collections::VecDeque;

use super::frame::{Error, ErrorCode, require};
use super::head::{FIELD_OVERHEAD_BYTES, HEADERS_BYTES_MAX, Head};
use super::huffman;

/// The size of the dynamic table at the start of a connection. A client may use this size until it
/// has read the server's settings, which turn the table off.
const TABLE_BYTES_MAX: usize = 4_096;

/// Size of a decoded header list at which decoding stops. One byte of input can repeat a field of
/// 4 KiB.
const DECODED_BYTES_MAX: usize = 4 * HEADERS_BYTES_MAX;

/// The static table, from appendix A of RFC 7541. Its first index is 1.
#[rustfmt::skip]
const STATIC_TABLE: [(&str, &str); 61] = [
    (":authority", ""), (":method", "GET"), (":method", "POST"), (":path", "/"), (":path", "/index.html"),
    (":scheme", "http"), (":scheme", "https"), (":status", "200"), (":status", "204"), (":status", "206"),
    (":status", "304"), (":status", "400"), (":status", "404"), (":status", "500"), ("accept-charset", ""),
    ("accept-encoding", "gzip, deflate"), ("accept-language", ""), ("accept-ranges", ""), ("accept", ""),
    ("access-control-allow-origin", ""), ("age", ""), ("allow", ""), ("authorization", ""), ("cache-control", ""),
    ("content-disposition", ""), ("content-encoding", ""), ("content-language", ""), ("content-length", ""),
    ("content-location", ""), ("content-range", ""), ("content-type", ""), ("cookie", ""), ("date", ""), ("etag", ""),
    ("expect", ""), ("expires", ""), ("from", ""), ("host", ""), ("if-match", ""), ("if-modified-since", ""),
    ("if-none-match", ""), ("if-range", ""), ("if-unmodified-since", ""), ("last-modified", ""), ("link", ""),
    ("location", ""), ("max-forwards", ""), ("proxy-authenticate", ""), ("proxy-authorization", ""), ("range", ""),
    ("referer", ""), ("refresh", ""), ("retry-after", ""), ("server", ""), ("set-cookie", ""),
    ("strict-transport-security", ""), ("transfer-encoding", ""), ("user-agent", ""), ("vary", ""), ("via", ""),
    ("www-authenticate", ""),
];

/// The decoder of one connection, which holds the dynamic table.
pub(super) struct Decoder {
    /// The entries, the newest first: the name followed by the value, and the name's length.
    table: VecDeque<(Box<[u8]>, usize)>,
    table_bytes: usize,
    table_bytes_max: usize,
}

impl Decoder {
    pub(super) fn new() -> Self {
        Self { table: VecDeque::new(), table_bytes: 0, table_bytes_max: TABLE_BYTES_MAX }
    }

    /// Replaces the fields of `head` by those of a complete header block.
    pub(super) fn decode(&mut self, mut block: &[u8], head: &mut Head) -> Result<(), Error> {
        head.clear();
        while !block.is_empty() {
            require(self.step(&mut block, head).is_some(), ErrorCode::Compression, "a header block is malformed")?;
            let is_bounded = head.list_bytes() <= DECODED_BYTES_MAX;
            require(is_bounded, ErrorCode::EnhanceYourCalm, "the headers of a call are far too large")?;
        }
        Ok(())
    }

    /// Decodes one field, or one change of the table's size. Returns `None` for malformed input.
    fn step(&mut self, block: &mut &[u8], head: &mut Head) -> Option<()> {
        let (index_bits, is_remembered) = match block.first()? {
            0x80.. => {
                let (name, value) = self.entry(integer(block, 7)?)?;
                head.push(name, value);
                return Some(());
            }
            0x40.. => (6, true),
            0x20.. => {
                let bytes = integer(block, 5).filter(|bytes| *bytes <= TABLE_BYTES_MAX && head.list_bytes() == 0)?;
                self.table_bytes_max = bytes;
                self.evict();
                self.table.shrink_to_fit();
                return Some(());
            }
            _ => (4, false),
        };
        let start = head.text.len();
        match integer(block, index_bits)? {
            0 => string(block, &mut head.text)?,
            index => head.text.extend_from_slice(self.entry(index)?.0),
        }
        let name_end = head.text.len();
        string(block, &mut head.text)?;
        head.end_field(start, name_end);
        if is_remembered {
            self.remember(&head.text[start..], name_end - start);
        }
        Some(())
    }

    /// Returns the name and the value at an index of the static or the dynamic table.
    fn entry(&self, index: usize) -> Option<(&[u8], &[u8])> {
        let index = index.checked_sub(1)?;
        match STATIC_TABLE.get(index) {
            Some((name, value)) => Some((name.as_bytes(), value.as_bytes())),
            None => self.table.get(index - STATIC_TABLE.len()).map(|(text, name_len)| text.split_at(*name_len)),
        }
    }

    fn remember(&mut self, text: &[u8], name_len: usize) {
        let bytes = text.len() + FIELD_OVERHEAD_BYTES;
        if bytes > self.table_bytes_max {
            (self.table, self.table_bytes) = (VecDeque::new(), 0);
            return;
        }
        self.table.push_front((text.into(), name_len));
        self.table_bytes += bytes;
        self.evict();
    }

    fn evict(&mut self) {
        while self.table_bytes > self.table_bytes_max {
            let (text, _) = self.table.pop_back().expect("the table's size is the sum of its entries");
            self.table_bytes -= text.len() + FIELD_OVERHEAD_BYTES;
        }
    }
}

/// Reads an integer that begins in the lowest `prefix_bits` of the first byte. No valid index or
/// length needs more than four further bytes.
fn integer(block: &mut &[u8], prefix_bits: u32) -> Option<usize> {
    let prefix_max = (1 << prefix_bits) - 1;
    let mut value = usize::from(*block.split_off_first()?) & prefix_max;
    if value < prefix_max {
        return Some(value);
    }
    for shift in [0, 7, 14, 21] {
        let byte = *block.split_off_first()?;
        value += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Reads a string, and appends it to `out`.
fn string(block: &mut &[u8], out: &mut Vec<u8>) -> Option<()> {
    let is_coded = *block.first()? >= 0x80;
    let len = integer(block, 7)?;
    let bytes = block.split_off(..len)?;
    if is_coded {
        return huffman::decode(bytes, out);
    }
    out.extend_from_slice(bytes);
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(decoder: &mut Decoder, block: &[u8]) -> Result<Vec<String>, ErrorCode> {
        let mut head = Head::default();
        decoder.decode(block, &mut head).map_err(|error| error.code)?;
        Ok(head.fields().map(|(name, value)| format!("{}={}", name.escape_ascii(), value.escape_ascii())).collect())
    }

    #[test]
    fn the_dynamic_table_evicts_its_oldest_entries() {
        let decoder = &mut Decoder::new();
        // A table of 70 bytes holds two of these fields. The third field reuses the name of the
        // entry that it evicts.
        assert_eq!(decoded(decoder, b"\x3f\x27\x40\x01a\x011\x40\x01b\x012\xbf").unwrap(), ["a=1", "b=2", "a=1"]);
        assert_eq!(decoded(decoder, b"\x7f\x00\x013\xbe\xbf").unwrap(), ["a=3", "a=3", "b=2"]);
        assert_eq!(decoded(decoder, b"\xc0"), Err(ErrorCode::Compression));
        let too_large = [b"\x41\x28", &[b'x'; 40][..]].concat();
        assert_eq!(decoded(decoder, &too_large).unwrap().len(), 1);
        assert_eq!((decoder.table.capacity(), decoder.table_bytes), (0, 0));
    }

    #[test]
    fn turning_the_table_off_frees_its_memory() {
        let decoder = &mut Decoder::new();
        decoded(decoder, &b"\x40\x01a\x011".repeat(200)).unwrap();
        assert_eq!(decoder.table.len(), TABLE_BYTES_MAX / 34);
        assert_eq!(decoded(decoder, b"\x20\x83\x40\x01a\x011").unwrap(), [":method=POST", "a=1"]);
        assert_eq!(decoder.table.capacity(), 0);
    }

    #[test]
    fn malformed_blocks_are_refused() {
        let blocks: [&[u8]; 7] =
            [b"\x80", b"\xbe", b"\x83\x20", b"\x3f\xe2\x1f", b"\x00\x05ab", b"\x01", b"\xff\x80\x80\x80\x80\x00"];
        for block in blocks {
            assert_eq!(decoded(&mut Decoder::new(), block), Err(ErrorCode::Compression), "{block:x?}");
        }
    }
}

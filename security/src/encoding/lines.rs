//! Splits a stream into lines. The stream may be a saved text file, or binary data.
//!
//! A stream is decoded only if it starts with a byte order mark, and its first line is text in the
//! announced encoding. All other streams keep their bytes.

use std::io::{self, BufRead, Chain, Cursor, Read};

use super::{MARK, Utf16};

const UTF8_MARK: &[u8] = b"\xef\xbb\xbf";

/// Number of bytes of a long first line that decide whether a stream is text.
const SAMPLE_BYTES_MAX: usize = 4_096;

/// The lines of a stream, without their ends (LF or CRLF).
pub struct Lines<R> {
    /// The bytes that were read to find the encoding, and then the rest of the stream.
    input: Chain<Cursor<Vec<u8>>, R>,
    encoding: Encoding,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Encoding {
    /// Text without a byte order mark, or binary data.
    Bytes,
    MarkedUtf8,
    MarkedUtf16(Utf16),
}

impl<R: BufRead> Lines<R> {
    /// Reads the first line to find the encoding. Lines of text are returned as UTF-8.
    ///
    /// # Errors
    /// Fails if the stream cannot be read.
    pub fn decoding(mut input: R) -> io::Result<Self> {
        let mut sample = Vec::new();
        input.by_ref().take(SAMPLE_BYTES_MAX as u64).read_until(b'\n', &mut sample)?;
        let announced = match Utf16::of_mark(&sample) {
            Some(order) => {
                complete_utf16_line(&mut input, order, SAMPLE_BYTES_MAX, &mut sample)?;
                Encoding::MarkedUtf16(order)
            }
            None if sample.starts_with(UTF8_MARK) => Encoding::MarkedUtf8,
            None => Encoding::Bytes,
        };
        let is_mistaken = announced != Encoding::Bytes && !is_text(&sample, announced);
        if is_mistaken {
            tracing::warn!("the input starts with a byte order mark but is no text, so all its bytes are kept");
        }
        let encoding = if is_mistaken { Encoding::Bytes } else { announced };
        Ok(Self { input: Cursor::new(sample).chain(input), encoding })
    }

    /// Keeps the bytes of all lines, even after a byte order mark.
    pub fn binary(input: R) -> Self {
        Self { input: Cursor::default().chain(input), encoding: Encoding::Bytes }
    }

    /// Returns the next line, or `None` at the end of the stream.
    ///
    /// # Errors
    /// Fails if the stream cannot be read, or if the line has more than `bytes_max` bytes or is
    /// broken UTF-16.
    pub fn read(&mut self, bytes_max: usize) -> io::Result<Option<Vec<u8>>> {
        let invalid = |problem: String| io::Error::new(io::ErrorKind::InvalidData, problem);
        let too_long = || invalid(format!("the line has more than {bytes_max} bytes"));
        // Leave room for a mark and CRLF, and for one more byte that shows a line as too long.
        let read_bytes_max = bytes_max + UTF8_MARK.len() + 3;
        let mut line = Vec::new();
        if let Encoding::MarkedUtf16(order) = self.encoding {
            complete_utf16_line(&mut self.input, order, 2 * read_bytes_max, &mut line)?;
            if line.len() >= 2 * read_bytes_max {
                return Err(too_long());
            }
            let broken = || invalid("the input starts as UTF-16, but this line is not UTF-16".to_owned());
            line = order.decode(&line).ok_or_else(broken)?.into_bytes();
        } else {
            self.input.by_ref().take(read_bytes_max as u64).read_until(b'\n', &mut line)?;
        }
        // Any line may have a mark, because `cat` may have joined several files.
        if self.encoding != Encoding::Bytes && line.starts_with(UTF8_MARK) {
            line.drain(..UTF8_MARK.len());
        }
        if line.is_empty() {
            return Ok(None);
        }
        if line.pop_if(|byte| *byte == b'\n').is_some() {
            line.pop_if(|byte| *byte == b'\r');
        }
        if line.len() > bytes_max { Err(too_long()) } else { Ok(Some(line)) }
    }
}

/// Appends to `line` until it ends in a line feed, or has `bytes_max` bytes, an even number.
fn complete_utf16_line(input: &mut impl BufRead, order: Utf16, bytes_max: usize, line: &mut Vec<u8>) -> io::Result<()> {
    loop {
        // The byte 10 is also one half of many other characters, so judge only whole pairs.
        if line.len() % 2 == 1 {
            input.by_ref().take(1).read_to_end(line)?;
        }
        let is_complete = matches!(line.as_chunks::<2>(), ([.., last], []) if order.unit(*last) == u16::from(b'\n'));
        let room = bytes_max.saturating_sub(line.len()) as u64;
        if is_complete || input.by_ref().take(room).read_until(b'\n', line)? == 0 {
            return Ok(());
        }
    }
}

/// Whether the start of a stream is text in the encoding that its mark announces.
fn is_text(sample: &[u8], encoding: Encoding) -> bool {
    let is_cut = sample.len() >= SAMPLE_BYTES_MAX;
    // The limit may have cut the last character.
    let cuts = if is_cut { 0..4 } else { 0..1 };
    let text = cuts.map(|cut| &sample[..sample.len() - cut]).find_map(|bytes| match encoding {
        // Most pairs of bytes are some character, so a few of them prove nothing. Real text has a
        // line feed or another ASCII character.
        Encoding::MarkedUtf16(order) => order
            .decode(bytes)
            .filter(|text| is_cut || text.contains(|c: char| c.is_ascii()) || text.chars().eq([MARK])),
        Encoding::MarkedUtf8 | Encoding::Bytes => String::from_utf8(bytes.to_vec()).ok(),
    });
    text.is_some_and(|text| !text.contains(|c: char| c.is_control() && !matches!(c, '\t' | '\r' | '\n')))
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;
    use crate::encoding::saved_on_windows;

    /// Reads all lines from a stream that delivers one byte at a time, as a pipe may.
    fn lines_of(bytes: &[u8], bytes_max: usize) -> io::Result<Vec<Vec<u8>>> {
        let mut lines = Lines::decoding(BufReader::with_capacity(1, bytes))?;
        std::iter::from_fn(|| lines.read(bytes_max).transpose()).collect()
    }

    /// A mark in the first key would send that key's lines to two queues. 上 and ਊ contain the byte
    /// of a line feed in UTF-16.
    #[test]
    fn a_saved_text_gives_its_lines() {
        let long = "😀".repeat(SAMPLE_BYTES_MAX);
        for text in ["42:上ਊĀ\n\n42:sent\n", "\nb", "one", "", &long] {
            let expected: Vec<&[u8]> = text.lines().map(str::as_bytes).collect();
            for bytes in saved_on_windows(text) {
                assert_eq!(lines_of(&bytes, 1 << 20).unwrap(), expected);
            }
        }
        for file in saved_on_windows("a\n") {
            assert_eq!(lines_of(&file.repeat(2), 1).unwrap(), [b"a", b"a"]);
        }
    }

    /// Binary data must keep all bytes but the line ends, even if it starts like a mark.
    #[test]
    fn binary_lines_keep_their_bytes() {
        assert_eq!(lines_of(b"a\r\n\n\xff\rb", 9).unwrap(), [&b"a"[..], b"", b"\xff\rb"]);
        let starts: [&[u8]; 6] = [
            b"\xff\xfe\x01\x00",
            b"\xff\xfeABC",
            b"\xfe\xff\xd8\x00",
            b"\xef\xbb\xbf\xff",
            b"\xef\xbb\xbf\0",
            b"a\0b\0",
        ];
        for start in starts {
            assert_eq!(lines_of(&[start, b"\n"].concat(), 9).unwrap(), [start]);
            assert_eq!(lines_of(&[start, b"\n", UTF8_MARK].concat(), 9).unwrap(), [start, UTF8_MARK]);
        }
        assert_eq!(Lines::binary(&b"\xef\xbb\xbfa\n"[..]).read(9).unwrap().unwrap(), b"\xef\xbb\xbfa");
    }

    /// A line must never be cut or garbled silently.
    #[test]
    fn long_and_broken_lines_are_errors() {
        for text in ["1234\n", "1234", &"1".repeat(99)] {
            for bytes in saved_on_windows(text).into_iter().chain([text.as_bytes().to_vec()]) {
                assert_eq!(lines_of(&bytes, 4).is_ok(), text.len() < 99);
                assert!(lines_of(&bytes, 3).unwrap_err().to_string().contains("more than 3 bytes"));
            }
        }
        assert!(lines_of(b"\xff\xfea\0\n\0b", 9).unwrap_err().to_string().contains("not UTF-16"));
    }
}

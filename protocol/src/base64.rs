//! The two Base64 alphabets of the protocol, and the rule for what a peer may send in them.

use base64::engine::general_purpose::{GeneralPurpose, PAD};
use base64::engine::{DecodePaddingMode, GeneralPurposeConfig};
use base64::{Engine, alphabet};

/// Writes padding. Reads text without padding too, and ignores the unused bits of the last digit.
const TOLERANT: GeneralPurposeConfig =
    PAD.with_decode_padding_mode(DecodePaddingMode::Indifferent).with_decode_allow_trailing_bits(true);

/// Base64 with the URL-safe alphabet.
pub const FOR_URLS: &GeneralPurpose = &GeneralPurpose::new(&alphabet::URL_SAFE, TOLERANT);
/// Base64 with the standard alphabet.
pub const STANDARD: &GeneralPurpose = &GeneralPurpose::new(&alphabet::STANDARD, TOLERANT);

/// Encodes `bytes` as padded Base64.
pub fn encode(alphabet: &GeneralPurpose, bytes: &[u8]) -> String {
    alphabet.encode(bytes)
}

/// Decodes Base64 that ends with at most two padding characters, whether its length needs them or
/// not. Returns `None` if the text is not valid in this alphabet.
pub fn decode(alphabet: &GeneralPurpose, text: &str) -> Option<Vec<u8>> {
    let digits = text.trim_end_matches('=');
    if text.len() - digits.len() > 2 {
        return None;
    }
    alphabet.decode(digits).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_alphabet_writes_padding_and_reads_only_its_own_digits() {
        assert_eq!([STANDARD, FOR_URLS].map(|alphabet| encode(alphabet, b"\xfb\xff")), ["+/8=", "-_8="]);
        assert_eq!(decode(FOR_URLS, "-_8=").unwrap(), b"\xfb\xff");
        assert_eq!((decode(FOR_URLS, "+/8="), decode(STANDARD, "-_8=")), (None, None));
    }

    /// The releases accept these forms in acknowledgements and recall handles.
    #[test]
    fn wrong_padding_and_unused_bits_are_tolerated() {
        for (texts, bytes) in [
            (&["", "=", "=="][..], ""),
            (&["QQ", "QQ=", "QQ==", "QR=="], "A"),
            (&["QUI", "QUI=", "QUI==", "QUJ"], "AB"),
            (&["QUJD", "QUJD=", "QUJD=="], "ABC"),
        ] {
            for text in texts {
                assert_eq!(decode(STANDARD, text).as_deref(), Some(bytes.as_bytes()), "{text}");
            }
        }
        for text in ["Q", "QUJDR==", "QQ===", "QQ==QQ", "Q=Q", "QQ\n", "é"] {
            assert_eq!(decode(STANDARD, text), None, "{text}");
        }
    }
}

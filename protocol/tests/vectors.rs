//! Access to the golden vectors beside this file: JSON objects of names to texts, or to bytes in
//! hex.

use std::collections::BTreeMap;

/// Parses a vector file into its texts by name.
pub(crate) fn names(file: &str) -> BTreeMap<String, String> {
    serde_json::from_str(file).expect("a vector file is a JSON object of texts")
}

/// Returns the text of the test vector `name` in `file`.
pub(crate) fn text(file: &str, name: &str) -> String {
    names(file).remove(name).unwrap_or_else(|| panic!("no vector {name}"))
}

/// Returns the bytes of the hex-encoded test vector `name` in `file`.
pub(crate) fn hex_vectors(file: &str, name: &str) -> Vec<u8> {
    from_hex(&text(file, name))
}

/// Decodes a hex string.
pub(crate) fn from_hex(hex: &str) -> Vec<u8> {
    assert!(hex.len().is_multiple_of(2));
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("two hex digits")).collect()
}

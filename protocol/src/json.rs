//! The shared encoder and decoder for all JSON bodies.
//!
//! Java peers write non-standard JSON: numbers or whole objects as keys, and null in place of a
//! list. [`Body::from_json`] first rewrites it to standard JSON (`fastjson`), with limits on size
//! and depth, and then passes it to serde. Null members count as absent, unknown members are
//! ignored, and scalars are converted to their field's type (`coerce`). Lists and maps are limited
//! while they are read, because 16 MiB of `{}` could expand to millions of structs. Output is
//! compact standard JSON, except for the maps of [`object_map`].

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

mod bounded;
mod coerce;
mod fastjson;
pub(crate) mod named;
pub mod object_map;

pub(crate) use bounded::{Ignored, bounded_map, bounded_vec, lenient};

/// Maximum size of a JSON body, equal to the frame limit. A registration of 50,000 topics takes
/// about 10 MiB.
pub const MAX_JSON_LEN: usize = 16 * 1024 * 1024;

/// Maximum nesting depth of a JSON body. The deepest known body (ConsumeStatsList) has 7 levels.
pub const MAX_JSON_DEPTH: usize = 32;

/// The reason why a JSON body cannot be decoded. The message becomes the response's remark.
#[derive(Debug, Error)]
pub enum JsonError {
    /// The JSON body is longer than [`MAX_JSON_LEN`].
    #[error("JSON of {0} bytes is too large, the limit is {MAX_JSON_LEN}")]
    TooLong(usize),
    /// The JSON body is nested deeper than [`MAX_JSON_DEPTH`].
    #[error("JSON nested deeper than {MAX_JSON_DEPTH} levels")]
    TooDeep,
    /// The body is not JSON, not even in the nonstandard forms that Java peers write.
    #[error("malformed JSON at byte {at}: {problem}")]
    Malformed {
        /// Byte position of the syntax error in the JSON body.
        at: usize,
        /// Description of the syntax error.
        problem: &'static str,
    },
    /// The body is JSON, but not of the expected shape.
    #[error("unexpected JSON: {0}")]
    Shape(#[from] serde_json::Error),
}

/// A type that travels as a JSON body.
pub trait Body: DeserializeOwned {
    /// Decodes this type from a JSON body.
    ///
    /// # Errors
    /// [`JsonError`] if the body is too large, too deeply nested, malformed or of the wrong shape.
    fn from_json(body: &[u8]) -> Result<Self, JsonError> {
        from_json(body)
    }

    /// Encodes this value as compact JSON, with its fields in the order of their declaration.
    fn to_json(&self) -> Bytes;
}

macro_rules! body {
    ($($type:ty),+ $(,)?) => {
        $(impl crate::json::Body for $type {
            fn to_json(&self) -> bytes::Bytes {
                crate::json::to_json(self)
            }
        })+
    };
}
pub(crate) use body;

pub(crate) fn from_json<T: DeserializeOwned>(body: &[u8]) -> Result<T, JsonError> {
    if body.len() > MAX_JSON_LEN {
        return Err(JsonError::TooLong(body.len()));
    }
    let text = crate::utf8::lossy(body);
    if text.len() > MAX_JSON_LEN {
        return Err(JsonError::TooLong(text.len()));
    }
    Ok(coerce::from_slice(&fastjson::to_standard(text.as_bytes())?)?)
}

pub(crate) fn to_json<T: Serialize>(value: &T) -> Bytes {
    serde_json::to_vec(value).expect("our bodies hold text, numbers and maps with text keys only").into()
}

//! The encoded header blocks of gRPC responses. They use neither HPACK's dynamic table nor its
//! Huffman code, so they are equal on every connection.

use std::borrow::Cow;

/// The HTTP status of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HttpStatus {
    /// 200, which every gRPC call gets, even a failed one.
    Ok,
    /// 405, for a request whose method is not POST. The body is plain text.
    MethodNotAllowed,
    /// 415, for a request whose content type is not gRPC's. The body is plain text.
    UnsupportedMediaType,
}

impl HttpStatus {
    /// Returns the encoded `:status` and `content-type`, and for 405 also `allow`.
    pub(super) fn head(self) -> &'static [u8] {
        match self {
            Self::Ok => b"\x88\x0f\x10\x10application/grpc",
            Self::MethodNotAllowed => b"\x08\x03405\x0f\x10\x0atext/plain\x0f\x07\x04POST",
            Self::UnsupportedMediaType => b"\x08\x03415\x0f\x10\x0atext/plain",
        }
    }
}

/// Sets the size of the client's dynamic table to 0. A client that has changed its limit for that
/// size expects this instruction at the start of the next block.
pub(super) const NO_TABLE: &[u8] = b"\x20";

/// `grpc-status: 0`.
const OK: &[u8] = b"\x00\x0bgrpc-status\x010";

/// The gRPC status code for an unknown method or compression.
const UNIMPLEMENTED: u8 = 12;

/// `grpc-accept-encoding: identity`, which tells a client that no compression is served.
const NO_COMPRESSION: &[u8] = b"\x00\x14grpc-accept-encoding\x08identity";

/// Maximum length of an encoded `grpc-message`. Clients refuse trailers of more than 8 KiB.
const MESSAGE_BYTES_MAX: usize = 2 << 10;

/// Encodes the trailers for a gRPC status code and its message. A long message is cut.
pub(super) fn trailers(status: u8, message: &str) -> Cow<'static, [u8]> {
    if status == 0 && message.is_empty() {
        return OK.into();
    }
    let mut escaped = String::new();
    for character in message.trim().chars() {
        if escaped.len() >= MESSAGE_BYTES_MAX {
            break;
        }
        if matches!(character, ' '..='~') && character != '%' {
            escaped.push(character);
        } else {
            escaped.extend(character.encode_utf8(&mut [0; 4]).bytes().map(|byte| format!("%{byte:02X}")));
        }
    }
    let mut block = if status == UNIMPLEMENTED { NO_COMPRESSION.to_vec() } else { Vec::new() };
    for (name, value) in [("grpc-status", status.to_string().as_str()), ("grpc-message", escaped.trim_end())] {
        block.push(0);
        put_string(&mut block, name);
        put_string(&mut block, value);
    }
    block.into()
}

fn put_string(block: &mut Vec<u8>, text: &str) {
    block.push(text.len().min(0x7f) as u8);
    if let Some(mut rest) = text.len().checked_sub(0x7f) {
        while rest >= 0x80 {
            block.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        block.push(rest as u8);
    }
    block.extend_from_slice(text.as_bytes());
}

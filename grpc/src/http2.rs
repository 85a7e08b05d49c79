//! The server's side of HTTP/2 (RFC 9113), for gRPC only and without I/O.
//!
//! ```text
//! bytes from the client -> Session::receive -> Event, Head, Session::take_data
//! Session::send, Session::finish -> Session::write -> bytes for the client
//! ```
//! A session has no read buffer and no write buffer. It stores only an incomplete frame, the
//! request bytes that no call has taken, and the responses that are not framed yet.
//!
//! | Abuse | Bound |
//! |---|---|
//! | many streams | [`STREAMS_MAX`]; further streams are refused |
//! | request bytes that no call reads | [`WINDOW_BYTES`] for the whole connection |
//! | large headers | [`HEADERS_BYTES_MAX`]; a larger list fails its call |
//! | endless or highly compressed headers | close the connection |
//! | floods of resets, pings, settings, window updates, tiny frames or tiny windows | close the connection |
//! | acknowledgements that the client never reads | close the connection |

mod credit;
mod frame;
mod head;
mod hpack;
mod huffman;
mod response;
mod session;
mod stream;
mod stream_map;

pub use self::frame::{Error, ErrorCode};
pub use self::head::{HEADERS_BYTES_MAX, Head};
pub use self::response::HttpStatus;
pub use self::session::{Event, STREAMS_MAX, Session};
pub use self::stream::WINDOW_BYTES;
pub use self::stream_map::StreamMap;

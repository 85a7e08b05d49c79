//! Fetches one page from a server's HTTP port, over a socket that the caller has opened.

use std::error::Error;
use std::io;

use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper::Request;
use hyper::client::conn::http1;
use hyper::header::{CONNECTION, HOST};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

/// Maximum number of bytes read from a response's body. `/metrics` grows with the number of groups.
const BODY_BYTES_MAX: usize = 16 << 20;

/// A connection with or without TLS. It is boxed, so that hyper's client is compiled only once.
pub trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// Returns the status and body of `GET path`. A body is cut off after 16 MiB. The caller must limit
/// the time.
///
/// # Errors
/// `InvalidData` means that the other end does not speak HTTP. Other errors are those of the
/// socket.
pub async fn get(socket: Box<dyn Socket>, host: &str, path: &str) -> io::Result<(u16, String)> {
    let request = Request::get(path).header(HOST, host).header(CONNECTION, "close").body(Empty::<Bytes>::new());
    let request = request.map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(socket)).await.map_err(to_io_error)?;
    let fetch = async move {
        let (head, mut body) = sender.send_request(request).await?.into_parts();
        let mut bytes = Vec::new();
        while bytes.len() < BODY_BYTES_MAX
            && let Some(frame) = body.frame().await
        {
            bytes.extend_from_slice(&frame?.into_data().unwrap_or_default());
        }
        bytes.truncate(BODY_BYTES_MAX);
        Ok((head.status.as_u16(), String::from_utf8_lossy(&bytes).into_owned()))
    };
    // The connection passes its errors to `fetch`, and ends once `fetch` has ended.
    let (fetched, _) = tokio::join!(fetch, connection);
    fetched.map_err(to_io_error)
}

/// Returns the socket's error if there is one, and otherwise `InvalidData`.
fn to_io_error(error: hyper::Error) -> io::Error {
    match error.source().and_then(|source| source.downcast_ref::<io::Error>()) {
        Some(source) => io::Error::new(source.kind(), source.to_string()),
        None => io::Error::new(io::ErrorKind::InvalidData, error),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Fetches a page from a server that sends `response` and closes the connection.
    async fn fetch(response: &[u8]) -> Result<(u16, String), io::ErrorKind> {
        let (client, mut server) = tokio::io::duplex(64 << 10);
        let serve = async move {
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(server.read_u8().await.unwrap());
            }
            assert!(request.starts_with(b"GET /readyz HTTP/1.1\r\n"));
            // Ignore a write error: the client stops reading at its limit.
            let _ = server.write_all(response).await;
        };
        tokio::join!(get(Box::new(client), "[::1]:5557", "/readyz"), serve).0.map_err(|error| error.kind())
    }

    /// A proxy before a node may frame the body in any of the three ways of HTTP.
    #[tokio::test]
    async fn a_body_is_read_in_every_framing() {
        for rest in
            ["Content-Length: 3\r\n\r\nno\n", "\r\nno\n", "Transfer-Encoding: chunked\r\n\r\n3\r\nno\n\r\n0\r\n\r\n"]
        {
            let response = format!("HTTP/1.1 503 Service Unavailable\r\n{rest}");
            assert_eq!(fetch(response.as_bytes()).await, Ok((503, "no\n".to_owned())));
        }
    }

    /// `admin health` tells a wrong port from a node that does not answer by the kind of error.
    #[tokio::test]
    async fn another_protocol_is_told_from_a_broken_connection() {
        assert_eq!(fetch(b"").await, Err(io::ErrorKind::InvalidData));
        assert_eq!(fetch(b"SSH-2.0-OpenSSH\r\n").await, Err(io::ErrorKind::InvalidData));
        assert_eq!(fetch(b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\no").await, Err(io::ErrorKind::UnexpectedEof));
    }

    /// A wrong address may lead to a huge download, which must not fill the memory.
    #[tokio::test]
    async fn a_long_body_is_cut_off() {
        let mut response = b"HTTP/1.1 200 OK\r\n\r\n".to_vec();
        response.resize(2 * BODY_BYTES_MAX, b'x');
        assert_eq!(fetch(&response).await.unwrap().1.len(), BODY_BYTES_MAX);
    }
}

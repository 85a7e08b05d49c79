//! Reads the head of a request, and repairs it for hyper.
//!
//! The released servers looked only at a request's method and path. A probe in a shell script may
//! rely on that, and send a request that hyper refuses: `GET /healthz` without a version, for
//! example.

use std::io;

use bytes::BytesMut;
use ledgermq_security::tls::Stream;

/// Maximum size of a request line and headers. Probes send a few hundred bytes.
pub(super) const HEAD_BYTES_MAX: usize = 4096;

/// The reason why a head cannot be repaired.
#[derive(Debug, Clone, Copy)]
pub(super) enum Flaw {
    TooLarge,
    NotHttp,
}

/// Reads one head, and returns a request for hyper. If the head has a flaw, that request is a
/// stand-in, so that hyper can send the refusal.
pub(super) async fn read(socket: &mut Stream) -> io::Result<(Vec<u8>, Option<Flaw>)> {
    let mut received = BytesMut::with_capacity(HEAD_BYTES_MAX);
    let repaired = loop {
        let allowed = &received[..received.len().min(HEAD_BYTES_MAX)];
        let is_end = |at: &usize| matches!(allowed[*at..], [b'\n', b'\n', ..] | [b'\n', b'\r', b'\n', ..]);
        if let Some(end) = (0..allowed.len()).find(is_end) {
            break repair(&allowed[..end]).ok_or(Flaw::NotHttp);
        }
        if received.len() >= HEAD_BYTES_MAX {
            break Err(Flaw::TooLarge);
        }
        if socket.read_buf(&mut received).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    };
    Ok(match repaired {
        Ok(request) => (request, None),
        Err(flaw) if received.starts_with(b"HEAD ") => (b"HEAD / HTTP/1.1\r\n\r\n".to_vec(), Some(flaw)),
        Err(flaw) => (b"GET / HTTP/1.1\r\n\r\n".to_vec(), Some(flaw)),
    })
}

/// Returns the head as an HTTP/1.1 request without query and body, or `None` if it names no path.
/// The response therefore begins with `HTTP/1.1`, also for a request in HTTP/1.0.
fn repair(head: &[u8]) -> Option<Vec<u8>> {
    let mut lines = head.split(|byte| b"\r\n".contains(byte));
    let mut words = lines.next()?.split(|byte| *byte == b' ');
    let method = words.next()?;
    // Scrapers and load balancers may add a query, which means nothing here.
    let path = words.next()?.split(|byte| *byte == b'?').next()?;
    let mut request = [method, b" ", path, b" HTTP/1.1\r\n"].concat();
    for header in lines.filter(|line| is_kept(line)) {
        request.extend_from_slice(header);
        request.extend_from_slice(b"\r\n");
    }
    request.extend_from_slice(b"\r\n");
    Some(request)
}

/// Whether a line is passed on as a header. hyper skips a malformed header, unless the header has a
/// zero byte or describes the body.
fn is_kept(line: &[u8]) -> bool {
    let line = line.to_ascii_lowercase();
    let describes_body = line.starts_with(b"content-length") || line.starts_with(b"transfer-encoding");
    !(line.is_empty() || line.contains(&0) || describes_body)
}

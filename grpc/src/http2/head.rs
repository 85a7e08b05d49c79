//! The decoded headers of a request, and HTTP/2's rules for them.

/// Maximum size of a call's headers, as HTTP/2 counts it. The official clients send less than
/// 2 KiB.
pub const HEADERS_BYTES_MAX: usize = 8 << 10;

/// Bytes that HTTP/2 counts for each field besides its name and value.
pub(super) const FIELD_OVERHEAD_BYTES: usize = 32;

/// The headers of one request. Many requests reuse one `Head`, so that headers need no allocation.
#[derive(Debug, Default)]
pub struct Head {
    /// The names and values of all fields, without separators.
    pub(super) text: Vec<u8>,
    /// For each field: where in `text` its name begins, its name ends, and its value ends.
    bounds: Vec<[usize; 3]>,
}

/// The facts that a session needs from well-formed headers.
pub(super) struct Request {
    pub(super) content_bytes: Option<u64>,
}

impl Head {
    /// Returns the first value of a header such as `grpc-timeout` or `:path`, if that value is
    /// printable ASCII.
    pub fn get(&self, name: &str) -> Option<&str> {
        let (_, value) = self.fields().find(|(other, _)| *other == name.as_bytes())?;
        str::from_utf8(value).ok().filter(|_| all(value, |byte| matches!(byte, b' '..=b'~' | b'\t')))
    }

    /// Returns the name and the value of each field, in the client's order.
    pub fn fields(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.bounds.iter().map(|&[start, name_end, end]| (&self.text[start..name_end], &self.text[name_end..end]))
    }

    pub(super) fn clear(&mut self) {
        self.text.clear();
        self.bounds.clear();
    }

    pub(super) fn push(&mut self, name: &[u8], value: &[u8]) {
        let start = self.text.len();
        self.text.extend_from_slice(name);
        self.text.extend_from_slice(value);
        self.end_field(start, start + name.len());
    }

    /// Records a field whose value ends at the end of `text`.
    pub(super) fn end_field(&mut self, start: usize, name_end: usize) {
        self.bounds.push([start, name_end, self.text.len()]);
    }

    pub(super) fn list_bytes(&self) -> usize {
        self.text.len() + self.bounds.len() * FIELD_OVERHEAD_BYTES
    }

    /// Checks the headers that open a stream (RFC 9113, section 8). Returns `None` if they are
    /// malformed.
    ///
    /// Any `:authority` is accepted. The Go, Python and C++ clients put a list of addresses there.
    pub(super) fn request(&self) -> Option<Request> {
        let [mut method, mut scheme, mut path, mut authority] = [false; 4];
        let mut fields = self.fields().peekable();
        while let Some((name, value)) = fields.next_if(|(name, _)| name.starts_with(b":")) {
            let is_seen = match name {
                b":method" => &mut method,
                b":scheme" => &mut scheme,
                b":path" if !value.is_empty() => &mut path,
                b":authority" => &mut authority,
                _ => return None,
            };
            if std::mem::replace(is_seen, true) || !is_value(value) {
                return None;
            }
        }
        let mut content_bytes = None;
        for (name, value) in fields {
            if !is_ordinary(name, value) {
                return None;
            }
            if name == b"content-length" {
                let bytes = str::from_utf8(value).ok()?.parse().ok()?;
                if *content_bytes.get_or_insert(bytes) != bytes {
                    return None;
                }
            }
        }
        (method && scheme && path).then_some(Request { content_bytes })
    }

    /// Whether the fields may end a request as its trailers.
    pub(super) fn are_trailers(&self) -> bool {
        self.fields().all(|(name, value)| is_ordinary(name, value))
    }
}

/// Whether a field is well-formed, and neither a pseudo-header nor one that only HTTP/1 has.
fn is_ordinary(name: &[u8], value: &[u8]) -> bool {
    match name {
        b"" | b"connection" | b"keep-alive" | b"proxy-connection" | b"transfer-encoding" | b"upgrade" => false,
        b"te" => value == b"trailers",
        _ => all(name, |byte| matches!(byte, b'!'..=b'9' | b';'..=b'@' | b'['..=b'~')) && is_value(value),
    }
}

fn is_value(value: &[u8]) -> bool {
    all(value, |byte| !matches!(byte, 0 | b'\r' | b'\n'))
}

/// Like `Iterator::all`, but without an early exit, so that the compiler checks many bytes at once.
fn all(bytes: &[u8], is_allowed: impl Fn(u8) -> bool) -> bool {
    bytes.iter().fold(true, |are_allowed, byte| are_allowed & is_allowed(*byte))
}

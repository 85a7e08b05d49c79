//! The HTTP/1.1 server for monitoring, with the endpoints `/healthz`, `/readyz` and `/metrics`. A
//! node also answers the [probes of one group](GroupProbe).
//!
//! It runs beside the Remoting servers, and queries a node or name server through [`Readiness`]. It
//! reads one size-limited request per connection, responds, and closes. It never reads a request
//! body or accesses messages.
//!
//! The HTTP port uses the TLS settings in the config's `[tls]` section. But only `/metrics` can
//! require a client certificate, because Kubernetes health probes cannot present one.

pub mod client;
mod head;

use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hyper::header::{ALLOW, CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Response, StatusCode};
use hyper_util::rt::TokioIo;
use ledgermq_security::tls::{Acceptor, Origin};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use self::head::{Flaw, HEAD_BYTES_MAX};
use crate::metrics::{Metrics, process};

/// Maximum number of open HTTP connections. A further one closes the oldest.
const CONNECTIONS_MAX: usize = 64;

/// Minimum age at which an HTTP connection may be closed to admit a new one. So a burst of
/// connections cannot evict a health probe that has just connected.
const GRACE: Duration = Duration::from_millis(100);

/// The body of `/healthz` once the node has opened its logs and its ports.
pub const STARTED: &str = "ok\n";

/// The body of all three endpoints while the node is still starting.
const STARTING: &str = "starting: the logs are being opened\n";

/// The body of a group's probe at a server without a replica of that group.
pub const NO_REPLICA: &str = "this server holds no replica of that group\n";

/// The body of `/metrics` if the collection has failed.
const NO_METRICS: &str = "the metrics cannot be collected: see the log\n";

/// Timeout for a TLS handshake, reading a request and writing its response.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of a `/readyz` check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadyReport {
    /// Whether every group has a serving leader, and this node has applied all entries that it
    /// knows to be committed.
    pub ready: bool,
    /// Human-readable status, one line per group.
    pub text: String,
}

/// A question of a load balancer about a node's replica of one group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupProbe {
    /// `/leader/GROUP`: whether new connections should come here.
    Leader,
    /// `/serves/GROUP`: whether connections are of any use here.
    Serves,
    /// `/priority/GROUP`: how strongly the group's floating address belongs here.
    Priority,
}

impl GroupProbe {
    /// Returns the probe and the broker name of a path.
    fn parse(path: &str) -> Option<(Self, &str)> {
        let probes = [("/leader/", Self::Leader), ("/serves/", Self::Serves), ("/priority/", Self::Priority)];
        probes.into_iter().find_map(|(prefix, probe)| Some((probe, path.strip_prefix(prefix)?)))
    }
}

/// The source of a node's readiness and metrics.
pub trait Readiness: Send + Sync + 'static {
    /// Returns the current readiness report.
    fn report(&self) -> impl Future<Output = ReadyReport> + Send;

    /// Returns the current metrics, or `None` if they cannot be collected.
    fn metrics(&self) -> impl Future<Output = Option<Metrics>> + Send;

    /// Answers a probe about the group with this broker name.
    fn probe(&self, _: GroupProbe, _group: &str) -> ReadyReport {
        ReadyReport { ready: false, text: NO_REPLICA.to_owned() }
    }

    /// Returns the body of `/healthz`.
    fn liveness(&self) -> String {
        STARTED.to_owned()
    }
}

/// A node that waits for its birth, with the sentence that says for whom.
struct Waiting(watch::Receiver<String>);

impl Readiness for Waiting {
    async fn report(&self) -> ReadyReport {
        ReadyReport { ready: false, text: format!("{}\n", self.0.borrow().trim_end()) }
    }

    async fn metrics(&self) -> Option<Metrics> {
        let mut metrics = process::metrics();
        metrics.add_birth(true);
        Some(metrics)
    }

    fn liveness(&self) -> String {
        format!("waiting: {}\n", self.0.borrow().trim_end())
    }
}

/// Serves HTTP for a node that waits for its birth, until the future is dropped. The node is alive
/// but not ready, and both probes show the current `sentence`.
pub async fn serve_waiting(listener: TcpListener, tls: Acceptor, sentence: watch::Receiver<String>) {
    serve(listener, tls, Arc::new(OnceLock::from(Waiting(sentence)))).await;
}

/// Serves HTTP until the task is aborted. Until `node` is set, the node is reported as alive but
/// not ready.
pub async fn serve<R: Readiness>(listener: TcpListener, tls: Acceptor, node: Arc<OnceLock<R>>) {
    serve_with_timeout(listener, tls, node, EXCHANGE_TIMEOUT).await;
}

async fn serve_with_timeout<R: Readiness>(
    listener: TcpListener,
    tls: Acceptor,
    node: Arc<OnceLock<R>>,
    timeout: Duration,
) {
    let mut open: VecDeque<(Instant, JoinHandle<()>)> = VecDeque::new();
    loop {
        match listener.accept().await {
            Ok((socket, _)) => {
                open.retain(|(_, task)| !task.is_finished());
                if open.len() >= CONNECTIONS_MAX
                    && let Some((accepted, mut oldest)) = open.pop_front()
                {
                    let _ = tokio::time::timeout_at(accepted + GRACE, &mut oldest).await;
                    oldest.abort();
                }
                let (tls, node) = (tls.clone(), Arc::clone(&node));
                let task = tokio::spawn(async move {
                    // Ignore errors: a probe that disconnects or stalls is not worth logging.
                    let _ = tokio::time::timeout(timeout, exchange(socket, &tls, &node)).await;
                });
                open.push_back((Instant::now(), task));
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept an HTTP connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Answers one request, and closes the connection.
async fn exchange<R: Readiness>(socket: TcpStream, tls: &Acceptor, node: &OnceLock<R>) -> io::Result<()> {
    let mut socket = tls.accept_leniently(socket).await?;
    let (request, flaw) = head::read(&mut socket).await?;
    let origin = &socket.origin().clone();
    let service = service_fn(move |request| async move {
        let (status, text) = route(&request.into_parts().0, flaw, origin, tls, node.get()).await;
        Ok::<_, Infallible>(response(status, text))
    });
    // hyper reads the repaired request and writes to the socket. The input therefore ends before
    // the response begins, which needs `half_close`.
    let io = tokio::io::join(io::Cursor::new(request), socket.into_io());
    let connection = http1::Builder::new()
        .half_close(true)
        .keep_alive(false)
        // The exchange as a whole has a timeout, and only the size of the head limits its headers.
        .header_read_timeout(None)
        .max_headers(HEAD_BYTES_MAX / 2)
        .ignore_invalid_headers(true)
        .title_case_headers(true)
        .auto_date_header(false)
        .serve_connection(TokioIo::new(io), service);
    connection.await.map_err(io::Error::other)
}

/// Returns the HTTP status and body for a request.
async fn route<R: Readiness>(
    request: &Parts,
    flaw: Option<Flaw>,
    origin: &Origin,
    tls: &Acceptor,
    node: Option<&R>,
) -> (StatusCode, String) {
    let path = request.uri.path();
    let (status, text) = match (flaw, &request.method) {
        (Some(Flaw::TooLarge), _) => {
            (StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, "the request head is over 4096 bytes\n")
        }
        (Some(Flaw::NotHttp), _) => (StatusCode::BAD_REQUEST, "not an HTTP request\n"),
        (None, &Method::GET | &Method::HEAD) => match refusal(path, origin, tls) {
            Some(refusal) => refusal,
            None => return page(path, node).await,
        },
        (None, _) => (StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD\n"),
    };
    (status, text.to_owned())
}

/// Returns the HTTP status and body that refuse a request for lacking required TLS or a required
/// client certificate. Returns `None` if the request is allowed.
fn refusal(path: &str, origin: &Origin, tls: &Acceptor) -> Option<(StatusCode, &'static str)> {
    let needs_certificate = path == "/metrics" && tls.requires_certificate();
    match origin {
        Origin::Plain if tls.requires_tls() => {
            Some((StatusCode::UPGRADE_REQUIRED, "this port requires TLS: use https\n"))
        }
        Origin::Tls { certificate_names } if needs_certificate && certificate_names.is_empty() => {
            Some((StatusCode::FORBIDDEN, "/metrics requires a client certificate that tls.client_ca has signed\n"))
        }
        _ => None,
    }
}

/// Returns the HTTP status and body for a path.
async fn page<R: Readiness>(path: &str, node: Option<&R>) -> (StatusCode, String) {
    const OK: StatusCode = StatusCode::OK;
    const UNAVAILABLE: StatusCode = StatusCode::SERVICE_UNAVAILABLE;
    if let Some((probe, group)) = GroupProbe::parse(path) {
        let Some(report) = node.map(|node| node.probe(probe, group)) else { return (UNAVAILABLE, STARTING.to_owned()) };
        return (if report.ready { OK } else { UNAVAILABLE }, report.text);
    }
    match (path, node) {
        ("/healthz", None) => (OK, STARTING.to_owned()),
        ("/healthz", Some(node)) => (OK, node.liveness()),
        ("/readyz" | "/metrics", None) => (UNAVAILABLE, STARTING.to_owned()),
        ("/readyz", Some(node)) => {
            let report = node.report().await;
            (if report.ready { OK } else { UNAVAILABLE }, report.text)
        }
        ("/metrics", Some(node)) => {
            let Some(metrics) = node.metrics().await else { return (UNAVAILABLE, NO_METRICS.to_owned()) };
            // A page with many topics takes milliseconds to format: clients must not wait for that.
            let text = tokio::task::spawn_blocking(move || metrics.to_string()).await;
            text.map_or_else(|_| (UNAVAILABLE, NO_METRICS.to_owned()), |text| (OK, text))
        }
        _ => (StatusCode::NOT_FOUND, "unknown path: use /healthz, /readyz or /metrics\n".to_owned()),
    }
}

/// Returns a response in plain text. For HEAD, hyper sends its headers and omits its body.
fn response(status: StatusCode, text: String) -> Response<String> {
    let mut response = Response::new(String::new());
    let headers = response.headers_mut();
    if status == StatusCode::METHOD_NOT_ALLOWED {
        headers.insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
    }
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(CONTENT_LENGTH, text.len().into());
    *response.status_mut() = status;
    *response.body_mut() = text;
    response
}

#[cfg(test)]
mod tests {
    use ledgermq_security::tls::{Authority, ClientCertificates, TlsConfig, TlsMode, connect_unverified};
    use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

    use super::*;

    struct Fixed(bool);

    impl Readiness for Fixed {
        async fn report(&self) -> ReadyReport {
            ReadyReport { ready: self.0, text: "broker-a: leader 1\n".to_owned() }
        }

        async fn metrics(&self) -> Option<Metrics> {
            let mut metrics = Metrics::default();
            metrics.add_single("ledgermq_leads", "Leads.", true);
            Some(metrics)
        }
    }

    /// Returns a whole response, byte for byte as the releases send it.
    fn released(status: &str, text: &str) -> String {
        let allow = if status.starts_with("405") { "Allow: GET, HEAD\r\n" } else { "" };
        let kind = "Content-Type: text/plain; charset=utf-8";
        format!(
            "HTTP/1.1 {status}\r\n{allow}{kind}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{text}",
            text.len()
        )
    }

    /// Returns a request for `/healthz` whose head has `len` bytes.
    fn head_of(len: usize) -> Vec<u8> {
        let mut head = b"GET /healthz HTTP/1.1\r\nCookie: ".to_vec();
        head.resize(len - 4, b'x');
        [&head[..], b"\r\n\r\n"].concat()
    }

    async fn ask(ready: bool, request: &[u8]) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(serve(listener, Acceptor::default(), Arc::new(OnceLock::from(Fixed(ready)))));
        let answer = ask_on(TcpStream::connect(address).await.unwrap(), request).await;
        server.abort();
        answer
    }

    async fn ask_on(mut socket: impl AsyncRead + AsyncWrite + Unpin, request: &[u8]) -> String {
        socket.write_all(request).await.unwrap();
        let mut answer = String::new();
        // Ignore a read error: a server that closes with unread input resets the connection after
        // its response.
        let _ = socket.read_to_string(&mut answer).await;
        answer
    }

    /// A port that requires TLS and certificates must show no metrics without them. It must still
    /// answer a probe without a certificate, or Kubernetes would restart the node.
    #[tokio::test]
    async fn only_metrics_need_a_client_certificate() {
        let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::generate("test").unwrap());
        let server = authority.issue("server", &["127.0.0.1"]).unwrap();
        let file = |name: &str, text: String| {
            std::fs::write(dir.path().join(name), text).unwrap();
            Some(dir.path().join(name))
        };
        let config = TlsConfig {
            mode: Some(TlsMode::Required),
            cert: file("cert", server.cert_pem),
            key: file("key", server.key_pem),
            client_ca: file("ca", authority.cert_pem()),
            client_certificates: Some(ClientCertificates::Required),
            ..TlsConfig::default()
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(serve(listener, Acceptor::new(&config, None).unwrap(), Arc::new(OnceLock::from(Fixed(true)))));
        for (path, status_over_tls) in [("/healthz", 200), ("/readyz", 200), ("/metrics", 403)] {
            let request = format!("GET {path} HTTP/1.1\r\n\r\n");
            let plain = ask_on(TcpStream::connect(address).await.unwrap(), request.as_bytes()).await;
            assert!(plain.starts_with("HTTP/1.1 426"), "{plain}");
            let secured = connect_unverified(TcpStream::connect(address).await.unwrap()).await.unwrap();
            let secured = ask_on(secured, request.as_bytes()).await;
            assert!(secured.starts_with(&format!("HTTP/1.1 {status_over_tls}")), "{secured}");
        }
        // hyper reads these targets as `/metrics` too.
        for target in ["/metrics#top", "https://node/metrics"] {
            let secured = connect_unverified(TcpStream::connect(address).await.unwrap()).await.unwrap();
            let secured = ask_on(secured, format!("GET {target} HTTP/1.1\r\n\r\n").as_bytes()).await;
            assert!(secured.starts_with("HTTP/1.1 403"), "{secured}");
        }
        let user = Origin::Tls { certificate_names: ["prometheus".to_owned()].into() };
        assert_eq!(refusal("/metrics", &user, &Acceptor::new(&config, None).unwrap()), None);
    }

    /// Probes must distinguish a ready node from one that is only running, and bad requests must
    /// get an error instead of hanging.
    #[tokio::test]
    async fn probes_are_answered_by_path_and_state() {
        assert!(ask(false, b"GET /healthz HTTP/1.1\r\n\r\n").await.starts_with("HTTP/1.1 200"));
        assert!(ask(true, b"GET /readyz HTTP/1.1\r\nHost: x\r\n\r\n").await.contains("broker-a: leader 1"));
        assert!(ask(false, b"GET /readyz HTTP/1.1\r\n\r\n").await.starts_with("HTTP/1.1 503"));
        assert!(ask(true, b"GET /metrics HTTP/1.1\r\n\r\n").await.contains("ledgermq_leads 1"));
        assert!(ask(true, b"GET /etc/passwd HTTP/1.1\r\n\r\n").await.starts_with("HTTP/1.1 404"));
        assert!(ask(true, b"POST /healthz HTTP/1.1\r\n\r\n").await.starts_with("HTTP/1.1 405"));
        assert!(ask(true, b"\x00\x00\r\n\r\n").await.starts_with("HTTP/1.1 400"));
        assert!(ask(true, &[b'x'; HEAD_BYTES_MAX]).await.starts_with("HTTP/1.1 431"));
    }

    /// Probes in shell scripts and load balancers send sloppy requests. The releases answer them,
    /// so a refusal would restart a node after its upgrade.
    #[tokio::test]
    async fn sloppy_probes_get_the_released_response() {
        let many_headers = format!("GET /healthz HTTP/1.1\r\n{}\r\n", "a:\n".repeat(1_300));
        let requests: &[&[u8]] = &[
            b"GET /healthz HTTP/1.0\r\n\r\n",
            b"GET /healthz HTTP/1.0\r\nConnection: keep-alive\r\n\r\n",
            b"GET /healthz\r\n\r\n",
            b"GET /healthz http/1.1 \r\n\r\n",
            b"GET /healthz HTTP/2.0\r\n\r\n",
            b"GET /healthz HTTP/1.1\nHost: x\r\n\r\n",
            b"GET /healthz HTTP/1.1\r\n\r\n\n",
            b"GET /healthz?match[]={job=\"<\xff>\"} and more HTTP/1.1\r\n\r\n",
            b"GET /healthz HTTP/1.1\r\n Host : x\r\nno colon\r\nA: \x01\r\nB: \x00\r\nC: \rd\r\n\tfolded\r\n\r\n",
            b"GET /healthz HTTP/1.1\r\nContent-Length: \r\nTransfer-Encoding: identity\r\n\r\n",
            b"GET /healthz HTTP/1.1\r\nContent-Length: 9\r\nExpect: 100-continue\r\n\r\n",
            b"GET /healthz HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n",
            b"GET /healthz HTTP/1.1\r\n\r\nGET /readyz HTTP/1.1\r\n\r\n",
            many_headers.as_bytes(),
            &head_of(HEAD_BYTES_MAX),
            // The releases let this one time out.
            b"GET /healthz HTTP/1.0\n\n",
        ];
        for request in requests {
            assert_eq!(ask(true, request).await, released("200 OK", STARTED), "{}", request.escape_ascii());
        }
    }

    /// A refusal must tell a person at a terminal what is wrong.
    #[tokio::test]
    async fn refusals_keep_their_released_text() {
        let too_large = released("431 Request Header Fields Too Large", "the request head is over 4096 bytes\n");
        assert_eq!(ask(true, &head_of(HEAD_BYTES_MAX + 1)).await, too_large);
        let head = ask(true, &[b"HEAD", &head_of(HEAD_BYTES_MAX)[3..]].concat()).await;
        assert!(head.ends_with("\r\n\r\n") && too_large.starts_with(&head), "{head}");
        assert_eq!(ask(true, b"hello\r\n\r\n").await, released("400 Bad Request", "not an HTTP request\n"));
        let wrong_method = released("405 Method Not Allowed", "only GET and HEAD\n");
        assert_eq!(ask(true, b"POST /healthz HTTP/1.1\r\nContent-Length: 1\r\n\r\nx").await, wrong_method);
        assert_eq!(ask(true, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await, wrong_method);
    }

    /// `printf ... | nc` closes its sending side while the page is still being made.
    #[tokio::test]
    async fn a_half_closed_socket_gets_its_response() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await.unwrap();
        socket.shutdown().await.unwrap();
        tokio::spawn(serve(listener, Acceptor::default(), Arc::new(OnceLock::from(Fixed(true)))));
        let mut answer = String::new();
        socket.read_to_string(&mut answer).await.unwrap();
        assert!(answer.ends_with("ledgermq_leads 1\n"), "{answer}");
    }

    /// A client that never finishes its request must not keep its connection.
    #[tokio::test(start_paused = true)]
    async fn an_unfinished_request_is_closed() {
        assert_eq!(ask(true, b"GET /healthz HTTP/1.1\r\n").await, "");
    }

    /// A body after the headers of HEAD would be read as the start of the next response.
    #[tokio::test]
    async fn head_gets_the_headers_of_get_and_no_body() {
        for path in ["/healthz", "/readyz", "/metrics?format=text", "/unknown"] {
            let get = ask(true, format!("GET {path} HTTP/1.1\r\n\r\n").as_bytes()).await;
            let head = ask(true, format!("HEAD {path} HTTP/1.1\r\n\r\n").as_bytes()).await;
            let (headers, body) = get.split_once("\r\n\r\n").unwrap();
            assert_eq!((head, body.is_empty()), (format!("{headers}\r\n\r\n"), false));
            assert_eq!(headers.starts_with("HTTP/1.1 200"), path != "/unknown", "{headers}");
        }
    }

    /// A node that waits for its birth must stay alive, get no clients, and say for whom it waits.
    #[tokio::test]
    async fn a_waiting_node_says_for_whom() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (sentence, shown) = watch::channel(String::new());
        tokio::spawn(serve_waiting(listener, Acceptor::default(), shown));
        sentence.send_replace("seed 2 does not answer".to_owned());
        for (path, status, part) in [
            ("/healthz", 200, "waiting: seed 2 does not answer\n"),
            ("/readyz", 503, "seed 2 does not answer\n"),
            ("/metrics", 200, "\nledgermq_waits_for_birth 1\n"),
        ] {
            let request = format!("GET {path} HTTP/1.1\r\n\r\n");
            let answer = ask_on(TcpStream::connect(address).await.unwrap(), request.as_bytes()).await;
            assert!(answer.starts_with(&format!("HTTP/1.1 {status}")) && answer.contains(part), "{answer}");
        }
    }

    /// Idle connections must not lock out a liveness probe, because an unanswered probe restarts
    /// the node.
    #[tokio::test]
    async fn silent_connections_make_room_for_a_probe() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        // The server below gets a timeout so long that it closes no idle connection during the
        // test.
        let node = Arc::new(OnceLock::from(Fixed(true)));
        tokio::spawn(serve_with_timeout(listener, Acceptor::default(), node, Duration::from_secs(3_600)));
        let probed = async {
            let mut silent = Vec::new();
            for _ in 0..2 * CONNECTIONS_MAX {
                silent.push(TcpStream::connect(address).await.unwrap());
            }
            let (mut probe, mut answer) = (TcpStream::connect(address).await.unwrap(), String::new());
            probe.write_all(b"GET /healthz HTTP/1.1\r\n\r\n").await.unwrap();
            probe.read_to_string(&mut answer).await.unwrap();
            assert!(answer.ends_with(STARTED), "{answer}");
            assert_eq!(silent[0].read(&mut [0]).await.unwrap(), 0, "the oldest connection was closed");
        };
        tokio::time::timeout(Duration::from_secs(30), probed).await.expect("the probe is answered");
    }
}

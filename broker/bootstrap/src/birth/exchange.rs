//! One question and its answer, on a connection of their own to the Raft port.
//!
//! ```text
//! question: "BIRT" | version u8 | has a secret u8 | challenge 32 | MAC 32
//! answer:   "birt" | verdict u8 | length u32 | clock i64 | JSON | MAC 32, which covers the question too
//! call:     "BCAL" | checksum of the cluster's name u32; the called node may then put a question
//! ```
//! The exchange is plain TCP, even where Raft uses TLS, so that a node can name a wrong secret as
//! the cause. An answer holds no secret. The challenge keeps an old answer from counting again.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ledgermq_dledger::SideProtocol;
use ledgermq_dledger::log::payload_crc;
use ledgermq_security::Secret;
use ring::aead::{CHACHA20_POLY1305, LessSafeKey, UnboundKey};
use ring::hmac::{self, HMAC_SHA256};
use serde::Serialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::answer::{Answer, Heard, Silence};
use super::error::BirthError;

/// The first bytes of a question. The first byte differs from those of Raft and of TLS.
pub(super) const QUESTION_MAGIC: [u8; 4] = *b"BIRT";
/// The first bytes of a call. The first byte is that of a question.
const CALL_MAGIC: [u8; 4] = *b"BCAL";
const ANSWER_MAGIC: [u8; 4] = *b"birt";
const VERSION: u8 = 1;
const CHALLENGE_LEN: usize = 32;
const MAC_LEN: usize = 32;
/// Length of a question without its MAC.
const QUESTION_LEN: usize = 4 + 1 + 1 + CHALLENGE_LEN;
/// Length of an answer's part before the JSON.
const HEAD_LEN: usize = 4 + 1 + 4 + 8;
/// Maximum length of an answer's JSON. The largest record has less than 64 KiB.
const JSON_LEN_MAX: usize = 256 << 10;
/// The same limit for a meeting, whose answers carry two parcels at most.
const MEETING_JSON_LEN_MAX: usize = 4 << 20;

/// The verdicts. Only [`ANSWERED`] has JSON and a MAC. The others can only make a node wait.
const ANSWERED: u8 = 0;
const OTHER_SECRET: u8 = 1;
const SECRET_NOT_EXPECTED: u8 = 2;
const SECRET_EXPECTED: u8 = 3;
const OTHER_VERSION: u8 = 4;

/// The refusal with which the Raft port of a release without births answers a question.
const OLD_REFUSAL: &[u8; HEAD_LEN] = b"\x01\x13\x00not a LedgerMQ";

/// Maximum time for a name lookup. A resolver needs 5 s to pass over a dead server.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(12);
/// Maximum time to connect to one address, and maximum number of a name's addresses to try.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const ADDRESSES_MAX: usize = 4;
/// Maximum time to connect for a call. A lost packet must not delay the next call for longer.
const CALL_CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum time from the connection to the end of the answer.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of questions in progress before the birth. A further one ends all of them.
const CONNECTIONS_MAX: usize = 64;
/// Pause after a failed accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// An answer whose MAC is right.
pub(super) struct Fetched {
    pub(super) json: Vec<u8>,
    /// How far the answering node's clock is ahead of the asking node's.
    clock_ahead_ms: i64,
}

impl Fetched {
    /// Reads the answer of a node that is in no meeting.
    pub(super) fn heard(self) -> Result<Heard, Silence> {
        let answer = serde_json::from_slice::<Answer>(&self.json).ok().filter(|answer| answer.standing.is_valid());
        answer.map(|answer| Heard { answer, clock_ahead_ms: self.clock_ahead_ms }).ok_or(Silence::OtherVersion)
    }
}

/// The key of the MACs, derived from the cluster secret.
#[derive(Debug, Clone)]
pub(super) struct Key {
    mac: hmac::Key,
    pub(super) has_secret: bool,
}

impl Key {
    /// Without a secret the key is public, and the MAC is only a checksum.
    pub(super) fn new(secret: Option<&Secret>) -> Key {
        let secret_key = hmac::Key::new(HMAC_SHA256, secret.map_or("", Secret::expose).as_bytes());
        let derived = hmac::sign(&secret_key, b"ledgermq birth");
        Key { mac: hmac::Key::new(HMAC_SHA256, derived.as_ref()), has_secret: secret.is_some() }
    }

    /// Returns the key that encrypts the parcels of a meeting.
    pub(super) fn for_parcels(&self) -> LessSafeKey {
        // The MAC of no question or answer equals this one, because those begin with a magic.
        let derived = hmac::sign(&self.mac, b"ledgermq parcels");
        LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, derived.as_ref()).expect("a MAC has 32 bytes"))
    }
}

/// Opens the Raft port.
pub(super) async fn bind(address: SocketAddr) -> Result<TcpListener, BirthError> {
    TcpListener::bind(address).await.map_err(|error| BirthError::Listen { address, error })
}

/// Asks the node at `seed` (`host:port`) how far it has come.
pub(super) async fn ask(seed: &str, key: &Key) -> Result<Heard, Silence> {
    let stream = connect(seed, CONNECT_TIMEOUT).await?;
    within(EXCHANGE_TIMEOUT, fetch_answer(stream, key, JSON_LEN_MAX)).await.map_err(unreachable)??.heard()
}

/// Like [`ask`], but returns the JSON of a meeting's answer unparsed.
pub(super) async fn ask_json(seed: &str, key: &Key) -> Result<Vec<u8>, Silence> {
    let stream = connect(seed, CONNECT_TIMEOUT).await?;
    Ok(within(EXCHANGE_TIMEOUT, fetch_answer(stream, key, MEETING_JSON_LEN_MAX)).await.map_err(unreachable)??.json)
}

/// Offers `answer` to the node at `seed`. Returns once that node has the answer, or the connection
/// has ended. A running node keeps the connection for [`EXCHANGE_TIMEOUT`].
pub(super) async fn call(seed: &str, cluster: &str, key: &Key, answer: Arc<impl Serialize>) {
    let Ok(mut stream) = connect(seed, CALL_CONNECT_TIMEOUT).await else { return };
    if stream.write_all(&[CALL_MAGIC, name_checksum(cluster)].concat()).await.is_ok() {
        reply(stream, key, answer).await;
    }
}

fn name_checksum(cluster: &str) -> [u8; 4] {
    payload_crc(cluster.as_bytes()).to_le_bytes()
}

/// Connects to `seed`. The name is resolved each time.
async fn connect(seed: &str, limit: Duration) -> Result<TcpStream, Silence> {
    let Ok(Ok(addresses)) = timeout(LOOKUP_TIMEOUT, lookup_host(seed)).await else {
        return Err(Silence::Unresolved);
    };
    let mut silence = Silence::Unresolved;
    for address in addresses.take(ADDRESSES_MAX) {
        match within(limit, TcpStream::connect(address)).await {
            Ok(stream) => return Ok(stream),
            Err(error) => silence = unreachable(error),
        }
    }
    Err(silence)
}

async fn fetch_answer(mut stream: TcpStream, key: &Key, len_max: usize) -> io::Result<Result<Fetched, Silence>> {
    let challenge: [u8; CHALLENGE_LEN] = rand::random();
    let mut signed = [&QUESTION_MAGIC[..], &[VERSION, u8::from(key.has_secret)], &challenge].concat();
    stream.write_all(&[&signed, hmac::sign(&key.mac, &signed).as_ref()].concat()).await?;

    let mut head = [0; HEAD_LEN];
    stream.read_exact(&mut head).await?;
    let len = u32::from_le_bytes(head[5..9].try_into().expect("four bytes")) as usize;
    let clock_ms = i64::from_le_bytes(head[9..].try_into().expect("eight bytes"));
    match (head.starts_with(&ANSWER_MAGIC), head[4]) {
        (true, ANSWERED) if len <= len_max => {}
        (true, OTHER_SECRET) => return Ok(Err(Silence::OtherSecret)),
        (true, SECRET_NOT_EXPECTED) => return Ok(Err(Silence::NoSecretThere)),
        (true, SECRET_EXPECTED) => return Ok(Err(Silence::NoSecretHere)),
        (true, _) => return Ok(Err(Silence::OtherVersion)),
        (false, _) if head == *OLD_REFUSAL => return Ok(Err(Silence::OldRelease)),
        (false, _) => return Ok(Err(Silence::OtherProgram)),
    }
    let mut rest = vec![0; len + MAC_LEN];
    stream.read_exact(&mut rest).await?;
    let (json, mac) = rest.split_at(len);
    signed.extend_from_slice(&head);
    signed.extend_from_slice(json);
    if hmac::verify(&key.mac, &signed, mac).is_err() {
        return Ok(Err(Silence::OtherSecret));
    }
    Ok(Ok(Fetched { json: json.to_vec(), clock_ahead_ms: clock_ms.saturating_sub(clock_now_ms()) }))
}

/// Answers the questions on `listener` with the newest of `answers`, until the future is dropped.
/// `note_call` gets the address of each caller of `cluster`, and its answer if it has given one. A
/// node that dials for Raft counts as a caller without an answer.
pub(super) async fn serve(
    listener: &TcpListener,
    cluster: &str,
    key: &Key,
    answers: watch::Receiver<Arc<impl Serialize + Send + Sync + 'static>>,
    note_call: impl Fn(IpAddr, Option<Fetched>) + Clone + Send + Sync + 'static,
) -> ! {
    let own_name = name_checksum(cluster);
    let mut connections = JoinSet::new();
    loop {
        let Ok((mut stream, from)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        while connections.try_join_next().is_some() {}
        // A seed needs its connection for a moment, and asks again. Idle connections must not keep
        // the seeds out.
        if connections.len() >= CONNECTIONS_MAX {
            connections.shutdown().await;
        }
        let (key, answers, note_call) = (key.clone(), answers.clone(), note_call.clone());
        let from = from.ip().to_canonical();
        // The other side reports a failed exchange. A log line would let strangers fill the log.
        connections.spawn(within(EXCHANGE_TIMEOUT, async move {
            match read_word(&mut stream).await? {
                QUESTION_MAGIC => answer_question(stream, &key, || Arc::clone(&answers.borrow())).await?,
                CALL_MAGIC => {
                    let called_name = read_word(&mut stream).await?;
                    if called_name == own_name {
                        note_call(from, fetch_answer(stream, &key, JSON_LEN_MAX).await.ok().and_then(Result::ok));
                    }
                }
                [first, ..] if SideProtocol::is_peers_first_byte(first) => note_call(from, None),
                _ => {}
            }
            Ok(())
        }));
    }
}

/// Serves one connection of a running node.
pub(super) async fn reply(mut stream: TcpStream, key: &Key, answer: Arc<impl Serialize>) {
    let exchange = async {
        match read_word(&mut stream).await? {
            QUESTION_MAGIC => answer_question(stream, key, || answer).await,
            // Hold the call, so that running nodes call each other rarely. The caller sends nothing
            // after the name, and notices at once when this process ends.
            CALL_MAGIC => stream.read_exact(&mut [0; 4 + 1]).await.map(drop),
            _ => Ok(()),
        }
    };
    let _ = within(EXCHANGE_TIMEOUT, exchange).await;
}

async fn read_word(stream: &mut TcpStream) -> io::Result<[u8; 4]> {
    let mut word = [0; 4];
    stream.read_exact(&mut word).await?;
    Ok(word)
}

/// Answers the question whose first bytes have been read. `answer` is called after the question has
/// arrived, so that the answer is never older than the question.
async fn answer_question<A: Serialize>(
    mut stream: TcpStream,
    key: &Key,
    answer: impl FnOnce() -> Arc<A>,
) -> io::Result<()> {
    let mut question = [0; QUESTION_LEN + MAC_LEN];
    let (magic, rest) = question.split_at_mut(QUESTION_MAGIC.len());
    magic.copy_from_slice(&QUESTION_MAGIC);
    stream.read_exact(rest).await?;
    let (signed, mac) = question.split_at(QUESTION_LEN);
    let verdict = match (signed[4], signed[5] != 0, key.has_secret) {
        (VERSION, true, false) => SECRET_NOT_EXPECTED,
        (VERSION, false, true) => SECRET_EXPECTED,
        (VERSION, ..) if hmac::verify(&key.mac, signed, mac).is_ok() => ANSWERED,
        (VERSION, ..) => OTHER_SECRET,
        _ => OTHER_VERSION,
    };
    let mut out = [&ANSWER_MAGIC[..], &[verdict]].concat();
    if verdict == ANSWERED {
        let json = serde_json::to_vec(&*answer()).expect("the keys of an answer are strings");
        out.extend_from_slice(&(json.len() as u32).to_le_bytes());
        out.extend_from_slice(&clock_now_ms().to_le_bytes());
        out.extend_from_slice(&json);
        let mac = hmac::sign(&key.mac, &[signed, &out].concat());
        out.extend_from_slice(mac.as_ref());
    } else {
        out.resize(HEAD_LEN, 0);
    }
    stream.write_all(&out).await
}

async fn within<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(limit, work).await.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()))
}

fn unreachable(error: io::Error) -> Silence {
    Silence::Unreachable(match error.kind() {
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => "it closes the connection".to_owned(),
        kind => kind.to_string(),
    })
}

fn clock_now_ms() -> i64 {
    let since_1970 = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    i64::try_from(since_1970.as_millis()).unwrap_or(i64::MAX)
}

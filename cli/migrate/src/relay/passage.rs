//! One client's connection, with a connection of its own to the broker that is in charge.
//!
//! The client's connection outlives a change of broker. The new broker then gets the client's last
//! heartbeat, and the client gets an empty answer to each long poll, so that it asks again.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use ledgermq_protocol::consumer_list::ConsumerList;
use ledgermq_protocol::heartbeat::HeartbeatData;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::lock::LockBatchResponse;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::request_code::RequestCode as Code;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::{Instant, sleep_until, timeout};

use super::board::{Board, Course, Heartbeat, View};
use super::wire::{Frame, READ_BYTES, dial};

/// One side is not read while this many bytes wait for the other.
const QUEUED_BYTES_MAX: usize = 256 << 10;

/// A client is not read while this many of its requests are open.
const OPEN_MAX: usize = 65_536;

/// Every client has given a request up after this time.
const REQUEST_LIFE: Duration = Duration::from_secs(60);

/// A request that stays unanswered for this time no longer delays a cut-over.
const BUSY_LIFE: Duration = Duration::from_secs(10);

/// A broker closes a silent connection after this time, and so does the relay.
const IDLE_MAX: Duration = Duration::from_secs(120);

/// In a retreat, a client that has been silent for this time has gone back to the source.
const MOVED_AFTER: Duration = Duration::from_secs(3);

const DIAL_PAUSE: Duration = Duration::from_millis(100);
const TICK: Duration = Duration::from_secs(1);

/// Maximum number of remembered requests by which a client has left one of its groups.
const FAREWELLS_MAX: usize = 1_024;

/// A request that the broker has not answered.
#[derive(Debug)]
struct Open {
    at: Instant,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    /// A pull, with the answer that it has found nothing.
    Pull(RemotingCommand),
    /// A pop or a notification, with such an answer.
    Poll(RemotingCommand),
    Lock(Frame),
    MemberList,
    /// The relay has repeated the request, and the client has its answer already.
    Repeated,
    Other,
}

/// The bytes on their way to and from one side.
#[derive(Debug, Default)]
struct Buffers {
    incoming: BytesMut,
    outgoing: BytesMut,
}

struct Passage {
    board: Arc<Board>,
    view: Arc<Mutex<View>>,
    client: Buffers,
    broker: Buffers,
    open: HashMap<i32, Open>,
    /// The requests by which the client has left groups since its last heartbeat.
    farewells: Vec<Frame>,
    /// Whether the broker lacks the last heartbeat.
    is_withheld: bool,
    /// Whether the peer is a producer or a consumer, and not a tool or a slave.
    is_application: bool,
    /// Whether the client has closed its connection.
    has_left: bool,
}

/// Serves a client until it leaves, falls silent or breaks the protocol.
pub(super) async fn serve(board: Arc<Board>, mut socket: TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let (client, mut first) = (socket.peer_addr()?, [0]);
    timeout(IDLE_MAX, socket.peek(&mut first)).await??;
    let view = board.add(client);
    // A frame begins with a length below 16 MiB. Anything else is taken for TLS.
    if first != [0] {
        view.lock().is_opaque = true;
        let (mut course, began_on) = (board.course.subscribe(), board.course());
        let mut broker = dial(&began_on.broker).await?;
        return tokio::select! {
            copied = tokio::io::copy_bidirectional(&mut socket, &mut broker) => copied.map(drop),
            _ = course.wait_for(|course| course.broker != began_on.broker) => Ok(()),
        };
    }
    let (client, broker, open, farewells) = Default::default();
    let (is_withheld, is_application, has_left) = (false, false, false);
    Passage { board, view, client, broker, open, farewells, is_withheld, is_application, has_left }.run(socket).await
}

impl Passage {
    async fn run(mut self, socket: TcpStream) -> io::Result<()> {
        let ((mut from_client, mut to_client), mut courses) = (socket.into_split(), self.board.course.subscribe());
        let mut broker: Option<(OwnedReadHalf, OwnedWriteHalf)> = None;
        let mut course = Arc::clone(&courses.borrow_and_update());
        let [mut heard_at, mut dial_at, mut tick_at] = [Instant::now(); 3];
        loop {
            if broker.is_none() && dial_at <= Instant::now() {
                broker = self.connect(&course).await;
                dial_at = Instant::now() + DIAL_PAUSE;
            }
            if broker.is_some() && !course.is_held {
                self.pass_requests()?;
            }
            let is_sent = broker.is_some() && !course.is_held && self.broker.outgoing.is_empty();
            if self.has_left && (is_sent || self.client.incoming.is_empty() && self.broker.outgoing.is_empty()) {
                return Ok(());
            }
            if course.is_held {
                self.view.lock().settled_on = self.is_settled().then(|| Arc::clone(&course));
            }

            let is_stuck = course.is_held || broker.is_none() || self.open.len() >= OPEN_MAX;
            let queued = if is_stuck { self.client.incoming.len() } else { self.broker.outgoing.len() };
            let reads_broker = self.client.outgoing.len() < QUEUED_BYTES_MAX;
            let reads_client = !self.has_left && queued < QUEUED_BYTES_MAX && reads_broker;
            let (from_broker, to_broker) = broker.as_mut().map(|(from, to)| (from, to)).unzip();
            let wake_at = if from_broker.is_none() { dial_at.min(tick_at) } else { tick_at };
            let mut hangs_up = false;
            tokio::select! {
                Ok(()) = courses.changed() => {
                    let before = std::mem::replace(&mut course, Arc::clone(&courses.borrow_and_update()));
                    (hangs_up, dial_at) = (before.broker != course.broker, Instant::now());
                    // A pull must not return what the source stores behind the cut.
                    self.end_polls(|kind| course.is_held && matches!(kind, Kind::Pull(_)))?;
                }
                read = read(Some(&mut from_client), &mut self.client.incoming), if reads_client => {
                    (self.has_left, heard_at) = (read.is_err(), Instant::now());
                }
                read = read(from_broker, &mut self.broker.incoming), if reads_broker => {
                    hangs_up = read.and_then(|()| self.pass_responses()).is_err();
                }
                written = write(to_broker, &mut self.broker.outgoing) => hangs_up = written.is_err(),
                written = write(Some(&mut to_client), &mut self.client.outgoing) => {
                    if written.is_err() {
                        self.client.outgoing.clear();
                    }
                }
                () = sleep_until(wake_at) => {}
            }
            if tick_at <= Instant::now() {
                tick_at = Instant::now() + TICK;
                if heard_at.elapsed() > IDLE_MAX || heard_at.elapsed() > MOVED_AFTER && self.has_gone_back(&course) {
                    return Ok(());
                }
                self.open.retain(|_, open| open.at.elapsed() < REQUEST_LIFE);
                if self.is_withheld && broker.is_some() {
                    self.introduce(false);
                }
            }
            if hangs_up {
                self.end_polls(|_| true)?;
                // The other requests get no answer: Go's client takes a refused send-back for a
                // success.
                (broker, self.broker, self.open) = (None, Buffers::default(), HashMap::new());
            }
        }
    }

    async fn connect(&mut self, course: &Course) -> Option<(OwnedReadHalf, OwnedWriteHalf)> {
        let socket = dial(&course.broker).await.ok()?;
        self.view.lock().alias = socket.local_addr().ok();
        self.introduce(false);
        Some(socket.into_split())
    }

    /// Tells the broker which groups the client belongs to.
    fn introduce(&mut self, is_urgent: bool) {
        let heartbeat = self.view.lock().heartbeat.clone().filter(Heartbeat::is_fresh);
        self.is_withheld = !is_urgent && heartbeat.as_ref().is_some_and(|heartbeat| self.board.withholds(heartbeat));
        let Some(heartbeat) = heartbeat.filter(|_| !self.is_withheld) else { return };
        for Frame { bytes, command } in [&heartbeat.frame].into_iter().chain(&self.farewells) {
            self.broker.outgoing.extend_from_slice(bytes);
            self.open.insert(command.opaque, Open { at: Instant::now(), kind: Kind::Repeated });
        }
    }

    fn is_settled(&self) -> bool {
        let is_busy =
            |open: &Open| !matches!(open.kind, Kind::Pull(_) | Kind::Poll(_)) && open.at.elapsed() < BUSY_LIFE;
        self.broker.outgoing.is_empty() && !self.open.values().any(is_busy)
    }

    /// Whether the source would list the client twice if this connection stayed.
    fn has_gone_back(&self, course: &Course) -> bool {
        let heartbeat = (course.is_retreat && self.open.is_empty()).then(|| self.view.lock().heartbeat.clone());
        heartbeat.flatten().is_some_and(|heartbeat| self.board.is_direct(&heartbeat))
    }

    fn pass_requests(&mut self) -> io::Result<()> {
        while self.open.len() < OPEN_MAX
            && let Some(frame) = Frame::take(&mut self.client.incoming)?
        {
            let request = &frame.command;
            // A client that has left may have repeated its request on another connection.
            if self.has_left && !request.is_oneway() {
                continue;
            }
            let kind = (!request.is_response()).then(|| self.note(&frame));
            if request.code == Code::HEART_BEAT && !request.is_response() && self.is_withheld {
                let answer = RemotingCommand { version: request.version, ..answer(request, ResponseCode::SUCCESS) };
                self.client.outgoing.extend_from_slice(&Frame::of(answer)?.bytes);
                continue;
            }
            if let Some(kind) = kind.filter(|_| gets_an_answer(request)) {
                self.open.insert(request.opaque, Open { at: Instant::now(), kind });
            }
            self.broker.outgoing.extend_from_slice(&frame.bytes);
        }
        Ok(())
    }

    /// Remembers what a new broker would need to know of a request.
    fn note(&mut self, frame: &Frame) -> Kind {
        let request = &frame.command;
        let kind = match request.code {
            Code::PULL_MESSAGE | Code::LITE_PULL_MESSAGE => Kind::Pull(nothing_pulled(request)),
            Code::POP_MESSAGE => Kind::Poll(answer(request, ResponseCode::POLLING_TIMEOUT)),
            Code::NOTIFICATION => Kind::Poll(answer(request, ResponseCode::SUCCESS).with_ext("hasMsg", "false")),
            Code::LOCK_BATCH_MQ => Kind::Lock(frame.clone()),
            Code::GET_CONSUMER_LIST_BY_GROUP => Kind::MemberList,
            _ => Kind::Other,
        };
        match request.code {
            Code::HEART_BEAT => self.note_heartbeat(frame),
            Code::UNLOCK_BATCH_MQ => self.board.locks.note(frame.clone()),
            Code::UNREGISTER_CLIENT if self.farewells.len() < FAREWELLS_MAX => self.farewells.push(frame.clone()),
            Code::SEND_MESSAGE | Code::SEND_MESSAGE_V2 | Code::SEND_BATCH_MESSAGE => self.is_application = true,
            _ => self.is_application |= !matches!(kind, Kind::Other),
        }
        // A producer answers a transaction check where it came from, even after it has moved on.
        if self.is_application && request.code != Code::END_TRANSACTION {
            self.board.note_use();
        }
        kind
    }

    fn note_heartbeat(&mut self, frame: &Frame) {
        (self.is_application, self.is_withheld) = (true, false);
        let Some(data) = HeartbeatData::from_json(&frame.command.body).ok().filter(|data| !data.without_sub) else {
            // A short heartbeat only confirms the last whole one.
            return self.view.lock().heartbeat.iter_mut().for_each(|heartbeat| heartbeat.at = Instant::now());
        };
        let consumer_groups = data.consumer_data_set.into_iter().map(|consumer| consumer.group_name).collect();
        let heartbeat =
            Heartbeat { client_id: data.client_id, consumer_groups, frame: frame.clone(), at: Instant::now() };
        self.is_withheld = self.board.withholds(&heartbeat);
        self.view.lock().heartbeat = Some(heartbeat);
        self.farewells.clear();
    }

    fn pass_responses(&mut self) -> io::Result<()> {
        while let Some(mut frame) = Frame::take(&mut self.broker.incoming)? {
            let response = &frame.command;
            if response.is_response() {
                if self.is_withheld
                    && matches!(
                        response.code,
                        ResponseCode::SUBSCRIPTION_NOT_EXIST | ResponseCode::SUBSCRIPTION_NOT_LATEST
                    )
                {
                    self.introduce(true);
                }
                match self.open.remove(&response.opaque).map(|open| open.kind) {
                    None | Some(Kind::Repeated) => continue,
                    Some(Kind::Lock(request)) if grants_a_lock(response) => self.board.locks.note(request),
                    Some(Kind::MemberList) => frame = without_twins(frame)?,
                    Some(_) => {}
                }
            }
            self.client.outgoing.extend_from_slice(&frame.bytes);
        }
        Ok(())
    }

    /// Answers the chosen long polls in the broker's place.
    fn end_polls(&mut self, chosen: impl Fn(&Kind) -> bool) -> io::Result<()> {
        for (_, open) in self.open.extract_if(|_, open| chosen(&open.kind)) {
            if let Kind::Pull(answer) | Kind::Poll(answer) = open.kind {
                self.client.outgoing.extend_from_slice(&Frame::of(answer)?.bytes);
            }
        }
        Ok(())
    }
}

/// Reads some bytes. The end of the stream is an error. Never returns without a socket.
async fn read(socket: Option<&mut OwnedReadHalf>, buffer: &mut BytesMut) -> io::Result<()> {
    let Some(socket) = socket else { return std::future::pending().await };
    buffer.reserve(READ_BYTES);
    if socket.read_buf(buffer).await? == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
}

/// Writes some bytes. Never returns without a socket, or without bytes.
async fn write(socket: Option<&mut OwnedWriteHalf>, buffer: &mut BytesMut) -> io::Result<()> {
    let Some(socket) = socket.filter(|_| !buffer.is_empty()) else { return std::future::pending().await };
    socket.write_buf(buffer).await.map(drop)
}

/// Go's client does not mark its one-way requests, and RocketMQ does not answer an undecided end of
/// a transaction.
fn gets_an_answer(request: &RemotingCommand) -> bool {
    let is_undecided = request.code == Code::END_TRANSACTION && request.ext.get("commitOrRollback") == Some("0");
    !request.is_oneway() && !is_undecided
}

fn answer(request: &RemotingCommand, code: i32) -> RemotingCommand {
    RemotingCommand::response_to(request, code)
}

fn nothing_pulled(pull: &RemotingCommand) -> RemotingCommand {
    let offset = pull.ext.get("queueOffset").and_then(|it| it.parse::<i64>().ok()).unwrap_or(0).to_string();
    let fields =
        [("suggestWhichBrokerId", "0"), ("nextBeginOffset", &offset), ("minOffset", "0"), ("maxOffset", &offset)];
    fields.into_iter().fold(answer(pull, ResponseCode::PULL_NOT_FOUND), |it, (name, value)| it.with_ext(name, value))
}

fn grants_a_lock(response: &RemotingCommand) -> bool {
    LockBatchResponse::from_json(&response.body).is_ok_and(|granted| !granted.lock_ok_mq_set.is_empty())
}

/// RocketMQ lists a consumer once for each of its connections, and no member would read the queues
/// of the second entry.
fn without_twins(response: Frame) -> io::Result<Frame> {
    let Ok(listed) = ConsumerList::from_json(&response.command.body) else { return Ok(response) };
    let consumer_id_list = BTreeSet::from_iter(listed.consumer_id_list).into_iter().collect();
    Frame::of(response.command.with_body(ConsumerList { consumer_id_list }.to_json()))
}

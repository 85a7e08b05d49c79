//! A relay's connections between clients and brokers that the tests play, on real sockets.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::request_code::RequestCode as Code;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::board::{Board, Course};
use super::port::Port;
use super::wire::Frame;

/// Time in which something wrong would show.
const MOMENT: Duration = Duration::from_millis(100);

const HEARTBEAT: &str = r#"{"clientID":"c1","consumerDataSet":[{"groupName":"g"}]}"#;

/// One end of a connection.
pub(crate) struct End(TcpStream, BytesMut);

impl End {
    pub(crate) async fn accept(listener: &TcpListener) -> End {
        End(listener.accept().await.unwrap().0, BytesMut::new())
    }

    pub(crate) async fn send(&mut self, command: RemotingCommand) {
        self.0.write_all(&Frame::of(command).unwrap().bytes).await.unwrap();
    }

    async fn ask(&mut self, code: i32, opaque: i32, body: &'static str) {
        self.send(RemotingCommand::request(code, opaque).with_ext("queueOffset", "7").with_body(body)).await;
    }

    pub(crate) async fn next(&mut self) -> RemotingCommand {
        loop {
            if let Some(frame) = Frame::take(&mut self.1).unwrap() {
                return frame.command;
            }
            assert!(self.0.read_buf(&mut self.1).await.unwrap() > 0, "the connection has ended");
        }
    }

    /// Takes the next request, which must have this code, and answers it.
    pub(crate) async fn serve(&mut self, code: i32, answer: i32, body: &'static str) {
        let request = self.next().await;
        assert_eq!(request.code, code);
        self.send(RemotingCommand::response_to(&request, answer).with_body(body)).await;
    }
}

struct Scene {
    board: Arc<Board>,
    address: String,
    listener: TcpListener,
    _tasks: JoinSet<()>,
}

pub(crate) async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

impl Scene {
    async fn new() -> Scene {
        let ((listener, broker), mut tasks) = (listen().await, JoinSet::new());
        let board = Arc::new(Board::new(Course { broker, is_held: false, is_promoted: false, is_retreat: false }));
        let port = Port::open([127, 0, 0, 1].into(), 0).await.unwrap();
        let address = port.address.to_string();
        port.serve(&board, &mut tasks);
        Scene { board, address, listener, _tasks: tasks }
    }

    /// Returns a client that has sent this request, and the source's end of its connection.
    async fn connect(&self, code: i32, body: &'static str) -> (End, End) {
        let mut client = End(TcpStream::connect(&self.address).await.unwrap(), BytesMut::new());
        client.ask(code, 1, body).await;
        (client, End::accept(&self.listener).await)
    }
}

/// An open send must end at the source, and a held one must reach only LedgerMQ. A pull must not
/// return what the source stores after the cut.
#[tokio::test]
async fn a_cut_over_passes_each_request_to_one_side() {
    let (scene, (target, leader)) = (Scene::new().await, listen().await);
    let (mut client, mut source) = scene.connect(Code::HEART_BEAT, HEARTBEAT).await;
    source.serve(Code::HEART_BEAT, 0, "").await;
    assert_eq!(client.next().await.opaque, 1);
    for (opaque, code) in (2..).zip([Code::PULL_MESSAGE, Code::POP_MESSAGE, Code::SEND_MESSAGE]) {
        client.ask(code, opaque, "").await;
    }
    let (pull, _pop, send) = (source.next().await, source.next().await, source.next().await);
    // The source never answers this request, which must not keep the relay busy.
    client.send(RemotingCommand::request(Code::END_TRANSACTION, 9).with_ext("commitOrRollback", "0")).await;
    source.next().await;

    scene.board.steer(|course| course.is_held = true);
    let empty = client.next().await;
    assert_eq!(
        (empty.opaque, empty.code, empty.ext.get("nextBeginOffset")),
        (2, ResponseCode::PULL_NOT_FOUND, Some("7"))
    );
    client.ask(Code::SEND_MESSAGE, 5, "held").await;
    assert!(timeout(MOMENT, scene.board.settled()).await.is_err(), "a send is open");
    source.send(RemotingCommand::response_to(&pull, 0).with_body("behind the cut")).await;
    source.send(RemotingCommand::response_to(&send, 0)).await;
    assert_eq!(client.next().await.opaque, 4);
    timeout(50 * MOMENT, scene.board.settled()).await.unwrap();

    scene.board.steer(|course| (course.broker, course.is_promoted) = (leader, true));
    let mut target = End::accept(&target).await;
    assert!(timeout(MOMENT, scene.board.settled()).await.is_err(), "LedgerMQ does not know the member yet");
    target.serve(Code::HEART_BEAT, 0, "").await;
    scene.board.settled().await;
    assert!(timeout(MOMENT, target.next()).await.is_err());
    scene.board.steer(|course| course.is_held = false);
    target.serve(Code::SEND_MESSAGE, 0, "").await;
    let answers = [client.next().await, client.next().await].map(|answer| (answer.opaque, answer.code));
    assert_eq!(answers, [(3, ResponseCode::POLLING_TIMEOUT), (5, 0)]);
    assert_eq!(source.0.read_buf(&mut source.1).await.unwrap(), 0, "the source has got a held request");
}

/// A second entry in the source's member list would leave queues without a reader.
#[tokio::test]
async fn no_consumer_is_listed_twice() {
    let scene = Scene::new().await;
    scene.board.set_direct(HashSet::from([("g".to_owned(), "c1".to_owned())]));
    let (mut client, mut source) = scene.connect(Code::HEART_BEAT, HEARTBEAT).await;
    assert_eq!(client.next().await.code, ResponseCode::SUCCESS);
    client.ask(Code::GET_CONSUMER_LIST_BY_GROUP, 2, "").await;
    source.serve(Code::GET_CONSUMER_LIST_BY_GROUP, 0, r#"{"consumerIdList":["c2","c1","c2"]}"#).await;
    assert_eq!(client.next().await.body, r#"{"consumerIdList":["c1","c2"]}"#);

    client.ask(Code::PULL_MESSAGE, 3, "").await;
    source.serve(Code::PULL_MESSAGE, ResponseCode::SUBSCRIPTION_NOT_LATEST, "").await;
    assert_eq!(source.next().await.body, HEARTBEAT, "the source needs the new subscription");
}

/// A refused lock must not be repeated, or its client could take the queue from the owner.
#[tokio::test]
async fn only_granted_locks_move() {
    const ASKED: [&str; 2] =
        [r#"{"clientId":"loser","consumerGroup":"g"}"#, r#"{"clientId":"owner","consumerGroup":"g"}"#];
    let (scene, (target, leader)) = (Scene::new().await, listen().await);
    for (asked, granted) in
        ASKED.into_iter().zip(["{}", r#"{"lockOKMQSet":[{"topic":"T","brokerName":"b","queueId":0}]}"#])
    {
        let (mut client, mut source) = scene.connect(Code::LOCK_BATCH_MQ, asked).await;
        source.serve(Code::LOCK_BATCH_MQ, 0, granted).await;
        assert_eq!(client.next().await.body, granted);
    }
    let serve = async {
        let mut target = End::accept(&target).await;
        let request = target.next().await;
        target.send(RemotingCommand::response_to(&request, 0)).await;
        request.body
    };
    let (repeated, body) = tokio::join!(scene.board.locks.repeat_at(&leader), serve);
    assert_eq!((repeated.is_ok(), &body[..]), (true, ASKED[1].as_bytes()));
}

/// A client with TLS must go on working with the source, and must show as an obstacle.
#[tokio::test]
async fn an_encrypted_connection_passes_unread() {
    let (scene, hello, mut got) = (Scene::new().await, [0x16, 3, 1], [0; 3]);
    let mut client = TcpStream::connect(&scene.address).await.unwrap();
    client.write_all(&hello).await.unwrap();
    let mut source = End::accept(&scene.listener).await;
    source.0.read_exact(&mut got).await.unwrap();
    assert_eq!((got, scene.board.each(|view| Some(view.is_opaque))), (hello, vec![true]));
}

//! Frames that keep their bytes. The relay passes a request on unchanged, so its signature holds.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::frame::{self, FrameLimits};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const DIAL_PATIENCE: Duration = Duration::from_secs(1);
const ANSWER_PATIENCE: Duration = Duration::from_secs(3);

/// Size of one read from a socket.
pub(super) const READ_BYTES: usize = 16 << 10;

/// A command with the bytes that it came in.
#[derive(Debug, Clone)]
pub(super) struct Frame {
    pub(super) bytes: Bytes,
    pub(super) command: RemotingCommand,
}

impl Frame {
    pub(super) fn of(command: RemotingCommand) -> io::Result<Frame> {
        let mut bytes = BytesMut::new();
        frame::encode(&command, &mut bytes).map_err(io::Error::other)?;
        Ok(Frame { bytes: bytes.freeze(), command })
    }

    /// Takes a frame off the front of `buffer`, once it is whole. The frame does not keep the
    /// buffer alive.
    pub(super) fn take(buffer: &mut BytesMut) -> io::Result<Option<Frame>> {
        let limits = FrameLimits::for_answers();
        let head = frame::peek(buffer, &limits).map_err(io::Error::other)?;
        let Some(bytes) = head.and_then(|head| buffer.get(..head.frame_len)).map(Bytes::copy_from_slice) else {
            return Ok(None);
        };
        let Some(command) = frame::decode(buffer, &limits).map_err(io::Error::other)? else { return Ok(None) };
        let body = bytes.slice(bytes.len() - command.body.len()..);
        Ok(Some(Frame { bytes, command: command.with_body(body) }))
    }
}

pub(super) async fn dial(address: &str) -> io::Result<TcpStream> {
    let socket = timeout(DIAL_PATIENCE, TcpStream::connect(address)).await??;
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// A connection of the relay's own, with one request at a time. It opens at the first request, and
/// again after a failure.
#[derive(Debug)]
pub(super) struct Line {
    address: String,
    socket: Option<(TcpStream, BytesMut)>,
}

impl Line {
    pub(super) fn to(address: &str) -> Line {
        Line { address: address.to_owned(), socket: None }
    }

    pub(super) fn close(&mut self) {
        self.socket = None;
    }

    /// Sends a request and returns its response.
    pub(super) async fn ask(&mut self, request: &Frame) -> io::Result<RemotingCommand> {
        let (mut socket, mut buffer) = match self.socket.take() {
            Some(open) => open,
            None => (dial(&self.address).await?, BytesMut::new()),
        };
        let exchange = async {
            socket.write_all(&request.bytes).await?;
            loop {
                match Frame::take(&mut buffer)? {
                    Some(Frame { command, .. }) if command.is_response() => return Ok(command),
                    Some(_) => {}
                    None => {
                        buffer.reserve(READ_BYTES);
                        if socket.read_buf(&mut buffer).await? == 0 {
                            return Err(io::Error::from(io::ErrorKind::UnexpectedEof));
                        }
                    }
                }
            }
        };
        let answer = timeout(ANSWER_PATIENCE, exchange).await??;
        self.socket = Some((socket, buffer));
        Ok(answer)
    }
}

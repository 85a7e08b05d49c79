//! Answers that are lost on their way: a name server and brokers in front of the real ones, through which a client reaches the
//! cluster.
//!
//! ```text
//! client -- route? --> its name server --> the cluster's      the route, with other addresses in it
//! client -- send ----> its broker -------> the cluster's      some acknowledgements do not come back
//! ```
//! Only acknowledgements of sends are lost: mostly in silence, so that the call runs out of time, and every fifth with its connection,
//! so that all calls on it fail at once and the client itself tries again.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::cluster::{Cluster, await_that};

/// Longest frame that passes.
const FRAME_MAX: usize = 16 << 20;

/// One lost acknowledgement in so many takes its connection with it.
const CLOSES_ONE_IN: u64 = 5;

/// A field that only the answer to a send has.
const SEND_ANSWER: &[u8] = b"\"msgId\"";

/// The way through which answers are lost. It stands until the test's process ends.
#[derive(Debug)]
pub struct Lossy {
    namesrv: String,
    answers: Arc<AtomicU64>,
    lost: Arc<AtomicU64>,
}

/// What becomes of the frames that come back.
#[derive(Clone)]
enum Way {
    /// Addresses are replaced by others of the same length.
    Route(Arc<Vec<(String, String)>>),
    /// One acknowledgement in so many is lost.
    Lose { one_in: u64, answers: Arc<AtomicU64>, lost: Arc<AtomicU64> },
}

impl Lossy {
    /// Stands in front of all nodes of `cluster`, and loses one acknowledgement in `one_in`.
    ///
    /// # Errors
    /// When there are no ports.
    pub fn start(cluster: &Cluster, one_in: u64) -> Result<Lossy> {
        let (answers, lost) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
        let mut addresses = Vec::new();
        for node in cluster.nodes()? {
            for address in node.groups.values() {
                let way = Way::Lose { one_in, answers: Arc::clone(&answers), lost: Arc::clone(&lost) };
                let own = listen(address, way)?;
                ensure!(own.len() == address.len(), "{own} does not fit into the place of {address}");
                addresses.push((address.clone(), own));
            }
        }
        let namesrv = listen(cluster.namesrv(), Way::Route(Arc::new(addresses)))?;
        Ok(Lossy { namesrv, answers, lost })
    }

    /// The name server for clients.
    pub fn namesrv(&self) -> &str {
        &self.namesrv
    }

    /// Waits until so many acknowledgements have come through: a client's history of many sends takes long to read.
    ///
    /// # Errors
    /// When none has come for `patience`. A busy machine may need any time for all of them.
    pub fn await_acks(&self, count: usize, patience: Duration) -> Result<()> {
        loop {
            let passed = self.acks();
            if passed >= count {
                return Ok(());
            }
            await_that(&format!("more than {passed} of {count} acknowledgements"), patience, || {
                Ok(self.acks() > passed)
            })?;
        }
    }

    /// Acknowledgements that have come through so far.
    pub fn acks(&self) -> usize {
        (self.answers.load(Ordering::Relaxed) - self.lost()) as usize
    }

    /// Acknowledgements that were lost so far.
    pub fn lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }
}

/// Passes connections on to `address`; returns where.
fn listen(address: &str, way: Way) -> Result<String> {
    let to: SocketAddr = address.parse().with_context(|| format!("not an address: {address}"))?;
    let listener = TcpListener::bind(("127.0.0.1", 0))?;
    let own = listener.local_addr()?.to_string();
    std::thread::Builder::new().name("lossy".into()).spawn(move || {
        for client in listener.incoming().flatten() {
            let way = way.clone();
            // A node that is dead is dead for its clients, too: their connection ends.
            let Ok(server) = TcpStream::connect(to) else { continue };
            std::thread::spawn(move || drop(pass(&client, &server, &way)));
        }
    })?;
    Ok(own)
}

/// Passes everything on both ways until one side ends.
fn pass(client: &TcpStream, server: &TcpStream, way: &Way) -> Result<()> {
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut asks, mut asked) = (client.try_clone()?, server.try_clone()?);
    let there = std::thread::spawn(move || {
        let _ = std::io::copy(&mut asks, &mut asked);
        let _ = asked.shutdown(Shutdown::Both);
    });
    let back = answers(client, server, way);
    let _ = (client.shutdown(Shutdown::Both), server.shutdown(Shutdown::Both));
    let _ = there.join();
    back
}

fn answers(mut client: &TcpStream, mut server: &TcpStream, way: &Way) -> Result<()> {
    loop {
        let mut frame = vec![0; 4];
        server.read_exact(&mut frame)?;
        let length = u32::from_be_bytes([frame[0], frame[1], frame[2], frame[3]]) as usize;
        ensure!(length <= FRAME_MAX, "a frame of {length} bytes");
        frame.resize(4 + length, 0);
        server.read_exact(&mut frame[4..])?;
        match way {
            Way::Route(addresses) => addresses.iter().for_each(|(from, to)| replace(&mut frame, from, to)),
            Way::Lose { one_in, answers, lost } => {
                let is_send = frame.windows(SEND_ANSWER.len()).any(|part| part == SEND_ANSWER);
                if is_send && answers.fetch_add(1, Ordering::Relaxed) % one_in == one_in - 1 {
                    if lost.fetch_add(1, Ordering::Relaxed) % CLOSES_ONE_IN == 0 {
                        return Ok(());
                    }
                    continue;
                }
            }
        }
        client.write_all(&frame)?;
    }
}

fn replace(bytes: &mut [u8], from: &str, to: &str) {
    let mut at = 0;
    while let Some(found) = bytes[at..].windows(from.len()).position(|part| part == from.as_bytes()) {
        at += found;
        bytes[at..at + to.len()].copy_from_slice(to.as_bytes());
        at += to.len();
    }
}

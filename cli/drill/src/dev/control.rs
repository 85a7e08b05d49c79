//! The Unix socket in a local cluster's folder on which the supervisor, the `ledgermq dev` process,
//! receives requests from `ledgermq dev restart-node` and from fault drills. Only the supervisor
//! may start nodes, or they would outlive the cluster.
//!
//! Each connection carries one JSON request line and one JSON reply line. A drill's connection
//! stays open until the drill ends.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, oneshot};

use super::cluster_file::open_error;

/// Name of the socket inside the cluster's folder.
const SOCKET_NAME: &str = "dev.sock";

/// Maximum length of a request or reply line, in bytes.
const LINE_MAX: u64 = 4096;

/// Timeout for receiving a request, so that a silent client cannot hold a connection open.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of requests queued for the supervisor.
const WAITING_MAX: usize = 16;

/// A request to the supervisor, the `ledgermq dev` process that runs a local cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) enum Request {
    /// Start a stopped node. The reply comes once the node has opened its logs and ports, or after
    /// a timeout.
    RestartNode {
        /// Id of the node to start.
        id: u64,
    },
    /// Allocate the id of a new node and record it in the cluster's plan file (`dev.json`).
    PlanNode,
    /// Stop a node and remove it from the cluster's plan file (`dev.json`).
    RemoveNode {
        /// Id of the node to remove.
        id: u64,
    },
    /// Pause a node's process with SIGSTOP. The supervisor resumes it even if the requester dies.
    /// The reply is immediate.
    PauseNode {
        /// Id of the node to pause.
        id: u64,
        /// Duration of the pause in ms, at most ten minutes.
        ms: u64,
    },
    /// Like `PauseNode`, but the node also drops every packet. If the cluster has several name
    /// servers, the one with the node's number vanishes too.
    VanishNode {
        /// Id of the node.
        id: u64,
        /// Duration in ms, at most ten minutes.
        ms: u64,
    },
    /// Start a stopped name server. The reply is immediate.
    RestartNamesrv {
        /// Number of the name server, from 1.
        n: u64,
    },
    /// Announce that a fault drill starts. The reply is immediate. When the drill succeeds, it
    /// sends another line on the same connection. If the connection closes without that line, the
    /// supervisor restarts the processes that the drill stopped ([`Request::Mend`]).
    Drill,
    /// A drill has failed or died: restart the processes that it stopped, including those that are
    /// still exiting. The reply is immediate.
    Mend,
}

/// The reply of the `ledgermq dev` process to a request on its control socket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Reply {
    /// The node that the request asked to start is running.
    Started {
        /// Process id of the node that was started.
        pid: u32,
    },
    /// The node is running but did not finish starting in time. The supervisor keeps watching it.
    Late {
        /// Process id of the node that is still starting.
        pid: u32,
    },
    /// The cluster's plan file (`dev.json`) has been updated.
    Planned {
        /// Id of the node that was added to or removed from the local cluster.
        id: u64,
    },
    /// The request was carried out.
    Done,
    /// The request was rejected for this reason.
    Refused(String),
}

/// A received request and the channel for its reply.
pub(crate) struct PendingRequest {
    pub(crate) request: Request,
    pub(crate) answer: oneshot::Sender<Reply>,
}

/// The supervisor's end of the control socket. Removes the socket file when dropped.
pub(crate) struct ControlServer {
    socket: PathBuf,
    asked: mpsc::Receiver<PendingRequest>,
    task: tokio::task::JoinHandle<()>,
    /// The connection of each running drill holds a clone.
    drills: Arc<()>,
}

impl ControlServer {
    /// Listens in `dir`. The caller holds the folder's lock, so an existing socket belongs to a
    /// dead supervisor and is removed.
    pub(crate) fn listen(dir: &Path) -> Result<ControlServer> {
        let socket = dir.join(SOCKET_NAME);
        match std::fs::remove_file(&socket) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(error)
                    .with_context(|| format!("cannot remove the old control socket {}", socket.display()));
            }
            _ => {}
        }
        let (_folder, short) = short_path(dir)?;
        let listener = UnixListener::bind(&short).with_context(|| format!("cannot listen on {}", socket.display()))?;
        let (sender, asked) = mpsc::channel(WAITING_MAX);
        let drills = Arc::new(());
        let token = Arc::downgrade(&drills);
        let task = tokio::spawn(async move {
            loop {
                match listener.accept().await {
                    Ok((stream, _)) => {
                        tokio::spawn(serve(stream, sender.clone(), token.clone()));
                    }
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept on the control socket");
                        tokio::time::sleep(Duration::from_millis(100)).await;
                    }
                }
            }
        });
        Ok(ControlServer { socket, asked, task, drills })
    }

    /// Whether a drill runs. It decides itself when a dead server starts again.
    pub(crate) fn has_drill(&self) -> bool {
        Arc::strong_count(&self.drills) > 1
    }

    /// Waits for the next request.
    pub(crate) async fn next(&mut self) -> Option<PendingRequest> {
        self.asked.recv().await
    }
}

impl Drop for ControlServer {
    fn drop(&mut self) {
        self.task.abort();
        let _ = std::fs::remove_file(&self.socket);
    }
}

async fn serve(stream: UnixStream, supervisor: mpsc::Sender<PendingRequest>, drills: Weak<()>) {
    if let Err(error) = exchange(stream, supervisor, drills).await {
        tracing::debug!(%error, "a control connection ended early");
    }
}

async fn exchange(stream: UnixStream, supervisor: mpsc::Sender<PendingRequest>, drills: Weak<()>) -> Result<()> {
    let (input, mut output) = stream.into_split();
    let mut input = BufReader::new(input.take(LINE_MAX));
    let mut line = String::new();
    tokio::time::timeout(REQUEST_TIMEOUT, input.read_line(&mut line)).await??;
    let request: Result<Request, _> = serde_json::from_str(&line);
    let is_drill = matches!(request, Ok(Request::Drill));
    let _drill = drills.upgrade().filter(|_| is_drill);
    let reply = match request {
        Ok(request) => answered(&supervisor, request).await?,
        Err(error) => Reply::Refused(format!("not a request: {error}")),
    };
    let mut text = serde_json::to_string(&reply)?;
    text.push('\n');
    output.write_all(text.as_bytes()).await?;
    if is_drill && input.read_line(&mut line).await.unwrap_or(0) == 0 {
        answered(&supervisor, Request::Mend).await?;
    }
    Ok(())
}

async fn answered(supervisor: &mpsc::Sender<PendingRequest>, request: Request) -> Result<Reply> {
    let (answer, wait) = oneshot::channel();
    supervisor
        .send(PendingRequest { request, answer })
        .await
        .map_err(|_| anyhow!("the `ledgermq dev` process that runs the cluster is stopping"))?;
    Ok(wait.await.unwrap_or_else(|_| Reply::Refused("the cluster is stopping".into())))
}

/// Sends a request to the supervisor of the cluster in `dir` and returns the reply.
pub(crate) async fn ask(dir: &Path, request: &Request) -> Result<Reply> {
    ask_over(&mut connect(dir).await?, request).await
}

/// A fault drill's connection to the `ledgermq dev` process. If the drill fails or dies, that
/// process restarts the servers that the drill stopped.
pub(crate) struct Drill(UnixStream);

impl Drill {
    /// Announces a drill to the supervisor of the cluster in `dir`.
    pub(crate) async fn begin(dir: &Path) -> Result<Drill> {
        let mut stream = connect(dir).await?;
        match ask_over(&mut stream, &Request::Drill).await? {
            Reply::Done => Ok(Drill(stream)),
            _ => bail!("the `ledgermq dev` process that runs the cluster has an incompatible version"),
        }
    }

    /// Tells the `ledgermq dev` process that the fault drill has ended. After a failed drill, waits
    /// until that process has begun to restart the servers that the drill stopped.
    pub(crate) async fn end(mut self, went_well: bool) {
        if went_well {
            let _ = self.0.write_all(b"\n").await;
        }
        let _ = self.0.shutdown().await;
        let _ = self.0.read_to_end(&mut Vec::new()).await;
    }
}

async fn connect(dir: &Path) -> Result<UnixStream> {
    let (_folder, short) = short_path(dir)?;
    UnixStream::connect(&short).await.map_err(|error| open_error(dir, &dir.join(SOCKET_NAME), error))
}

async fn ask_over(stream: &mut UnixStream, request: &Request) -> Result<Reply> {
    let mut text = serde_json::to_string(request)?;
    text.push('\n');
    stream.write_all(text.as_bytes()).await.context(
        "lost the connection to the `ledgermq dev` process that runs \
        the cluster",
    )?;
    let mut line = String::new();
    BufReader::new(stream.take(LINE_MAX))
        .read_line(&mut line)
        .await
        .context("lost the connection to the `ledgermq dev` process that runs the cluster")?;
    if line.is_empty() {
        bail!("the `ledgermq dev` process that runs the cluster closed the connection without a reply");
    }
    serde_json::from_str(&line).context("the `ledgermq dev` process that runs the cluster has an incompatible version")
}

/// Returns a short path to the socket in `dir`, valid while the returned file is open. Socket paths
/// are limited to 107 bytes, which test folders can exceed.
fn short_path(dir: &Path) -> Result<(File, PathBuf)> {
    let folder = File::open(dir).map_err(|error| open_error(dir, dir, error))?;
    let path = PathBuf::from(format!("/proc/self/fd/{}/{SOCKET_NAME}", folder.as_raw_fd()));
    Ok((folder, path))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Requests must reach the supervisor even if the cluster's folder has a very long path.
    #[tokio::test]
    async fn a_request_reaches_the_supervisor_of_a_deep_folder() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("d".repeat(120));
        std::fs::create_dir(&dir).unwrap();
        let mut server = ControlServer::listen(&dir).unwrap();
        let client = tokio::spawn({
            let dir = dir.clone();
            async move { ask(&dir, &Request::RestartNode { id: 2 }).await }
        });
        let asked = server.next().await.unwrap();
        assert_eq!(asked.request, Request::RestartNode { id: 2 });
        asked.answer.send(Reply::Started { pid: 77 }).unwrap();
        assert_eq!(client.await.unwrap().unwrap(), Reply::Started { pid: 77 });
    }

    /// The supervisor must restart stopped processes after a fault drill dies, but not after a
    /// drill ends normally.
    #[tokio::test]
    async fn only_a_drill_that_ends_without_a_word_is_mended() {
        let dir = tempfile::tempdir().unwrap();
        let mut server = ControlServer::listen(dir.path()).unwrap();
        let drills = tokio::spawn({
            let dir = dir.path().to_owned();
            async move {
                Drill::begin(&dir).await.unwrap().end(true).await;
                drop(Drill::begin(&dir).await.unwrap());
            }
        });
        for expected in [Request::Drill, Request::Drill, Request::Mend] {
            let asked = server.next().await.unwrap();
            assert_eq!(asked.request, expected);
            asked.answer.send(Reply::Done).unwrap();
        }
        drills.await.unwrap();
    }

    /// An unknown request must be rejected, and must not crash or hang the supervisor.
    #[tokio::test]
    async fn a_foreign_line_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let _server = ControlServer::listen(dir.path()).unwrap();
        let mut stream = UnixStream::connect(dir.path().join(SOCKET_NAME)).await.unwrap();
        stream.write_all(b"{\"op\":\"format-disk\"}\n").await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        assert!(answer.contains("refused") && answer.contains("format-disk"), "{answer}");
    }

    /// If no cluster is running, the error must say how to start one.
    #[tokio::test]
    async fn without_a_cluster_the_error_says_how_to_start_one() {
        let dir = tempfile::tempdir().unwrap();
        let error = ask(dir.path(), &Request::RestartNode { id: 1 }).await.unwrap_err();
        assert!(error.to_string().contains("ledgermq dev --dir"), "{error}");
    }
}

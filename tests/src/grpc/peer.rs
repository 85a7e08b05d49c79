//! A running test program of `tests/grpc`. The program reads one JSON command per line, runs the
//! commands concurrently, and exits when its stdin closes.
//!
//! Each command has a number `call`, an `op`, and the number of the `client` that it concerns.
//!
//! | `op` | Further fields | Result |
//! |---|---|---|
//! | `producer` | `endpoints`, `tls`, `user`, `password`, `timeout_ms`, `topic` | |
//! | `simple`, `push` | those of `producer`, and `group`, `filter`, `sql`, `poll_ms` (only Java and Python) | |
//! | `close` | | |
//! | `send` | `message` | `id`, `handle` |
//! | `batch` (only Rust) | `messages` | an `id` for each message |
//! | `begin` | `message`, and a new number `transaction` | `id` |
//! | `commit`, `rollback` | `transaction` | |
//! | `recall` | `topic`, `handle` | |
//! | `receive` | `invisible_ms` | messages, each with a number `receipt` |
//! | `ack` | `receipt` | |
//! | `defer` | `receipt`, `invisible_ms` | |
//! | `answer` | `receipt`, `verdict` | |
//!
//! The program replies with a line that has the `call`, and a `result` or an `error`. A listener or
//! a transaction checker writes a line with its `client` and the `message`. It then waits for an
//! `answer`, whose verdict is `yes`, `no` or `unknown`.

use std::collections::HashMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::Language;
use crate::cluster::report;
use crate::peer::START_PATIENCE;

/// The channels for the test program's output lines, by the number of their call or client. `None`
/// after the program has exited.
type Mailboxes = Mutex<Option<HashMap<u64, Sender<Value>>>>;

#[derive(Debug)]
pub(super) struct Peer {
    child: Child,
    commands: Mutex<ChildStdin>,
    mailboxes: Arc<Mailboxes>,
    next_number: AtomicU64,
}

impl Peer {
    /// Starts the program of `language`. The program's stderr and logs go to the folder `logs`.
    /// Python and Node trust the certificates of `authority`.
    pub(super) fn start(language: Language, logs: &Path, authority: &str) -> Result<Peer> {
        std::fs::create_dir_all(logs)?;
        let mut command = language.command(logs)?;
        if Path::new(authority).try_exists()? {
            command.env("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH", authority);
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(File::create(logs.join("stderr.log"))?);
        let mut child = command.spawn().with_context(|| format!("cannot start {command:?}"))?;
        let (commands, lines) = child.stdin.take().zip(child.stdout.take()).context("the program has no pipes")?;
        let mailboxes = Arc::new(Mutex::new(Some(HashMap::new())));
        let shared = Arc::clone(&mailboxes);
        std::thread::spawn(move || distribute(lines, &shared));
        Ok(Peer { child, commands: Mutex::new(commands), mailboxes, next_number: AtomicU64::new(1) })
    }

    /// Returns a number that no other call, client or transaction has.
    pub(super) fn number(&self) -> u64 {
        self.next_number.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns a new number for a call or a client, and the channel of the lines with that number.
    pub(super) fn mailbox(&self) -> Result<(u64, Receiver<Value>)> {
        let (number, (sender, receiver)) = (self.number(), channel());
        lock(&self.mailboxes).as_mut().context("the test program has ended")?.insert(number, sender);
        Ok((number, receiver))
    }

    /// Runs a command, and returns its result. An error of the client library becomes the error.
    pub(super) fn call(&self, client: u64, op: &str, mut command: Value) -> Result<Value> {
        let (call, replies) = self.mailbox()?;
        (command["call"], command["client"], command["op"]) = (call.into(), client.into(), op.into());
        lock(&self.commands).write_all(format!("{command}\n").as_bytes()).context("the test program has ended")?;
        let mut reply = replies.recv_timeout(START_PATIENCE).with_context(|| format!("no reply to {op}"))?;
        if let Some(error) = reply["error"].as_str() {
            bail!("{op}: {error}");
        }
        Ok(reply["result"].take())
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Passes each line of the program's output to the call or the client that the line names.
fn distribute(lines: ChildStdout, mailboxes: &Mailboxes) {
    for text in BufReader::new(lines).lines().map_while(Result::ok) {
        let line: Value = serde_json::from_str(&text).unwrap_or_default();
        let mut mailboxes = lock(mailboxes);
        let mailbox = match (line["call"].as_u64(), line["client"].as_u64()) {
            (Some(call), _) => mailboxes.as_mut().and_then(|all| all.remove(&call)),
            (_, Some(client)) => mailboxes.as_ref().and_then(|all| all.get(&client).cloned()),
            _ => None,
        };
        match mailbox {
            // Ignore a failed send: the clients of a finished scenario keep running, but nobody
            // reads their output any more.
            Some(mailbox) => drop(mailbox.send(line)),
            None => report(&format!("the client library prints: {text}")),
        }
    }
    // Dropping the channels wakes every scenario that still waits for the test program, which has
    // ended.
    *lock(mailboxes) = None;
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

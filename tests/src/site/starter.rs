//! A thread that starts the servers. A [tied](crate::program::tied) process dies with the thread
//! that has started it, and the thread of a fault ends before the node that it has restarted.

use std::io;
use std::process::{Child, Command};
use std::sync::mpsc::{self, SyncSender};

use anyhow::{Context, Result};

/// A command, and the channel for its process.
type Request = (Command, SyncSender<io::Result<Child>>);

/// The handle of the thread, which ends with this value.
#[derive(Debug)]
pub(super) struct Starter {
    requests: SyncSender<Request>,
}

impl Starter {
    pub(super) fn new() -> Starter {
        let (requests, inbox) = mpsc::sync_channel::<Request>(0);
        std::thread::spawn(move || {
            for (mut command, reply) in inbox {
                let _ = reply.send(command.spawn());
            }
        });
        Starter { requests }
    }

    pub(super) fn spawn(&self, command: Command) -> Result<Child> {
        let (reply, answer) = mpsc::sync_channel(1);
        self.requests.send((command, reply)).ok().context("the starting thread has ended")?;
        answer.recv()?.context("cannot start a server")
    }
}

//! The three client libraries behind one interface. All run on their default settings.

mod java;
mod rust;

use std::sync::Arc;

use anyhow::Result;
use ledgermq_tests::cluster::PATIENCE;
use serde::Serialize;

pub(crate) use self::java::build as build_java;
use self::java::{Java, Jvm};
use self::rust::Rust;
use crate::scene::{Scene, persist};
use crate::workload::{Library, Service};

/// The end of the id of a message on which each consumer group fails once.
pub(crate) const FAILS_ONCE: &str = "-fails-once";

/// The messages of one call.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Draft {
    pub(crate) topic: &'static str,
    /// More than one id makes a batch.
    pub(crate) ids: Vec<String>,
    /// Size of each body in bytes.
    pub(crate) size: usize,
    /// The key of an ordered message.
    pub(crate) key: Option<String>,
    pub(crate) delay_ms: Option<u64>,
    pub(crate) transaction: Option<Plan>,
}

/// The end of a local transaction.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct Plan {
    pub(crate) commits: bool,
    /// Whether the producer tells the broker. Otherwise only a check learns the decision.
    pub(crate) is_announced: bool,
}

/// The outcome of one call.
#[derive(Debug)]
pub(crate) struct Sent {
    /// The most transmissions that the library may have made.
    pub(crate) attempts: u32,
    /// The first message's queue number and offset, if the client learns them. For a transaction,
    /// an error means that the local part has not run.
    pub(crate) result: Result<Option<(i32, u64)>, SendFailure>,
}

#[derive(Debug)]
pub(crate) struct SendFailure {
    pub(crate) text: String,
    /// Whether the library promises that nothing was stored.
    pub(crate) is_certain: bool,
}

/// One client library. Its consumers record what they receive.
pub(crate) trait Client: Sync {
    /// Sends a draft. A draft with the id of an earlier one is the same message again.
    fn send(&self, draft: &Draft) -> Sent;

    /// Closes the producers. The next send starts new ones, which know no route.
    fn restart_producers(&self) -> Result<()>;

    fn start(&self, service: &'static Service) -> Result<()>;

    fn stop(&self, service: &Service) -> Result<()>;
}

pub(crate) struct Clients {
    rust: Rust,
    remoting: Java,
    grpc: Java,
}

impl Clients {
    pub(crate) fn connect(scene: &Scene) -> Result<Clients> {
        let jvm = Arc::new(Jvm::start(scene)?);
        Ok(Clients {
            rust: Rust::new(scene)?,
            remoting: Java { jvm: Arc::clone(&jvm), library: Library::Remoting },
            grpc: Java { jvm, library: Library::Grpc },
        })
    }

    pub(crate) fn of(&self, library: Library) -> &dyn Client {
        match library {
            Library::Rust => &self.rust,
            Library::Remoting => &self.remoting,
            Library::Grpc => &self.grpc,
        }
    }

    /// Starts a service. A gRPC consumer fails to start during an outage, and then tries again.
    pub(crate) fn start(&self, service: &'static Service) -> Result<()> {
        persist(3 * PATIENCE, || self.of(service.library).start(service))
    }
}

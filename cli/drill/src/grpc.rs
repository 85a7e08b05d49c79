//! The `--grpc` option of drills and benchmarks, and the small gRPC client behind that option.
//!
//! Only the load uses gRPC. Topics, consumer groups and leaders are still managed over Remoting,
//! because RocketMQ's gRPC protocol has no calls for them.

mod client;
mod node;
mod routes;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use clap::Args;
use ledgermq_client::NewTopic;

pub(crate) use self::client::{GrpcClient, message_group_of};
use crate::dev::cluster_file::ClusterFile;

/// The `--grpc` option, which makes a drill or benchmark use gRPC instead of Remoting.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct GrpcArgs {
    /// Send and read the messages over gRPC instead of Remoting. With --namesrv, name the gRPC
    /// address of at least one node: --grpc=HOST:PORT,HOST:PORT
    #[arg(long, value_name = "ADDRESSES", num_args = 0..=1, require_equals = true, value_delimiter = ',')]
    grpc: Option<Vec<String>>,
    /// With --grpc, begin at the second node of each route. That is a follower while the preferred
    /// leaders lead
    #[arg(long, requires = "grpc")]
    via_follower: bool,
}

/// The gRPC addresses at which a client asks for its first route.
#[derive(Debug, Clone)]
pub(crate) struct AccessPoints {
    addresses: Vec<String>,
    /// Whether the calls begin at the second node of each route.
    via_follower: bool,
}

impl GrpcArgs {
    /// Returns the gRPC access points, or `None` for a load over Remoting. `dir` is the folder of
    /// the cluster, if the cluster is local.
    pub(crate) fn access_points(&self, dir: Option<&Path>) -> Result<Option<AccessPoints>> {
        let Some(given) = &self.grpc else { return Ok(None) };
        if !given.is_empty() {
            return Ok(Some(AccessPoints { addresses: given.clone(), via_follower: self.via_follower }));
        }
        let dir = dir.context("--grpc needs an address for a cluster that is not local: write --grpc=HOST:8081")?;
        let addresses: Vec<String> = ClusterFile::read(dir)?.nodes.into_iter().filter_map(|node| node.grpc).collect();
        ensure!(
            !addresses.is_empty(),
            "the cluster in {} names no gRPC address: restart the cluster with this release of `ledgermq dev`, or \
             write --grpc=HOST:PORT",
            dir.display()
        );
        Ok(Some(AccessPoints { addresses, via_follower: self.via_follower }))
    }
}

/// Describes the topic of a load. Over gRPC, a topic must have the type MIXED to accept messages
/// both with and without a message group.
pub(crate) fn new_topic(name: &str, queues: u32, is_for_grpc: bool) -> Result<NewTopic> {
    let topic = NewTopic::new(name, i32::try_from(queues).context("--queues is too large")?);
    Ok(if is_for_grpc { topic.with_attribute("message.type", "MIXED") } else { topic })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        grpc: GrpcArgs,
    }

    /// A `--grpc` without an address must not fall back to Remoting, or a report would show the
    /// figures of the wrong protocol.
    #[test]
    fn a_remote_cluster_needs_addresses() {
        let addresses = |words: &[&str]| {
            let points = Line::parse_from([&["x"], words].concat()).grpc.access_points(None);
            points.map(|points| points.map(|points| points.addresses))
        };
        assert_eq!(addresses(&[]).unwrap(), None);
        assert_eq!(addresses(&["--grpc=a:1,b:2"]).unwrap(), Some(vec!["a:1".to_owned(), "b:2".to_owned()]));
        assert!(addresses(&["--grpc"]).unwrap_err().to_string().contains("--grpc=HOST:8081"));
    }
}

//! `ledgermq broker -c broker.toml`: runs one node until a signal stops it.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Args;
use ledgermq_broker::config::{BrokerConfig, NodeSettings};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::config::{CheckArgs, Origin, Sources, node_file};
use crate::dev::parent::ParentArgs;
use crate::open_files::raise_files_max;

/// Arguments of `ledgermq broker`.
#[derive(Debug, Args)]
pub(crate) struct BrokerArgs {
    /// Config file (TOML). Each key can also be set by a variable, such as LEDGERMQ_DATA_DIR for
    /// data_dir [env: LEDGERMQ_CONFIG]
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    check: CheckArgs,
    /// Allow listening on addresses that other machines can reach, even if the cluster does not
    /// enforce access rights
    #[arg(long)]
    insecure: bool,
    /// Address for gRPC clients, if the config has no grpc.listen [env: LEDGERMQ_GRPC_LISTEN]
    #[arg(long, value_name = "IP:PORT")]
    grpc_listen: Option<SocketAddr>,
    /// Address to listen on for gRPC clients that are outside the nodes' network. Used only if the
    /// config has no grpc.external_listen [env: LEDGERMQ_GRPC_EXTERNAL_LISTEN]
    #[arg(long, value_name = "IP:PORT")]
    grpc_external_listen: Option<SocketAddr>,
    /// Name of a deliberate bug to enable, in order to check that the tests detect it
    #[cfg(feature = "planted-bugs")]
    #[arg(long, value_name = "BUG", value_parser = parse_bug)]
    plant: Option<&'static str>,
    #[command(flatten)]
    parent: ParentArgs,
}

/// Runs the subcommand.
pub(crate) fn run(args: BrokerArgs) -> Result<()> {
    let files_max = raise_files_max();
    args.parent.tie()?;
    #[cfg(feature = "planted-bugs")]
    if let Some(bug) = args.plant {
        ledgermq_dledger::plant::choose(bug);
        tracing::warn!(bug, "runs with a planted bug");
    }
    let mut sources = sources(args.config.as_deref(), args.insecure)?;
    if sources.path().is_none() && !sources.has("data_dir") && !sources.has("seeds") {
        // Scripts rely on exit status 2 for a missing option.
        let problem = "no config is given: name a file with --config, or set LEDGERMQ_SEEDS and LEDGERMQ_DATA_DIR\n";
        clap::Error::raw(clap::error::ErrorKind::MissingRequiredArgument, problem).exit();
    }
    for (key, address, flag) in [
        ("grpc.listen", args.grpc_listen, "--grpc-listen"),
        ("grpc.external_listen", args.grpc_external_listen, "--grpc-external-listen"),
    ] {
        if let Some(address) = address {
            sources.set_if_unset(key, address.to_string(), Origin::Flag(flag));
        }
    }
    let settings = sources.node_settings()?;
    if args.check.is_asked() {
        return sources.check_node(&args.check, &settings);
    }
    crate::node::run(settings, files_max)
}

/// Reads a node's file and environment. `insecure` is applied before validation, because the config
/// may be valid only with it.
fn sources(file: Option<&Path>, insecure: bool) -> Result<Sources> {
    let mut sources = Sources::broker(node_file(file).as_deref())?;
    if insecure {
        sources.set_flag("insecure", true, "--insecure");
    }
    Ok(sources)
}

/// Loads and validates a node's settings. Without `file`, `LEDGERMQ_CONFIG` may name one.
pub(crate) fn settings(file: Option<&Path>, insecure: bool) -> Result<NodeSettings> {
    sources(file, insecure)?.node_settings()
}

/// Loads the complete config of a node that is in a cluster.
pub(crate) fn load(path: &Path, insecure: bool) -> Result<BrokerConfig> {
    Ok(settings(Some(path), insecure)?.into_config()?)
}

/// The kind of shutdown that a signal requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    /// SIGTERM: hand over leadership and forward clients' requests for a while before stopping, so
    /// that clients see no errors.
    Drain,
    /// SIGINT: stop without waiting for clients to move to other nodes.
    Soon,
}

/// Listeners for SIGINT and SIGTERM.
pub(crate) struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    /// Installs the handlers. From then on, these signals no longer kill the process.
    pub(crate) fn watch() -> Result<Signals> {
        Ok(Signals {
            interrupt: signal(SignalKind::interrupt()).context("cannot install a handler for SIGINT")?,
            terminate: signal(SignalKind::terminate()).context("cannot install a handler for SIGTERM")?,
        })
    }

    /// Waits for the next signal.
    pub(crate) async fn next(&mut self) -> Ending {
        let ending = tokio::select! {
            _ = self.interrupt.recv() => Ending::Soon,
            _ = self.terminate.recv() => Ending::Drain,
        };
        tracing::info!(?ending, "told to stop");
        ending
    }
}

/// Looks up a planted bug by its command-line name. Planted bugs are deliberate defects that can be
/// enabled to check that the tests detect them.
#[cfg(feature = "planted-bugs")]
pub(crate) fn parse_bug(name: &str) -> Result<&'static str, String> {
    let names = ledgermq_broker::plant::names();
    let known = names.iter().copied().find(|known| *known == name);
    known.ok_or_else(|| format!("no such planted bug; there are {}", names.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An error about an invalid config file must not quote a secret from the file, because startup
    /// errors end up in logs.
    #[test]
    fn a_faulty_line_is_named_but_not_quoted() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for line in ["cluster_secret = \"271828", "cluster_secrte = \"271828\"", "cluster_secret = 271828"] {
            std::fs::write(&file, format!("node_id = 1\n{line}\n")).unwrap();
            let error = format!("{:?}", load(file.path(), true).unwrap_err());
            assert!(error.contains("line 2: ") && !error.contains("271828"), "{error}");
        }
    }
}

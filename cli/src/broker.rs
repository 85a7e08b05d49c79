//! `ledgermq broker -c broker.toml`: runs one node until a signal stops it.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use ledgermq_commands::check_config::CheckArgs;
use ledgermq_drill::dev::parent::ParentArgs;
use ledgermq_loader::{Origin, node_sources};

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
    #[arg(long, value_name = "BUG", value_parser = ledgermq_drill::dev::planted::parse_bug)]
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
    let mut sources = node_sources(args.config.as_deref(), args.insecure)?;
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
        let runtime = tokio::runtime::Builder::new_current_thread().build()?;
        runtime.block_on(ledgermq_node::check_store(&settings)).map_err(|error| sources.locate(error))?;
        args.check.print(&sources.check_node(&settings)?);
        return Ok(());
    }
    crate::node::run(settings, files_max)
}

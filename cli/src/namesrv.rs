//! `ledgermq namesrv`: runs one name server until a signal stops it.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use ledgermq_commands::check_config::CheckArgs;
use ledgermq_commands::signals::Signals;
use ledgermq_drill::dev::parent::ParentArgs;
use ledgermq_loader::{Origin, Sources, check_namesrv_files};
use ledgermq_namesrv::config::GUESTS_MAX;
use ledgermq_namesrv::{Namesrv, NamesrvConfig};

use crate::open_files::{fit_connections, raise_files_max};

/// File descriptors needed besides connections: listeners, standard streams and the runtime's own.
const OWN_FILES: usize = 32;

/// Arguments of `ledgermq namesrv`.
#[derive(Debug, Args)]
pub(crate) struct NamesrvArgs {
    /// Config file (TOML). Each key can also be set by a variable, such as LEDGERMQ_NAMESRV_LISTEN
    /// for listen
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Config file of the node on this machine. The name server takes its addresses, secret, TLS
    /// and cluster from there, unless they are set otherwise. Without FILE, the node's settings
    /// come from the environment
    #[arg(long, value_name = "FILE")]
    node_config: Option<Option<PathBuf>>,
    #[command(flatten)]
    check: CheckArgs,
    /// Address to listen on. Overrides `listen` in the config
    #[arg(long)]
    listen: Option<SocketAddr>,
    /// Address of the probes and metrics. Overrides `http_listen` in the config
    #[arg(long, value_name = "IP:PORT")]
    http_listen: Option<SocketAddr>,
    /// Additional address to listen on, as NAME=ADDRESS. In the routes sent to clients of this
    /// address, each node appears with the address of its own listener NAME. Overrides the entry
    /// NAME of `listeners` in the config
    #[arg(long = "listener", value_name = "NAME=ADDRESS", value_parser = parse_listener)]
    listeners: Vec<(String, SocketAddr)>,
    /// Allow listening on an address that other machines can reach, even if this name server is not
    /// secured with a cluster secret and acl.secured = true
    #[arg(long)]
    insecure: bool,
    #[command(flatten)]
    parent: ParentArgs,
}

/// Runs the subcommand.
pub(crate) fn run(args: NamesrvArgs) -> Result<()> {
    args.parent.tie()?;
    let mut sources = Sources::namesrv(args.config.as_deref())?;
    if let Some(listen) = args.listen {
        sources.set_flag("listen", listen.to_string(), "--listen");
    }
    if let Some(address) = args.http_listen {
        sources.set_flag("http_listen", address.to_string(), "--http-listen");
    }
    for (name, address) in &args.listeners {
        sources.set_flag(&format!("listeners.{name}"), address.to_string(), "--listener");
    }
    if args.insecure {
        sources.set_flag("insecure", true, "--insecure");
    }
    if let Some(file) = &args.node_config {
        let node = ledgermq_loader::load_settings(file.as_deref(), args.insecure)?;
        for (key, value) in crate::node::namesrv_keys(&node)? {
            sources.set_if_unset(&key, value, Origin::NodeConfig);
        }
    }
    let mut config: NamesrvConfig = sources.parse()?;
    config.validate().map_err(|error| sources.locate(error))?;
    if args.check.is_asked() {
        check_namesrv_files(&config).map_err(|error| sources.locate(error))?;
        args.check.print(&sources.effective(&config, &[])?);
        return Ok(());
    }
    let reserved = (config.members_max + GUESTS_MAX + OWN_FILES) as u64;
    config.connections_max = fit_connections(config.connections_max, reserved, raise_files_max());
    tracing::info!(?config, "effective config");
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().context("cannot start the async runtime")?;
    runtime.block_on(async {
        // Install the handlers first, so that a signal during the start is not lost.
        let mut signals = Signals::watch_as_server()?;
        crate::systemd::report_start();
        let http_listen = config.http_listen;
        let namesrv = Namesrv::start(config).await?;
        crate::telemetry::watch_namesrv(&namesrv, http_listen).await?;
        signals.next().await;
        namesrv.shutdown().await;
        Ok(())
    })
}

fn parse_listener(text: &str) -> Result<(String, SocketAddr), String> {
    let (name, address) = text.split_once('=').ok_or("expected NAME=ADDRESS, for example external=0.0.0.0:19876")?;
    Ok((name.to_owned(), address.parse().map_err(|error| format!("{address}: {error}"))?))
}

//! `ledgermq standalone`: a name server, a node with one Raft group and the console in one process,
//! for a laptop or a test.

mod ports;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use ledgermq_bootstrap::config::{HostPort, NodeSettings};
use ledgermq_broker::namesrv::mapped::MAPPED_LISTENER;
use ledgermq_client::{Client, ClientConfig};
use ledgermq_commands::admin::apply::Description;
use ledgermq_commands::terminal::{note, say};
use ledgermq_console::Console;
use ledgermq_loader::{Origin, node_sources};
use ledgermq_namesrv::{Namesrv, NamesrvConfig};
use ledgermq_node::Host;
use ledgermq_protocol::names;
use rustix::process::{Signal, getpid, kill_process};
use toml::Value;

use self::ports::Ports;

/// The folder that the image has for a volume. Its presence shows that the program runs there.
const IMAGE_DIR: &str = "/nodes/standalone";

const LOCAL_DIR: &str = "ledgermq-data";

/// The name of the only Raft group.
const BROKER_NAME: &str = "broker-a";

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

const READY_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Arguments of `ledgermq standalone`.
#[derive(Debug, Args)]
pub(crate) struct StandaloneArgs {
    #[command(subcommand)]
    order: Option<Order>,
    /// File for `admin apply`, with topics and consumer groups. It is applied at each start
    #[arg(long, value_name = "FILE")]
    apply: Option<PathBuf>,
    /// Address at which Remoting clients reach the node [default: 127.0.0.1:10911]
    #[arg(long, value_name = "HOST[:PORT]", value_parser = parse_address)]
    advertise: Option<HostPort>,
    /// Folder for the data [default: ledgermq-data, or /nodes/standalone in the image]
    #[arg(long, value_name = "FOLDER")]
    dir: Option<PathBuf>,
    /// IP address to listen on [default: 127.0.0.1, or 0.0.0.0 in the image]
    #[arg(long, value_name = "IP")]
    host: Option<IpAddr>,
    /// Config file with further keys of a node, such as retention_ms. Variables work too [env:
    /// LEDGERMQ_CONFIG]
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Use 22 ports from this one on, in place of RocketMQ's usual ports
    #[arg(long, global = true, value_name = "PORT")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(u16::MAX - ports::SPAN)))]
    base_port: Option<u16>,
}

#[derive(Debug, Subcommand)]
enum Order {
    /// Tell the running node the address of its mapped port. It counts until the node stops
    Advertise {
        /// Address at which Remoting clients reach the node
        #[arg(value_name = "HOST[:PORT]", value_parser = parse_address)]
        address: HostPort,
    },
}

fn parse_address(text: &str) -> Result<HostPort, &'static str> {
    HostPort::parse(text).ok_or("expected a host or host:port that clients can reach, such as localhost:10911")
}

/// The choices of one start.
struct Standalone {
    host: IpAddr,
    ports: Ports,
    advertised: String,
    apply: Option<PathBuf>,
}

/// Runs the subcommand.
pub(crate) fn run(args: StandaloneArgs) -> Result<()> {
    let ports = Ports::starting_at(args.base_port);
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().context("cannot start the async runtime")?;
    if let Some(Order::Advertise { address }) = args.order {
        return runtime.block_on(advertise(ports, address));
    }
    let files_max = crate::open_files::raise_files_max();
    // A faulty file must not cost a start.
    args.apply.as_deref().map(Description::read).transpose()?;
    let is_in_image = Path::new(IMAGE_DIR).is_dir();
    let host = args.host.unwrap_or(if is_in_image { Ipv4Addr::UNSPECIFIED.into() } else { LOOPBACK });
    let own_address = SocketAddr::new(if host.is_unspecified() { LOOPBACK } else { host }, ports.remoting);
    let advertised = args.advertise.map_or(own_address.to_string(), |address| address.or_port(ports.remoting));
    let standalone = Standalone { host, ports, advertised, apply: args.apply };
    let dir = args.dir.unwrap_or_else(|| if is_in_image { IMAGE_DIR } else { LOCAL_DIR }.into());
    let settings = standalone.node_settings(args.config.as_deref(), &std::path::absolute(dir)?)?;
    let result = runtime.block_on(Box::pin(standalone.live(settings, files_max)));
    runtime.shutdown_background();
    result
}

/// Sends the request that RocketMQ's test containers send.
async fn advertise(ports: Ports, address: HostPort) -> Result<()> {
    let port = address.port.unwrap_or(ports.remoting).to_string();
    let changes = [("brokerIP1".to_owned(), address.host), ("listenPort".to_owned(), port)].into();
    let changed = inner_client(ports)?.admin().change_settings(BROKER_NAME, &changes).await;
    changed.context("cannot change the address: run this command beside a ready `ledgermq standalone`")
}

fn inner_namesrv(ports: Ports) -> SocketAddr {
    SocketAddr::new(LOOPBACK, ports.inner_namesrv)
}

fn inner_client(ports: Ports) -> Result<Client> {
    Ok(Client::new(ClientConfig::new([inner_namesrv(ports).to_string()]))?)
}

impl Standalone {
    fn node_settings(&self, config: Option<&Path>, dir: &Path) -> Result<NodeSettings> {
        let Standalone { host, ports, .. } = *self;
        let (inner, outer) =
            (|port| SocketAddr::new(LOOPBACK, port).to_string(), |port| SocketAddr::new(host, port).to_string());
        let text_of =
            |path: PathBuf| path.to_str().map(Value::from).context("the name of the data folder is not UTF-8");
        let own_keys: [(&str, Value); 14] = [
            ("seeds", vec![inner(ports.raft)].into()),
            // A container gets another host name at each start.
            ("name", "standalone".into()),
            ("group_count", 1.into()),
            ("data_dir", text_of(dir.join("data"))?),
            ("birth_mark_file", text_of(dir.join("born"))?),
            ("namesrv", vec![inner(ports.inner_namesrv)].into()),
            ("listen", inner(ports.inner_remoting).into()),
            ("http_listen", outer(ports.http).into()),
            ("grpc.listen", inner(ports.inner_grpc).into()),
            ("grpc.external_listen", outer(ports.grpc).into()),
            (&format!("listeners.{MAPPED_LISTENER}.listen"), outer(ports.remoting).into()),
            (&format!("listeners.{MAPPED_LISTENER}.advertise"), self.advertised.clone().into()),
            // The group then waits for no other one that could order the catalogue.
            ("acl.ordering_group", BROKER_NAME.into()),
            // No other node could take the clients.
            ("drain_linger_ms", 0.into()),
        ];
        let mut sources = node_sources(config, true)?;
        for (key, value) in own_keys {
            ensure!(!sources.has(key), "`ledgermq standalone` sets the key {key} itself: remove it, and see --help");
            sources.set_if_unset(key, value, Origin::Flag("standalone"));
        }
        let mut settings = sources.node_settings()?;
        if let NodeSettings::Seeded(seeded) = &mut settings {
            seeded.is_alone = true;
        }
        Ok(settings)
    }

    async fn live(&self, settings: NodeSettings, files_max: u64) -> Result<()> {
        let outer = SocketAddr::new(self.host, self.ports.namesrv);
        let config = NamesrvConfig {
            listen: inner_namesrv(self.ports),
            listeners: [(MAPPED_LISTENER.to_owned(), outer)].into(),
            insecure: true,
            // No other group is to register. A new group would wait 3 s for a ready name server.
            ready_min_ms: 0,
            ready_max_ms: 0,
            ..NamesrvConfig::default()
        };
        // The servers' own errors advise --listen, which this command lacks.
        for address in [config.listen, outer, SocketAddr::new(self.host, self.ports.console)] {
            let advice =
                || format!("cannot listen on {address}: stop what uses the port, or change --base-port or --host");
            std::net::TcpListener::bind(address).with_context(advice)?;
        }
        let namesrv = Namesrv::start(config).await?;
        let console = Console::bind(self.console_settings()).await?;
        let allow_mapping = |host: &Host| {
            host.replicas().into_iter().for_each(|replica| replica.listings.mapped.allow(self.advertised.clone()));
        };
        let furnish = async {
            self.await_route().await?;
            self.apply_file().await?;
            self.announce();
            Box::pin(console.serve(std::future::pending())).await;
            Ok(())
        };
        let mut node = Box::pin(crate::node::live(settings, files_max, allow_mapping));
        let result = tokio::select! {
            stopped = &mut node => stopped,
            failed = Box::pin(furnish) => {
                // A node stops cleanly only on a signal.
                kill_process(getpid(), Signal::INT)?;
                node.await.and(failed)
            }
        };
        namesrv.shutdown().await;
        result
    }

    fn console_settings(&self) -> ledgermq_console::Settings {
        ledgermq_console::Settings {
            listen: SocketAddr::new(self.host, self.ports.console),
            insecure: true,
            hosts: Vec::from_iter(HostPort::parse(&self.advertised).map(|address| address.host)),
            forwarded_from: Default::default(),
            tls: Default::default(),
            client: ClientConfig::new([inner_namesrv(self.ports).to_string()]),
            drill_options: Default::default(),
        }
    }

    /// Waits until the name server lists the leader. A long log may take minutes to open.
    async fn await_route(&self) -> Result<()> {
        let admin = inner_client(self.ports)?.admin();
        while !admin.route(names::TRACE_TOPIC).await.is_ok_and(|route| !route.write_queues().is_empty()) {
            tokio::time::sleep(READY_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Runs `admin apply` as a child, because that command handles signals by itself.
    async fn apply_file(&self) -> Result<()> {
        let Some(file) = &self.apply else { return Ok(()) };
        let mut command = tokio::process::Command::new(std::env::current_exe()?);
        command.args(["admin", "apply", "--yes", "--namesrv", &inner_namesrv(self.ports).to_string(), "--"]).arg(file);
        let status = command.stdin(Stdio::null()).kill_on_drop(true).status().await?;
        ensure!(status.success(), "cannot apply {}: see the error above", file.display());
        Ok(())
    }

    fn announce(&self) {
        let Standalone { host, ports, advertised, .. } = self;
        let at = |port| SocketAddr::new(*host, port);
        note("warning: this broker has no users and no second replica. Anybody who reaches its ports has full access");
        say(format_args!(
            "LedgerMQ is ready: name server {}, gRPC {}, console http://{}. Routes name the broker {advertised}",
            at(ports.namesrv),
            at(ports.grpc),
            at(ports.console)
        ));
    }
}

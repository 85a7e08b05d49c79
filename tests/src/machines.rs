//! The set-ups of docs/failover.md on a [`Site`] of three machines. Each machine runs a node and a
//! name server, so a machine that vanishes takes both along.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;

use crate::cluster::{PATIENCE, await_that, leading_address, serves};
use crate::history::Event;
use crate::network::{self, CLIENTS, Network};
use crate::peer::START_PATIENCE;
use crate::rocketmq::Release;
use crate::site::{SEEDS, Service, Site};
use crate::user::User;
use crate::{load, program, rocketmq};

/// The name servers, as official clients write them.
pub const NAMESRVS: &str = "10.86.0.1:9876;10.86.0.2:9876;10.86.0.3:9876";

const HAPROXY: Service = Service::Other("haproxy");
const KEEPALIVED: Service = Service::Other("keepalived");

/// `RestartSec` of the package's units.
const RESTART_PAUSE: Duration = Duration::from_millis(100);

/// Starts keepalived with the config `$0`, and with a `/run` of its own. The mount is private,
/// because `ip netns exec` gives each program its own mount namespace.
const KEEPALIVED_SCRIPT: &str =
    "mount -t tmpfs tmpfs /run && exec keepalived --dont-fork --log-console --no-syslog --vrrp -f \"$0\"";

/// The servers of a cluster, and what stands between them and the clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Setup {
    /// LedgerMQ without stable addresses.
    Direct,
    /// LedgerMQ, and HAProxy on the clients' machine.
    Haproxy,
    /// LedgerMQ, and keepalived on each machine.
    Keepalived,
    /// Apache RocketMQ in DLedger mode, with one group and without users.
    Apache,
}

/// A running cluster. Its creation moves the calling thread to the clients' machine.
#[derive(Debug)]
pub struct Machines {
    setup: Setup,
    site: Site,
    /// The network between the machines.
    pub network: Arc<Network>,
}

impl Machines {
    /// Starts the servers, and returns once all groups have all their members.
    pub fn start(setup: Setup) -> Result<Machines> {
        if setup == Setup::Apache {
            return Machines::start_apache();
        }
        let site = Site::start()?;
        let machines = Machines { setup, network: site.shared_network(), site };
        machines.serve_stable_addresses()?;
        machines.await_whole()?;
        Ok(machines)
    }

    fn start_apache() -> Result<Machines> {
        // A first build may download, which the namespaces cannot.
        Release::Five.built()?;
        let site = Site::empty(3)?;
        let machines = Machines { setup: Setup::Apache, network: site.shared_network(), site };
        for machine in SEEDS {
            machines.configure_apache(machine)?;
            machines.services().try_for_each(|service| machines.run(machine, service))?;
        }
        machines.await_whole()?;
        Ok(machines)
    }

    fn configure_apache(&self, machine: u8) -> Result<()> {
        let store = self.site.path(machine, "store");
        let peers = SEEDS.map(|peer| format!("n{peer}-{}:40911", network::address(peer))).join(";");
        let config = format!(
            "brokerName=broker-a\nbrokerIP1={}\nnamesrvAddr={NAMESRVS}\nstorePathRootDir={store}\n\
             storePathCommitLog={store}/commitlog\nmappedFileSizeCommitLog=67108864\n\
             enableDLegerCommitLog=true\ndLegerGroup=broker-a\ndLegerPeers={peers}\ndLegerSelfId=n{machine}\n",
            network::address(machine),
            store = store.display(),
        );
        std::fs::create_dir(self.site.path(machine, ""))?;
        Ok(std::fs::write(self.site.path(machine, "broker.conf"), config)?)
    }

    /// Follows the steps of docs/failover.md.
    fn serve_stable_addresses(&self) -> Result<()> {
        let (service, hosts, print, machines) = match self.setup {
            Setup::Direct | Setup::Apache => return Ok(()),
            Setup::Haproxy => (HAPROXY, "10.86.0.254", &["haproxy"][..], &[CLIENTS][..]),
            Setup::Keepalived => (
                KEEPALIVED,
                "10.86.0.201-10.86.0.216",
                &["keepalived", "--interface", "eth0", "--groups", "16"][..],
                &SEEDS[..],
            ),
        };
        self.admin(&["stable-address", "set", hosts])?;
        std::fs::write(self.dir().join("stable.conf"), self.admin(&[&["stable-address"], print].concat())?)?;
        machines.iter().try_for_each(|machine| self.run(*machine, service))
    }

    fn run(&self, machine: u8, service: Service) -> Result<()> {
        let home = self.site.path(machine, "");
        let stable = self.dir().join("stable.conf");
        let mut command;
        match service {
            Service::Namesrv if self.setup == Setup::Apache => {
                command = rocketmq::server(Release::Five, rocketmq::NAMESRV, &home)?;
            }
            Service::Node if self.setup == Setup::Apache => {
                command = rocketmq::server(Release::Five, rocketmq::BROKER, &home)?;
                command.arg("-c").arg(home.join("broker.conf"));
            }
            Service::Namesrv => return self.site.start_namesrv(machine),
            Service::Node => return self.site.start_node(machine),
            HAPROXY => {
                program::require("haproxy", "haproxy")?;
                command = program::tied(Path::new("haproxy"))?;
                command.args(["-db", "-f"]).arg(stable);
            }
            Service::Other(_) => {
                program::require("keepalived", "keepalived")?;
                command = program::tied(Path::new("sh"))?;
                command.args(["-c", KEEPALIVED_SCRIPT]).arg(stable);
            }
        }
        self.site.start_service(machine, service, &command)
    }

    fn end(&self, machine: u8, service: Service, with: Signal) -> Result<()> {
        self.site.end(machine, service, with)?.context("the program does not run").map(drop)
    }

    /// Returns the folder of all files, which the clients may use too.
    pub fn dir(&self) -> &Path {
        self.site.dir()
    }

    /// Returns the broker names.
    pub fn brokers(&self) -> &'static [&'static str] {
        if self.setup == Setup::Apache { &["broker-a"] } else { &["broker-a", "broker-b", "broker-c"] }
    }

    /// Runs `ledgermq admin` as the user `admin`, and returns its output.
    pub fn admin(&self, words: &[&str]) -> Result<String> {
        self.site.admin(words)
    }

    /// Returns the address of a broker name's leader, once it serves.
    pub fn leader_address(&self, broker: &str) -> Result<String> {
        let mut found = None;
        await_that(&format!("{broker} has a leader"), START_PATIENCE, || {
            found = leading_address(NAMESRVS, broker).ok().filter(|address| serves(address).is_ok());
            Ok(found.is_some())
        })?;
        found.context("no leader")
    }

    /// Returns the machine that leads a broker name.
    pub fn leader(&self, broker: &str) -> Result<u8> {
        let address = self.leader_address(broker)?;
        let is_host = |machine: &u8| address.starts_with(&format!("{}:", network::address(*machine)));
        SEEDS.into_iter().find(is_host).with_context(|| format!("{address} is no machine"))
    }

    fn await_members(&self) -> Result<()> {
        if self.setup != Setup::Apache {
            return self.site.await_whole();
        }
        let is_listed_by = |machine| {
            let info = crate::cluster::cluster_info(&format!("{}:9876", network::address(machine))).unwrap_or_default();
            let members = info["brokerAddrTable"]["broker-a"]["brokerAddrs"].as_object();
            members.is_some_and(|members| members.len() == SEEDS.len() && members.contains_key("0"))
        };
        await_that("all name servers list all brokers", START_PATIENCE, || Ok(SEEDS.into_iter().all(is_listed_by)))
            .map(drop)
    }

    /// Waits until all groups have all their members, and the routes have all stable addresses.
    pub fn await_whole(&self) -> Result<()> {
        self.await_members()?;
        if matches!(self.setup, Setup::Haproxy | Setup::Keepalived) {
            await_that("the stable addresses are in use", PATIENCE, || {
                std::thread::sleep(Duration::from_millis(250));
                Ok(self.admin(&["stable-address"])?.matches("in use").count() == self.brokers().len())
            })?;
        }
        Ok(())
    }

    /// Ends a broker's process with a signal, and starts it again as systemd does.
    pub fn restart_broker(&mut self, machine: u8, with: Signal) -> Result<()> {
        self.end(machine, Service::Node, with)?;
        std::thread::sleep(RESTART_PAUSE);
        if self.setup != Setup::Apache {
            self.site.run_on(machine, &["broker", "--check-config"])?;
        }
        self.run(machine, Service::Node)
    }

    /// Sends a signal to a broker's process.
    pub fn signal_broker(&self, machine: u8, with: Signal) -> Result<()> {
        ensure!(self.site.signal(machine, Service::Node, with)?, "the broker does not run");
        Ok(())
    }

    fn services(&self) -> impl Iterator<Item = Service> + use<> {
        let keepalived = (self.setup == Setup::Keepalived).then_some(KEEPALIVED);
        [Service::Namesrv, Service::Node].into_iter().chain(keepalived)
    }

    /// Cuts a machine's power: its programs end, and no packet tells the others.
    pub fn power_off(&mut self, machine: u8) -> Result<()> {
        self.network.plug(machine, false)?;
        // A killed keepalived would leave its child process behind.
        let signal_for = |service| if service == KEEPALIVED { Signal::TERM } else { Signal::KILL };
        self.services().try_for_each(|service| self.end(machine, service, signal_for(service)))
    }

    /// Starts a machine again.
    pub fn power_on(&mut self, machine: u8) -> Result<()> {
        self.network.plug(machine, true)?;
        self.services().try_for_each(|service| self.run(machine, service))
    }

    /// Creates a topic with one queue at each broker name.
    pub fn create_topic(&self, topic: &str) -> Result<()> {
        if self.setup != Setup::Apache {
            return self.admin(&["topic", "create", topic, "--queues", "1"]).map(drop);
        }
        load::create_at(&self.leader_address("broker-a")?, topic, 1)
    }

    /// Creates a user who may use all topics and consumer groups, if the cluster has users.
    pub fn create_user(&self, user: &User) -> Result<()> {
        if self.setup == Setup::Apache { Ok(()) } else { self.site.create_user(user) }
    }

    /// Reads a topic from the leaders, as events of the reader `final`.
    pub fn drain(&self, topic: &str) -> Result<Vec<Event>> {
        let read = |broker: &&str| load::drain_at(&self.leader_address(broker)?, broker, topic, 1);
        Ok(self.brokers().iter().map(read).collect::<Result<Vec<_>>>()?.concat())
    }

    /// Fails if a server has panicked, which the other servers may have hidden.
    pub fn check_logs(&self) -> Result<()> {
        self.site.check_logs()
    }
}

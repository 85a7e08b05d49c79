//! Tests servers whose log output cannot be written, whose log script sends SIGHUP, or that
//! systemd starts.

use std::fs::File;
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;

use ledgermq_tests::cluster::{Cluster, PATIENCE, await_that, claim_ports, signal};
use ledgermq_tests::program;
use rustix::process::Signal;

/// A server must keep running when its log goes to a full disk or to a collector that has exited.
#[test]
fn a_lost_log_line_ends_no_server() {
    let (port, _ports) = claim_ports().unwrap();
    let address = format!("127.0.0.1:{port}");
    let full = File::options().write(true).open("/dev/full").unwrap();
    let mut command = program::tied(&program::ledgermq().unwrap()).unwrap();
    command.args(["namesrv", "--listen", address.as_str()]).env("RUST_LOG", "info").stderr(full);
    let mut server = command.spawn().unwrap();
    let listens = || {
        assert_eq!(server.try_wait()?, None);
        Ok(TcpStream::connect(address.as_str()).is_ok())
    };
    await_that("the name server listens", PATIENCE, listens).unwrap();
    signal(server.id(), Signal::TERM).unwrap();
    assert!(server.wait().unwrap().success());
}

/// Log and certificate scripts send SIGHUP on all machines at once, so it must end no server. The
/// renewed certificates must then be in use.
#[test]
fn sighup_ends_no_server() {
    let cluster = Cluster::start().unwrap();
    let pids = || (cluster.node(1).unwrap().pid, cluster.namesrv_pids().unwrap());
    let (node, namesrvs) = pids();
    let mut renew = std::process::Command::new(program::ledgermq().unwrap());
    program::run(renew.args(["dev", "renew-tls", "--dir"]).arg(cluster.dir())).unwrap();
    signal(node, Signal::HUP).unwrap();
    signal(namesrvs[0], Signal::HUP).unwrap();
    for words in ["SIGHUP", "use the new certificates"] {
        await_that(words, PATIENCE, || Ok(cluster.log(1)?.contains(words))).unwrap();
    }
    let namesrv_log = || std::fs::read_to_string(cluster.dir().join("namesrv.log"));
    await_that("the name server logs the signal", PATIENCE, || Ok(namesrv_log()?.contains("SIGHUP"))).unwrap();
    cluster.await_leading("broker-a").unwrap();
    assert_eq!(pids(), (node, namesrvs));
}

/// A unit of `Type=notify` waits for this message. A check of the config must not send it.
#[test]
fn a_server_reports_its_start_to_systemd() {
    let (dir, (port, _ports)) = (tempfile::tempdir().unwrap(), claim_ports().unwrap());
    let socket_path = dir.path().join("notify");
    let systemd = UnixDatagram::bind(&socket_path).unwrap();
    systemd.set_nonblocking(true).unwrap();
    let namesrv = || {
        let mut command = program::tied(&program::ledgermq().unwrap()).unwrap();
        command.args(["namesrv", "--listen", &format!("127.0.0.1:{port}")]).env("NOTIFY_SOCKET", &socket_path);
        command
    };
    let mut message = [0; 64];
    program::run(namesrv().arg("--check-config")).unwrap();
    assert!(systemd.recv(&mut message).is_err());

    let mut server = namesrv().spawn().unwrap();
    await_that("the server reports its start", PATIENCE, || Ok(systemd.recv(&mut message).is_ok())).unwrap();
    assert!(message.starts_with(b"READY=1\n"));
    signal(server.id(), Signal::TERM).unwrap();
    assert!(server.wait().unwrap().success());
}

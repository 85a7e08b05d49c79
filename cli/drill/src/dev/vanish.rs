//! Makes a child process look like a machine that has lost its power, without privileges.
//!
//! A stopped process is not enough: its kernel still accepts connections and acknowledges bytes. So
//! each of its network sockets also gets a filter that drops every packet.

use anyhow::{Context, Result};
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, Signal, kill_process, pidfd_getfd, pidfd_open};
use socket2::{Domain, SockFilter, Socket};

/// The instruction `BPF_RET | BPF_K` of a socket filter, whose operand is the bytes to keep.
const RETURN: u16 = 0x06;

/// A process that has vanished. Dropping this value brings the process back.
#[derive(Debug)]
pub(super) struct Vanished {
    pid: Pid,
    sockets: Vec<Socket>,
}

impl Vanished {
    pub(super) fn new(pid: Pid) -> Result<Vanished> {
        let process = pidfd_open(pid, PidfdFlags::empty()).context("it needs Linux 5.6 or later")?;
        kill_process(pid, Signal::STOP)?;
        let mut vanished = Vanished { pid, sockets: Vec::new() };
        for entry in std::fs::read_dir(format!("/proc/{}/fd", pid.as_raw_nonzero()))? {
            let path = entry?.path();
            let is_socket = path.read_link().is_ok_and(|target| target.to_string_lossy().starts_with("socket:"));
            let Some(number) = path.file_name().and_then(|name| name.to_str()?.parse().ok()).filter(|_| is_socket)
            else {
                continue;
            };
            let socket = match pidfd_getfd(&process, number, PidfdGetfdFlags::empty()) {
                // A thread may close a socket before the signal has stopped it.
                Err(rustix::io::Errno::BADF) => continue,
                copy => Socket::from(copy.context("it needs the right to trace its own children (ptrace)")?),
            };
            if socket.domain().is_ok_and(|domain| [Domain::IPV4, Domain::IPV6].contains(&domain)) {
                socket.attach_filter(&[SockFilter::new(RETURN, 0, 0, 0)])?;
                vanished.sockets.push(socket);
            }
        }
        Ok(vanished)
    }
}

impl Drop for Vanished {
    fn drop(&mut self) {
        // A failure means that the process has been killed meanwhile.
        self.sockets.iter().for_each(|socket| _ = socket.detach_filter());
        let _ = kill_process(self.pid, Signal::CONT);
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::OwnedFd;
    use std::process::Command;
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_vanished_process_neither_accepts_nor_refuses_a_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let mut child = Command::new("sleep").arg("60").stdin(OwnedFd::from(listener)).spawn().unwrap();
        let vanished = Vanished::new(Pid::from_child(&child)).unwrap();
        let error = TcpStream::connect_timeout(&address, Duration::from_millis(300)).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TimedOut);
        drop(vanished);
        TcpStream::connect(address).unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }
}

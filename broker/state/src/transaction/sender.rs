//! Identifies the producer that sent a half message, using the data in the stored message.
//!
//! The record has the address of the producer's connection. Its unique key starts with the
//! producer's IP address and process id. A client id contains the same two values, unless the
//! application has chosen its own instance name. The half message of a gRPC producer has the
//! producer's client id as a property.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::record::RecordRef;

/// Number of hex digits that follow the IP address in a unique key: process id (4), a value that
/// differs per process start (8), time (8) and counter (4).
const KEY_TAIL_DIGITS: usize = 24;

/// The largest process id of Linux. A larger number in a client id is something else, for instance
/// a time.
const PID_MAX: u32 = 1 << 22;

/// A client process, as identified by the unique keys of its messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Process {
    ip: IpAddr,
    /// The low 16 bits of the process id.
    pid: u16,
    /// Value that distinguishes two starts of a process with the same process id.
    run: u32,
}

impl Process {
    /// Returns the process that generated the unique key in these properties, or `None` if the key
    /// has another format.
    pub fn of(properties: &str) -> Option<Self> {
        let key = properties::get(properties, name::UNIQ_KEY)?;
        let (ip, tail) = key.split_at_checked(key.len().checked_sub(KEY_TAIL_DIGITS)?)?;
        let ip = match ip.len() {
            8 => Ipv4Addr::from(u32::from_str_radix(ip, 16).ok()?).into(),
            32 => Ipv6Addr::from(u128::from_str_radix(ip, 16).ok()?).into(),
            _ => return None,
        };
        let pid = u16::from_str_radix(tail.get(..4)?, 16).ok()?;
        Some(Self { ip, pid, run: u32::from_str_radix(tail.get(4..12)?, 16).ok()? })
    }
}

/// How closely a connected producer matches the sender of a message. A greater value is a closer
/// match.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Likeness {
    /// Nothing links the producer to the sender.
    Nothing,
    /// The producer runs on the same host as the message's sender, and nothing shows that it is a
    /// different process.
    Host,
    /// The producer runs in the sender's process.
    Process,
    /// The producer uses the sender's connection.
    Connection,
}

/// The producer that sent a message.
#[derive(Debug, Clone)]
pub struct Sender {
    born_host: SocketAddr,
    process: Option<Process>,
    /// The client id of a gRPC producer.
    grpc_client_id: Option<String>,
}

impl Sender {
    /// Returns the sender of a stored message.
    pub fn of(record: &RecordRef<'_>) -> Self {
        let grpc_client_id = properties::get(record.properties(), name::SENDER_ID).map(str::to_owned);
        Self { born_host: record.born_host(), process: Process::of(record.properties()), grpc_client_id }
    }

    /// Returns how closely a connected producer matches the sender of a message. `process`
    /// identifies that producer's process, and is known once it has sent a half message to this
    /// replica.
    pub fn likeness(&self, peer: SocketAddr, client_id: &str, process: Option<Process>) -> Likeness {
        if let Some(sender) = &self.grpc_client_id {
            return if sender == client_id { Likeness::Process } else { Likeness::Nothing };
        }
        let shares_host = peer.ip().to_canonical() == self.born_host.ip().to_canonical();
        match (self.process, process, address_and_pid(client_id)) {
            _ if shares_host && peer.port() == self.born_host.port() => Likeness::Connection,
            (Some(sender), Some(process), _) if sender == process => Likeness::Process,
            (Some(_), Some(_), _) => Likeness::Nothing,
            (Some(sender), None, Some(named)) if named == (sender.ip, sender.pid) => Likeness::Process,
            (Some(sender), None, Some((_, pid))) if pid != sender.pid => Likeness::Nothing,
            _ if shares_host => Likeness::Host,
            _ => Likeness::Nothing,
        }
    }
}

/// Parses a client id of the default form, `address@pid` or `address@pid#more`.
fn address_and_pid(client_id: &str) -> Option<(IpAddr, u16)> {
    let mut parts = client_id.split(['@', '#']);
    let ip = parts.next()?.parse().ok()?;
    let pid = parts.next()?.parse::<u32>().ok().filter(|pid| *pid <= PID_MAX)?;
    Some((ip, pid as u16))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(key: &str) -> Option<Process> {
        Process::of(&format!("UNIQ_KEY\u{1}{key}\u{2}"))
    }

    /// The sender of a half message must be distinguished from other producers, which do not know
    /// the transaction and would roll it back when checked.
    #[test]
    fn a_sender_is_told_from_other_producers() {
        // The unique key of a message from process 70,000 (0x11170) on 10.0.0.1. The broker sees
        // that host as the gateway 192.0.2.1.
        let own = process("0A000001117018B4AAC2000000010001");
        let sender = Sender { born_host: "192.0.2.1:5000".parse().unwrap(), process: own, grpc_client_id: None };
        let restarted = process("0A000001117077777777000000010001");
        for (peer, client_id, process, likeness) in [
            ("192.0.2.1:5000", "anybody", None, Likeness::Connection),
            ("[::ffff:192.0.2.1]:5000", "anybody", None, Likeness::Connection),
            ("192.0.2.1:6000", "anybody", own, Likeness::Process),
            ("192.0.2.9:6000", "10.0.0.1@70000#81237", None, Likeness::Process),
            ("192.0.2.1:6000", "10.0.0.1@billing", None, Likeness::Host),
            ("192.0.2.1:6000", "10.0.0.1@1798000000000", None, Likeness::Host),
            ("192.0.2.1:6000", "10.0.0.1@70001", None, Likeness::Nothing),
            ("192.0.2.1:6000", "10.0.0.1@70000", restarted, Likeness::Nothing),
            ("192.0.2.9:6000", "10.0.0.2@70000", None, Likeness::Nothing),
        ] {
            assert_eq!(sender.likeness(peer.parse().unwrap(), client_id, process), likeness, "{peer} {client_id}");
        }
    }

    /// A unique key in another format must not be mistaken for a process, because applications may
    /// choose any text.
    #[test]
    fn only_keys_of_the_usual_form_name_a_process() {
        let of_ipv6 = process(&format!("{:032X}000700000009000000010001", 1));
        assert_eq!(of_ipv6, Some(Process { ip: Ipv6Addr::LOCALHOST.into(), pid: 7, run: 9 }));
        for key in ["", "order-42", &"z".repeat(32), &"é".repeat(16), &format!("0A000001000{}", "订".repeat(7))] {
            assert_eq!(process(key), None, "{key}");
        }
    }
}

//! Handles: the receipts, transaction ids and recall handles that gRPC clients get and send back.
//!
//! ```text
//! broker name : payload : MAC          the MAC is 128 bits of HMAC-SHA256, in lower-case hex
//! ```
//! A handle holds everything that is needed to serve it, so no node keeps a table of handles. The
//! key of the MAC is in the Raft group's log. Every member can therefore check every handle, also
//! after a restart.

use ring::hmac;

use super::Replica;

const SEPARATOR: char = ':';

/// Length of the MAC in hex digits.
const MAC_DIGITS: usize = 32;

/// Maximum length of a handle in bytes. A longer text is refused before it is hashed.
const HANDLE_LEN_MAX: usize = 1_024;

/// The purpose of a handle. A handle is invalid for every other purpose.
///
/// The variants' numbers are part of a handle's MAC, so changing a number would invalidate the
/// handles that clients hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Names one delivery of a popped message.
    Receipt = 1,
    /// Names a half message.
    Transaction = 2,
    /// Names a delayed message that its producer may recall.
    Recall = 3,
}

/// Returns the name of the Raft group that a handle claims to come from. Only that group can check
/// the claim.
pub fn claimed_group(handle: &str) -> Option<&str> {
    parts(handle).map(|(group, ..)| group)
}

/// Splits a handle into its broker name, its payload and its MAC.
fn parts(handle: &str) -> Option<(&str, &str, u128)> {
    let (group, rest) = handle.split_once(SEPARATOR).filter(|_| handle.len() <= HANDLE_LEN_MAX)?;
    let (payload, mac) = rest.rsplit_once(SEPARATOR)?;
    // Only one spelling of a MAC is accepted. Otherwise one handle could pass for several different
    // handles.
    let is_canonical = mac.len() == MAC_DIGITS && mac.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
    Some((group, payload, u128::from_str_radix(mac, 16).ok().filter(|_| is_canonical)?))
}

/// Signs and verifies the receipt handles, transaction ids and recall handles of one Raft group.
pub struct Handles {
    group: String,
    key: hmac::Key,
}

impl Handles {
    /// Creates the signer of the Raft group `group`.
    pub fn new(group: &str, key: &[u8]) -> Self {
        Self { group: group.to_owned(), key: hmac::Key::new(hmac::HMAC_SHA256, key) }
    }

    /// Returns a signed handle that contains `payload` in plain text. The payload must be shorter
    /// than 800 bytes. `context` is signed but not included, so [`Self::payload`] must get the same
    /// context.
    pub fn seal(&self, kind: Kind, context: &[&str], payload: &str) -> String {
        let mac = self.mac(kind, context, payload);
        format!("{}{SEPARATOR}{payload}{SEPARATOR}{mac:0MAC_DIGITS$x}", self.group)
    }

    /// Returns the payload of a handle, if this Raft group has made the handle for this kind and
    /// context.
    pub fn payload<'a>(&self, kind: Kind, context: &[&str], handle: &'a str) -> Option<&'a str> {
        let (group, payload, mac) = parts(handle)?;
        // The MACs are compared as integers, so the comparison's duration does not reveal how many
        // digits match.
        (group == self.group && mac == self.mac(kind, context, payload)).then_some(payload)
    }

    fn mac(&self, kind: Kind, context: &[&str], payload: &str) -> u128 {
        let mut signer = hmac::Context::with_key(&self.key);
        signer.update(&[kind as u8]);
        for part in context.iter().chain([&payload]) {
            signer.update(&(part.len() as u32).to_be_bytes());
            signer.update(part.as_bytes());
        }
        u128::from_be_bytes(*signer.sign().as_ref().first_chunk().expect("HMAC-SHA256 has 32 bytes"))
    }
}

impl Replica {
    /// Returns the Raft group's signer of receipt handles, transaction ids and recall handles, once
    /// this replica has the signing key.
    pub fn handles(&self) -> Option<Handles> {
        self.tables().grpc().map(|grpc| Handles::new(&self.identity.broker_name, &grpc.key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTEXT: &[&str] = &["orders", "billing"];

    /// Receipt handles, transaction ids and recall handles outlive an upgrade of the nodes, so
    /// their format and their MAC must never change.
    #[test]
    fn a_handle_keeps_its_form() {
        let handles = Handles::new("room@broker-a", &[7; 32]);
        let handle = handles.seal(Kind::Receipt, CONTEXT, "1:2 3");
        assert_eq!(handle, "room@broker-a:1:2 3:7c6aa66fc79c9776efbfc775945d5733");
        assert_eq!(claimed_group(&handle), Some("room@broker-a"));
        assert_eq!(handles.payload(Kind::Receipt, CONTEXT, &handle), Some("1:2 3"));
    }

    /// A changed handle must be refused. Otherwise a client could acknowledge the messages of other
    /// consumers.
    #[test]
    fn a_changed_or_misused_handle_is_refused() {
        let handles = Handles::new("broker-a", &[7; 32]);
        let handle = handles.seal(Kind::Receipt, CONTEXT, "1 2 3");
        for at in 0..handle.len() {
            for other in ["", "0", "a", "A", "+", ":", "é"] {
                let changed = format!("{}{other}{}", &handle[..at], &handle[at + 1..]);
                assert!(changed == handle || handles.payload(Kind::Receipt, CONTEXT, &changed).is_none(), "{changed}");
            }
        }
        for context in [&["orders"][..], &["orders", "audit"], &["ordersb", "illing"]] {
            assert_eq!(handles.payload(Kind::Receipt, context, &handle), None);
        }
        assert_eq!(handles.payload(Kind::Recall, CONTEXT, &handle), None);
        assert_eq!(Handles::new("broker-a", &[8; 32]).payload(Kind::Receipt, CONTEXT, &handle), None);
        assert_eq!(claimed_group(""), None);
    }
}

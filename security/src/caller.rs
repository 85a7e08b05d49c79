//! The identified sender of a request, and the check of its rights.

use std::net::IpAddr;
use std::sync::Arc;

use ledgermq_protocol::base64;
use ledgermq_protocol::loss::quoted;
use ledgermq_protocol::remoting::signature::SigningKey;
use ring::digest;

use crate::need::{NAME_LEN_MAX, Need};
use crate::policy::{Access, Entry, SortedPolicy};
use crate::refusal::Reason;
use crate::sealing::PasswordKeys;
use crate::secret::Secret;
use crate::user::User;
use crate::words::{Action, Decision, PolicyType, ResourceKind, UserStatus, UserType};

/// The credential of [`Caller::Node`]. A user's credential has a colon, and so cannot be the same.
pub(crate) const NODE_CREDENTIAL: &str = "node";

/// Length of the hash in a user's credential, in bytes.
const PROOF_HASH_LEN: usize = 12;

/// Returns the user's name in a credential, the text that stands for a caller in a forwarded
/// request.
pub(crate) fn user_of(credential: &str) -> &str {
    credential.rsplit_once(':').map_or(credential, |(name, _)| name)
}

/// The sender of a request. A clone needs no allocation.
#[derive(Debug, Clone, Default)]
pub enum Caller {
    /// The request comes from a client that has proved no identity.
    #[default]
    Anonymous,
    /// The request comes from an identified user. Holds the rights that the user had when the
    /// request arrived. Code that keeps this value for longer gets the current rights from
    /// [`crate::Guard::confirm`].
    User(Arc<Account>),
    /// The request comes from a node of the cluster that acts on its own behalf, not for a client.
    Node,
}

impl Caller {
    /// Returns the user's name, or `None` if the caller is anonymous or a node.
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::User(account) => Some(account.name()),
            Self::Anonymous | Self::Node => None,
        }
    }

    /// Whether the caller is a Super user.
    pub fn is_super(&self) -> bool {
        matches!(self, Self::User(account) if account.is_super())
    }

    /// Whether the caller is a node of the cluster rather than a client.
    pub fn is_node(&self) -> bool {
        matches!(self, Self::Node)
    }

    /// Returns the text that stands for this caller in a request to another node. An anonymous
    /// caller has none. [`crate::Guard::caller_forwarded`] turns the text back into a caller.
    ///
    /// For a user, the returned text contains a hash of the password, so it must be sent only to
    /// other nodes.
    pub fn credential(&self) -> Option<&str> {
        match self {
            Self::Anonymous => None,
            Self::User(account) => Some(account.credential()),
            Self::Node => Some(NODE_CREDENTIAL),
        }
    }

    /// Checks that this caller has the identity or right that `need` demands, as if rights were
    /// enforced. Returns the reason if it does not.
    pub(crate) fn meets(&self, need: Need<'_>, address: IpAddr) -> Result<(), Reason> {
        match self {
            Self::Anonymous => Err(Reason::Unsigned),
            Self::User(account) => account.meets(need, address),
            Self::Node => Ok(()),
        }
    }

    /// Returns the command that gives a refused user the missing right. An entry that denies was
    /// meant, so no command is offered against it.
    pub(crate) fn remedy(&self, reason: Reason, need: Need<'_>, address: IpAddr) -> Option<String> {
        let (Self::User(account), Reason::NoEntry) = (self, reason) else { return None };
        let (kind, name, actions) = need.right()?;
        // A name from a request must become neither a prefix nor a command for a shell.
        let is_plain = |name: &str| {
            let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.@%|".contains(&byte);
            (1..=NAME_LEN_MAX).contains(&name.len()) && name.bytes().all(is_safe)
        };
        if !is_plain(name) || !is_plain(account.name()) {
            return None;
        }
        let (weakest, or_else) = match (need, actions) {
            (Need::Route(_), _) => (Action::Sub, "  # or Pub, to send"),
            // `List` would let this request of a consumer pass, but not its next one.
            (_, [Action::Sub, .., Action::List]) => (Action::Sub, "  # or List, only to watch"),
            (_, [.., Action::List]) => (Action::List, ""),
            _ => (*actions.first()?, ""),
        };
        // The command replaces the user's entry for the resource, so it must repeat that entry.
        let custom = account.policies.iter().filter(|(policy_type, _)| *policy_type == PolicyType::Custom);
        let old = custom.filter_map(|(_, policy)| policy.literal(kind, name)).next();
        if old.is_some_and(|old| old.decision == Decision::Deny) {
            return None;
        }
        let (mut words, mut sources) =
            old.map(Entry::info).map(|old| (old.actions, old.source_ips)).unwrap_or_default();
        let lacks_only_address = old.is_some_and(|old| old.has_any_of(actions));
        if !lacks_only_address {
            words.push(weakest.to_string());
        }
        let or_else = if lacks_only_address { "" } else { or_else };
        sources.extend(old.filter(|old| !old.admits(address)).map(|_| address.to_string()));
        let from = if sources.is_empty() { String::new() } else { format!(" --from {}", sources.join(",")) };
        let (user, resource) = (quoted(account.name()), quoted(&format!("{kind}:{name}")));
        Some(format!("ledgermq admin acl allow {user} {} {resource}{from}{or_else}", words.join(",")))
    }

    /// Whether the caller has a right, whatever the access control mode. Nothing is logged.
    pub fn holds(&self, need: Need<'_>, address: IpAddr) -> bool {
        self.meets(need, address).is_ok()
    }
}

/// A user of the current access table, prepared for fast checks of one kind of credential: either
/// the user's password or a name in a client certificate.
#[derive(Debug)]
pub struct Account {
    name: String,
    user_type: UserType,
    pub(crate) status: UserStatus,
    /// The key that verifies signatures made with the user's password. `None` for an account that
    /// uses a certificate name, or if this process cannot decrypt the password.
    pub(crate) key: Option<SigningKey>,
    /// The user's name, a colon, and a hash. The hash is computed from either the password or the
    /// certificate name.
    credential: Secret,
    /// The user's ACL policies, in the order in which they are consulted: Custom before Default.
    policies: Arc<[(PolicyType, SortedPolicy)]>,
    /// The user's further accounts, one for each of its certificate names, in the order of these
    /// names. Empty unless this account is the one for the password.
    pub(crate) certified: Vec<Arc<Account>>,
}

impl Account {
    /// Returns the account that applies when the user authenticates with its password.
    pub(crate) fn new(name: &str, user: &User, keys: &PasswordKeys) -> Self {
        let policies: Arc<[_]> =
            user.policies.iter().map(|(kind, entries)| (*kind, SortedPolicy::new(entries))).collect();
        let with_proof = |kind: &str, proof: &str| {
            // The plain password is hashed, because the encrypted form changes when passwords are
            // re-encrypted with a new key.
            let hash = digest::digest(&digest::SHA256, format!("{kind}\0{name}\0{proof}").as_bytes());
            let hash = base64::encode(base64::FOR_URLS, &hash.as_ref()[..PROOF_HASH_LEN]);
            Self {
                name: name.to_owned(),
                user_type: user.user_type,
                status: user.status,
                key: None,
                credential: Secret::new(format!("{name}:{hash}")),
                policies: Arc::clone(&policies),
                certified: Vec::new(),
            }
        };
        let certified = user.certificate_names.iter().map(|shown| Arc::new(with_proof("certificate", shown))).collect();
        let password = keys.open(name, &user.password);
        let key = password.as_ref().map(|password| SigningKey::new(password.expose()));
        Self { key, certified, ..with_proof("password", password.as_ref().map_or("", Secret::expose)) }
    }

    /// Returns whichever of this user's accounts (one for the password, others for certificates)
    /// has `credential`. Call it on the account for the password.
    pub(crate) fn with_credential<'a>(self: &'a Arc<Self>, credential: &str) -> Result<&'a Arc<Self>, Reason> {
        let mut usable = self.key.as_ref().map(|_| self).into_iter().chain(&self.certified);
        let reason = if self.key.is_some() { Reason::Replaced } else { Reason::UnreadablePassword };
        usable.find(|account| account.credential() == credential).ok_or(reason)
    }

    /// Returns the user's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn credential(&self) -> &str {
        self.credential.expose()
    }

    /// Whether an entry lets the user create a topic or a consumer group, from any address.
    pub fn owns(&self, kind: ResourceKind, name: &str) -> bool {
        let using = if kind == ResourceKind::Topic { Action::Pub } else { Action::Sub };
        self.policies.iter().any(|(_, policy)| policy.has_grant(kind, name, &[Action::Create, using]))
    }

    pub(crate) fn is_super(&self) -> bool {
        self.user_type == UserType::Super
    }

    pub(crate) fn meets(&self, need: Need<'_>, address: IpAddr) -> Result<(), Reason> {
        match need {
            Need::Node => Err(Reason::NotNode),
            Need::User => Ok(()),
            _ if self.is_super() => Ok(()),
            Need::Super => Err(Reason::NotSuper),
            Need::Right { .. } => match self.deciding_entry(need, address).map(|(_, entry)| entry.decision) {
                Some(Decision::Allow) => Ok(()),
                Some(Decision::Deny) => Err(Reason::Denied),
                None => Err(Reason::NoEntry),
            },
            Need::Route(topic) => {
                let mut reason = Reason::NoEntry;
                for action in Need::ROUTE_ACTIONS.chunks(1) {
                    match self.meets(Need::topic(topic, action), address) {
                        Ok(()) => return Ok(()),
                        Err(Reason::Denied) => reason = Reason::Denied,
                        Err(_) => {}
                    }
                }
                Err(reason)
            }
        }
    }

    /// Returns the user's ACL entry that allows or denies the needed right, with the type of its
    /// policy. `None` if no entry matches.
    pub(crate) fn deciding_entry(&self, need: Need<'_>, address: IpAddr) -> Option<(PolicyType, &Entry)> {
        let (kind, name, actions) = need.right()?;
        let among = |actions| {
            let access = Access { kind, name, actions, address };
            self.policies.iter().find_map(|(policy_type, policy)| Some((*policy_type, policy.deciding_entry(access)?)))
        };
        match actions {
            [wider @ .., Action::List] if !wider.is_empty() => among(wider).or_else(|| among(&[Action::List])),
            _ => among(actions),
        }
    }
}

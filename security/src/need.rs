//! The condition that the sender of a request must meet.

use std::fmt;

use ledgermq_protocol::names;

use crate::words::{Action, ResourceKind};

/// An identity or right that the sender of a request must have. A request that touches several
/// resources has one need for each resource.
///
/// A node of the cluster passes every such check. A Super user passes all except [`Need::Node`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Need<'a> {
    /// The caller must be an identified user, with any rights.
    User,
    /// The caller's policies must allow one of the actions on the resource.
    ///
    /// As in RocketMQ, the most specific ACL entry that has any of the actions decides. For
    /// example, a query may need `Sub` or `Get`. An entry that denies `Sub` on the topic then
    /// refuses it, even if a broader entry allows `Get`.
    ///
    /// `List` must be the last of the actions. It counts only if no entry has any of the others,
    /// so that an entry for `List` never takes away what `Get` allows. `Sub` is the first in the
    /// requests of consumers, so that a refusal suggests it.
    Right {
        /// The kind of the resource on which the right is needed, such as a topic.
        kind: ResourceKind,
        /// The name of the resource on which the right is needed.
        name: &'a str,
        /// The actions that satisfy the check. The caller needs a right to only one of them.
        actions: &'a [Action],
    },
    /// The caller must be allowed to send to, consume from or inspect this topic, in order to get
    /// its route.
    ///
    /// Each action is checked separately. Otherwise an entry that denies `Pub` would
    /// also hide the route from a consumer.
    Route(&'a str),
    /// The caller must be a Super user.
    Super,
    /// The caller must be a node of the cluster.
    Node,
}

impl<'a> Need<'a> {
    /// Requires the right to one of `actions` on a topic. A retry topic requires the right on its
    /// consumer group instead, and a send to it requires `Sub`.
    pub fn topic(name: &'a str, actions: &'a [Action]) -> Self {
        match names::retry_topic_group(name) {
            Some(group) if actions.contains(&Action::Pub) => Self::group(group, &[Action::Sub]),
            Some(group) => Self::group(group, actions),
            None => Self::Right { kind: ResourceKind::Topic, name, actions },
        }
    }

    /// Requires the right to one of `actions` on a consumer group.
    pub fn group(name: &'a str, actions: &'a [Action]) -> Self {
        Self::Right { kind: ResourceKind::Group, name, actions }
    }

    /// Requires the right to one of `actions` on a cluster.
    pub fn cluster(name: &'a str, actions: &'a [Action]) -> Self {
        Self::Right { kind: ResourceKind::Cluster, name, actions }
    }

    /// Requires the right to get a topic's route. Every user may get the route of the template
    /// topic (TBW102), because producers request it automatically.
    pub fn route(topic: &'a str) -> Self {
        if topic == names::AUTO_CREATE_TOPIC { Self::User } else { Self::Route(topic) }
    }

    /// A right to any one of these actions on a topic lets a user query its route.
    pub(crate) const ROUTE_ACTIONS: &'static [Action] = &[Action::Pub, Action::Sub, Action::Get, Action::List];

    /// Returns the kind and name of the resource, and the actions, for a requirement that concerns
    /// a resource. Otherwise returns `None`.
    pub(crate) fn right(self) -> Option<(ResourceKind, &'a str, &'a [Action])> {
        match self {
            Self::Right { kind, name, actions } => Some((kind, name, actions)),
            Self::Route(topic) => Some(match names::retry_topic_group(topic) {
                Some(group) => (ResourceKind::Group, group, &[Action::Sub, Action::Get, Action::List]),
                None => (ResourceKind::Topic, topic, Self::ROUTE_ACTIONS),
            }),
            Self::User | Self::Super | Self::Node => None,
        }
    }
}

/// Describes the required right or identity in readable form, such as "Sub or Get on Topic:orders".
impl fmt::Display for Need<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self, self.right()) {
            (_, Some((kind, name, actions))) => {
                let words: Vec<&str> = actions.iter().map(|action| action.word()).collect();
                write!(f, "{} on {kind}:{}", words.join(" or "), Untrusted(name))
            }
            (Self::Node, None) => f.write_str("a node"),
            (Self::Super, None) => f.write_str("a Super user"),
            (_, None) => f.write_str("a user"),
        }
    }
}

/// Maximum length of the name of a resource, in bytes.
pub(crate) const NAME_LEN_MAX: usize = names::MAX_RETRY_TOPIC_LEN;

/// Displays an untrusted name from a request, shortened and without control characters. A client
/// can then neither flood a log nor forge its lines.
pub(crate) struct Untrusted<'a>(pub(crate) &'a str);

impl fmt::Display for Untrusted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (shown, rest) = self.0.split_at(self.0.floor_char_boundary(NAME_LEN_MAX));
        write!(f, "{}{}", shown.replace(char::is_control, "?"), if rest.is_empty() { "" } else { "..." })
    }
}

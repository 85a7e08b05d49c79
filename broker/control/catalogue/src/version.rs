//! The version of the cluster on which an order was planned.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::generation::Window;

/// How far a copy of the catalogue has got.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Version {
    /// The epoch of the copy's history.
    pub epoch: u64,
    /// The birth of the copy's history. Within an epoch the older history wins.
    pub born_ms: u64,
    /// The number of the last change in that history.
    pub number: u64,
}

impl Version {
    /// Returns a value that is greater for the history that replaces the other.
    pub(crate) fn history(&self) -> impl Ord + use<> {
        (self.epoch, Reverse(self.born_ms))
    }
}

/// What an operator has seen of the cluster while planning an order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Basis {
    /// The version of the catalogue.
    pub version: Version,
    /// The applied Raft index of each group that has answered. It covers that group's unreported
    /// changes.
    pub indexes: BTreeMap<String, u64>,
    /// The time of the plan, in ms since 1970. It only ranks changes that did not know each other.
    pub time_ms: u64,
}

/// The id and the basis of an order. Every repeat of the order has the same two.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Planned {
    /// A random number other than 0.
    pub id: u64,
    /// What the order was planned on.
    pub basis: Basis,
    /// The windows of the Raft groups that have just answered. A repeat has new ones.
    pub windows: BTreeMap<String, Window>,
}

/// The last order on one item.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OrderMark {
    /// The order's [`Planned::id`].
    pub id: u64,
    /// No copy of the catalogue with a lower number knows the order.
    pub number: u64,
    /// The order's stamp: the time of its plan, but later than each stamp that the item had.
    pub stamp_ms: u64,
}

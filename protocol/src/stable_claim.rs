//! The fields of a registration or heartbeat that concern a Raft group's stable address.

use crate::extension::{ListenerAddresses, NotListeners, field};
use crate::remoting::ext_fields::ExtFields;

/// What a member tells the name servers about its group's stable address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StableClaim {
    /// The address leads to the group. Holds the address, and those of the named listeners.
    Works(String, ListenerAddresses),
    /// Clients of that address are connected to this member, which does not lead. They leave once
    /// their routes have the leader's own address.
    Pause,
}

impl StableClaim {
    /// Adds the claim to a registration or heartbeat.
    pub fn write(&self, fields: &mut ExtFields) {
        let Self::Works(address, listeners) = self else { return fields.insert(field::STABLE_PAUSE, "true") };
        fields.insert(field::STABLE_ADDRESS, address);
        if !listeners.0.is_empty() {
            fields.insert_display(field::STABLE_LISTENERS, listeners);
        }
    }

    /// Returns the claim of a registration or heartbeat, if it has one.
    ///
    /// # Errors
    /// The addresses of the named listeners are malformed.
    pub fn read(fields: &ExtFields) -> Result<Option<Self>, NotListeners> {
        if fields.get(field::STABLE_PAUSE) == Some("true") {
            return Ok(Some(Self::Pause));
        }
        let listeners = fields.get(field::STABLE_LISTENERS).map(str::parse).transpose()?.unwrap_or_default();
        Ok(fields.get(field::STABLE_ADDRESS).map(|address| Self::Works(address.to_owned(), listeners)))
    }
}

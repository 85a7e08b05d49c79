//! Puts a booking around a command, and takes it off again.

use ledgermq_protocol::account::Cause;

use super::Command;
use super::account::{Booked, Booking};

impl Command {
    /// Returns the command with a booking. The stamper drops the booking below the account's level.
    pub fn booked(&self, booking: Booking) -> Command {
        Command::Booked(Booked { booking, command: self.encode() })
    }

    /// Leaves the command without its booking, and returns that booking. A plain command that can
    /// lose messages has the booking of its usual cause.
    pub fn take_booking(&mut self) -> Option<Booking> {
        let Command::Booked(booked) = self else { return self.usual_cause().map(Booking::of) };
        let booking = booked.booking;
        *self = inner_command(booked)?;
        Some(booking)
    }

    fn usual_cause(&self) -> Option<Cause> {
        match self {
            Command::TruncatePrefix(_) => Some(Cause::RetentionMs),
            Command::TrimQueues(_) => Some(Cause::TopicRetention),
            Command::DeleteTopic(_) => Some(Cause::TopicDeletion),
            Command::ResetOffsets(_) => Some(Cause::Reset),
            Command::NotedChange(noted) => noted.change()?.usual_cause(),
            _ => None,
        }
    }

    /// Whether the command deletes the start of the log, with or without a booking.
    pub(crate) fn truncates(&self) -> bool {
        match self {
            Command::Booked(booked) => matches!(inner_command(booked), Some(Command::TruncatePrefix(_))),
            other => matches!(other, Command::TruncatePrefix(_)),
        }
    }
}

/// Returns the command inside a booking, if there is a valid one.
pub(super) fn inner_command(booked: &Booked) -> Option<Command> {
    // The kind is checked first, so that nested commands cannot exhaust the stack.
    let is_allowed = matches!(*booked.command, [3 | 9 | 16 | 39 | 44, 0, ..]);
    is_allowed.then(|| Command::decode(0, booked.command.clone()).ok()).flatten()
}

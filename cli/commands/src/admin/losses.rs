//! The warning that each deleting command prints before it asks.

use ledgermq_admin::losses::{self, Loss, Preview, Purpose};

use crate::terminal::note;

/// Says what the command loses, unless that is only consumed messages.
pub(super) fn warn(losses: &[Loss]) {
    let text = losses::text(losses, Purpose::Preview);
    if !text.is_empty() {
        note(format_args!("warning: this loses {text}"));
    }
}

/// Like [`warn`], and names what could not be counted.
pub(super) fn warn_of_preview(Preview { losses, uncounted }: &Preview) {
    warn(losses);
    if !uncounted.is_empty() {
        note(format_args!("warning: the unread messages of {} could not be counted", uncounted.join(", ")));
    }
}

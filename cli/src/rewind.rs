//! What `ledgermq recover` and `ledgermq restore --group` say about the consumers of the other Raft
//! groups. Those groups act by themselves, once their layout shows the loss.

use anyhow::{Result, ensure};
use ledgermq_admin::moment;
use ledgermq_commands::terminal::say;
use ledgermq_state::command::TRAIL_LEVEL;

/// Fails if a cluster at this format `level` cannot take its consumers back.
pub(crate) fn require_trail(level: u32) -> Result<()> {
    ensure!(
        level >= TRAIL_LEVEL,
        "this cluster is at format level {level}, where the other Raft groups cannot take their consumers back by \
         themselves. A message there may count as consumed although its results are lost. Pass --keep-offsets to go \
         on, and then move such consumers back with `ledgermq admin offset reset`"
    );
    Ok(())
}

/// Says what follows from the loss in the group `name`.
pub(crate) fn announce(name: &str, rewind_to_ms: Option<u64>) {
    match rewind_to_ms {
        Some(to_ms) => say(format_args!(
            "{name} may lack results from after {} UTC, so the consumers in the other Raft groups will go back at \
             least that far",
            moment::written(to_ms.cast_signed())
        )),
        None => say(format_args!(
            "the other Raft groups keep their consumer offsets, although {name} may lack their results"
        )),
    }
}

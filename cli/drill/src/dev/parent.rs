//! Makes the children of `ledgermq dev` die with it, even if it is killed. At start, each child
//! asks the kernel for SIGKILL on its parent's death.
//!
//! The kernel's parent-death signal is tied to the *thread* that spawned the child, so `dev` spawns
//! all children on its main thread.

use anyhow::{Context, Result, bail};
use clap::Args;
use rustix::process::{Signal, getppid, set_parent_process_death_signal};

/// The hidden flag that passes the parent's pid to a child.
#[derive(Debug, Args)]
pub struct ParentArgs {
    /// Exit when the process with this pid exits
    #[arg(long, hide = true, value_name = "PID")]
    parent: Option<i32>,
}

impl ParentArgs {
    /// Makes this process die with its parent, if `--parent` was given.
    pub fn tie(&self) -> Result<()> {
        let Some(parent) = self.parent else { return Ok(()) };
        set_parent_process_death_signal(Some(Signal::KILL)).context(
            "cannot arrange for this process to be killed \
            when its parent exits",
        )?;
        // Check that the parent is still alive: if it died before the parent-death signal was
        // requested, that signal will never come.
        match getppid() {
            Some(now) if now.as_raw_nonzero().get() == parent => Ok(()),
            _ => bail!("process {parent}, which started this one, is gone"),
        }
    }
}

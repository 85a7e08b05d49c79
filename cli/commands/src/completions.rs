//! `ledgermq completions`: prints a shell completion script.
//!
//! ```sh
//! ledgermq completions bash > /etc/bash_completion.d/ledgermq
//! ledgermq completions zsh > "${fpath[1]}/_ledgermq"
//! ledgermq completions fish > ~/.config/fish/completions/ledgermq.fish
//! ```

use clap::Args;
use clap_complete::Shell;

use crate::terminal::say;

/// Arguments of `ledgermq completions`.
#[derive(Debug, Args)]
pub struct CompletionsArgs {
    /// Shell to generate the completion script for
    shell: Shell,
}

/// Prints the shell completion script for the command given as `of`.
pub fn print(args: &CompletionsArgs, of: &mut clap::Command) {
    let mut text = Vec::new();
    clap_complete::generate(args.shell, of, "ledgermq", &mut text);
    say(String::from_utf8_lossy(&text).trim_end());
}

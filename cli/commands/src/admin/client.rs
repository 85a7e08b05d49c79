//! `ledgermq admin client`: lists connected clients with their groups and subscriptions.

use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use ledgermq_admin::clients::{self, ConnectedClient};
use serde_json::json;

use super::session::Session;
use crate::terminal::{Spare, say, show_narrow};

/// Subcommands of `admin client`.
#[derive(Debug, Clone, Subcommand)]
pub(super) enum ClientCommand {
    /// List connected producers and consumers with their version, address and subscriptions
    List(ListArgs),
}

/// Arguments of `admin client list`.
#[derive(Debug, Clone, Args)]
pub(super) struct ListArgs {
    /// List only the clients of this producer or consumer group
    #[arg(short, long)]
    group: Option<String>,
}

/// Runs the subcommand.
pub(super) async fn run(session: &Session, command: ClientCommand) -> Result<()> {
    let ClientCommand::List(args) = command;
    let clients = clients::list(&session.cluster, args.group.as_deref()).await?;
    if let Some(group) = &args.group {
        ensure!(!clients.is_empty() || session.json, "no client of group {group} is connected");
    }
    if session.json {
        say(json!(clients));
        return Ok(());
    }
    if clients.is_empty() {
        say("no client is connected");
        return Ok(());
    }
    let row = |it: &ConnectedClient| {
        let consumes = it.consumes.iter().map(|(topic, expression)| format!("{topic}: {expression}"));
        vec![
            it.group.clone(),
            it.role.to_owned(),
            it.client_id.clone(),
            it.address.clone(),
            it.protocol.to_owned(),
            it.language.clone(),
            it.version.clone(),
            consumes.collect::<Vec<_>>().join(", "),
        ]
    };
    let heading = ["GROUP", "ROLE", "CLIENT", "ADDRESS", "PROTOCOL", "LANGUAGE", "VERSION", "CONSUMES"];
    let spare = Spare { columns: &["ADDRESS", "PROTOCOL", "LANGUAGE", "VERSION", "ROLE"], text: true };
    show_narrow(&heading, &clients.iter().map(row).collect::<Vec<_>>(), spare);
    Ok(())
}

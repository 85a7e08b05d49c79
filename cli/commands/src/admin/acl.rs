//! `ledgermq admin acl`: manages the rights of users, and the mode that enforces them.
//!
//! [`entries`] shows, changes and tests rights. [`servers`] asks each node and name server for its
//! copy of the user table and for the unauthorised requests that it saw. This file has the commands
//! that change the user table as a whole.

pub(super) mod entries;
mod servers;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Subcommand;
use ledgermq_admin::rights;
use ledgermq_admin::users::clash;
use ledgermq_client::Client;
use ledgermq_protocol::acl::Mode;
use ledgermq_security::Decision;
use ledgermq_security::encoding::Text;
use ledgermq_security::plain_acl::{self, Conversion};
use serde_json::{Value, json};

use self::entries::{PutArgs, RemoveArgs, TestArgs};
use super::session::Session;
use super::user;
use crate::identity::foreign_config;
use crate::terminal::{confirm, say};

/// Maximum size of a `plain_acl.yml`: several times the largest table of users.
const IMPORT_BYTES_MAX: u64 = 16 << 20;

/// Subcommands of `admin acl`.
#[derive(Debug, Clone, Subcommand)]
pub(super) enum AclCommand {
    /// Show whether rights are enforced, and the state of each node's and name server's copy of the
    /// users and their rights
    Status,
    /// List the ACL entries, each of which allows or denies a user some actions on a resource
    List {
        /// List only the ACL entries of this user
        #[arg(value_name = "USER")]
        name: Option<String>,
    },
    /// Allow a user some actions on resources
    ///
    /// A user has one ACL entry per resource, so this command replaces the user's earlier entry for
    /// the same resource. A producer needs the right Pub on its topic. A consumer needs the right
    /// Sub on its topic and its consumer group.
    Allow(PutArgs),
    /// Deny a user some actions on resources, as an exception to a more general ACL entry
    ///
    /// A user has one ACL entry per resource, so this command replaces the user's earlier entry for
    /// the same resource.
    Deny(PutArgs),
    /// Remove ACL entries of a user
    Remove(RemoveArgs),
    /// Show whether a user may do something, and which ACL entry decides. Exit status 0 means
    /// allowed
    Test(TestArgs),
    /// Choose whether requests are served or refused when their user lacks the needed right
    Mode {
        /// Treatment of requests whose user lacks the needed right. off: they are served. observe:
        /// they are served, and `acl observed` lists them. enforce: they are refused
        mode: Mode,
    },
    /// List, for each user, the requests that would have been refused if rights were enforced
    Observed,
    /// Create users and their ACL entries from a plain_acl.yml file of RocketMQ's ACL 1.0, or from
    /// a running RocketMQ with ACL 2.0
    Import {
        /// Path of the RocketMQ plain_acl.yml to import
        #[arg(required_unless_present = "source", conflicts_with = "source")]
        file: Option<PathBuf>,
        /// Addresses (host:port) of the name servers of RocketMQ with ACL 2.0
        #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
        source: Vec<String>,
        /// File like that of --credentials, with a Super user of RocketMQ and its TLS settings
        #[arg(long, value_name = "FILE", requires = "source")]
        source_credentials: Option<PathBuf>,
        /// Only show what would be imported: the users and their ACL entries. Also point out ACL
        /// entries whose meaning differs from that in RocketMQ, and users that already exist. Works
        /// without a cluster
        #[arg(long)]
        dry_run: bool,
    },
    /// Choose another Raft group to record all changes of users, rights and cluster-wide settings.
    /// Use this if the group that records them now is lost
    Move {
        /// Raft group that will record the changes of users and rights from now on
        group: String,
    },
    /// Re-encrypt all users' passwords with the first key in the file set by acl.password_key_file,
    /// so that older keys can be deleted
    Reseal,
}

impl AclCommand {
    pub(super) fn is_read_only(&self) -> bool {
        matches!(self, Self::Status | Self::List { .. } | Self::Test(_) | Self::Observed) || !self.needs_cluster()
    }

    pub(super) fn needs_cluster(&self) -> bool {
        !matches!(self, Self::Import { dry_run: true, .. })
    }
}

/// Runs the subcommand.
pub(super) async fn run(session: &Session, command: AclCommand) -> Result<()> {
    match command {
        AclCommand::Status => servers::status(session).await,
        AclCommand::List { name } => entries::list(session, name.as_deref()).await,
        AclCommand::Allow(args) => entries::put(session, Decision::Allow, &args).await,
        AclCommand::Deny(args) => entries::put(session, Decision::Deny, &args).await,
        AclCommand::Remove(args) => entries::remove(session, &args).await,
        AclCommand::Test(args) => entries::test(session, args).await,
        AclCommand::Mode { mode } => set_mode(session, mode).await,
        AclCommand::Observed => servers::observed(session).await,
        AclCommand::Import { file: Some(file), dry_run, .. } => import(session, convert(&file)?, dry_run).await,
        AclCommand::Import { file: None, source, source_credentials, dry_run } => {
            let source = Client::new(foreign_config(&source, source_credentials.as_deref())?)?;
            let (read, notes) = ledgermq_migrate::users(&source.admin()).await?;
            import(session, Conversion { import: read, notes }, dry_run).await
        }
        AclCommand::Move { group } => move_ordering(session, &group).await,
        AclCommand::Reseal => reseal(session).await,
    }
}

async fn set_mode(session: &Session, mode: Mode) -> Result<()> {
    let before = session.cluster.admin.acl_mode().await?;
    if before == Mode::Enforce && mode != Mode::Enforce {
        confirm("let every client that reaches the cluster do everything", session.yes)?;
    }
    session.cluster.admin.set_acl_mode(mode).await?;
    let effect = match mode {
        Mode::Off => "all requests are served",
        Mode::Observe => "all requests are served, and `ledgermq admin acl observed` lists those without a right",
        Mode::Enforce => "requests without a right are refused",
    };
    report(session, json!({ "mode": mode, "before": before }), &format!("the mode is {mode}: {effect}"));
    Ok(())
}

fn convert(file: &Path) -> Result<Conversion> {
    let text = Text::read(file, IMPORT_BYTES_MAX).with_context(|| format!("cannot read {}", file.display()))?;
    plain_acl::convert_file(&text).with_context(|| format!("cannot convert {}", file.display()))
}

async fn import(session: &Session, Conversion { import, mut notes }: Conversion, dry_run: bool) -> Result<()> {
    if dry_run {
        match session.cluster.admin.users().await {
            Ok(existing) => notes.extend(import.users.iter().filter_map(|new| clash(new, &existing))),
            Err(error) => notes.push(format!("the import may clash with existing users, which are unknown: {error}")),
        }
    } else {
        session.cluster.admin.import_acl(&import).await?;
    }
    let (users, entries) = (import.users, rights::flattened(import.acls));
    if session.json {
        let users: Value = users.iter().map(user::to_json).collect();
        let entries: Value = entries.iter().map(entries::to_json).collect();
        say(json!({ "dry_run": dry_run, "users": users, "entries": entries, "notes": notes }));
        return Ok(());
    }
    user::show_users(&users);
    say("");
    entries::show(&entries);
    say("");
    notes.iter().for_each(|note| say(format_args!("note: {note}")));
    let done = if dry_run { "dry run, nothing was imported" } else { "imported" };
    say(format_args!("{done} (users: {}, entries: {})", users.len(), entries.len()));
    Ok(())
}

async fn move_ordering(session: &Session, group: &str) -> Result<()> {
    rights::check_ordering_group(&session.cluster, group).await?;
    let what = format!(
        "let {group} order all changes of users, rights, settings and topics, and drop changes that it has not copied"
    );
    confirm(what, session.yes)?;
    session.cluster.admin.move_acl_ordering(group).await?;
    report(session, json!({ "ordering_group": group }), &format!("{group} now orders the changes of users and rights"));
    Ok(())
}

async fn reseal(session: &Session) -> Result<()> {
    session.cluster.admin.reseal_passwords().await?;
    let text = "all passwords are encrypted with the first key. Delete an older key once `ledgermq admin acl status` \
                shows the same table on all servers";
    report(session, json!({ "resealed": true }), text);
    Ok(())
}

/// Prints the result of a change as JSON or as text.
fn report(session: &Session, json: Value, text: &str) {
    if session.json { say(json) } else { say(text) }
}

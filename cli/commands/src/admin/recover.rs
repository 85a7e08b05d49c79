//! `ledgermq admin raft unsafe-recover`: lets a group that has permanently lost its majority
//! continue with one surviving replica.

use std::io::BufRead;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use ledgermq_admin::as_node::NodeClient;
use ledgermq_admin::nodes::status_at;
use ledgermq_bootstrap::config::{BrokerConfig, GroupConfig, NodeIdentity, NodeSettings};
use ledgermq_dledger::salvage::{Recovered, Survivor};
use ledgermq_security::tls::Dialer;
use tokio::task::JoinSet;
use uuid::Uuid;

use super::own_node::dialer;
use crate::terminal;

/// Arguments of `admin raft unsafe-recover`.
#[derive(Debug, Clone, Args)]
pub(crate) struct RecoverArgs {
    /// Config file of the stopped node. Recovery gives the Raft group a new UUID and writes it into
    /// this file, or into the identity file of a node with `seeds`. A backup of the old file is
    /// kept in the same folder
    #[arg(short, long)]
    config: PathBuf,
    /// Raft group to recover
    #[arg(short, long, visible_alias = "broker", value_name = "BROKER_NAME")]
    group: String,
    /// Make a copy of the Raft group, as for the rehearsal of a restore. A copy never stops the
    /// original's replicas, and never takes their clients
    #[arg(long)]
    copy: bool,
    /// Keep the consumers' offsets in the other Raft groups. Fewer messages come again, but a
    /// message can count as consumed although its consumer's results are lost
    #[arg(long)]
    keep_offsets: bool,
}

/// The operator's choices for a recovery.
#[derive(Debug, Clone, Copy)]
pub struct RecoverChoices {
    /// Whether the group becomes a rehearsal's copy.
    pub is_copy: bool,
    /// Whether the other groups keep their consumers' offsets.
    pub keeps_offsets: bool,
}

/// Opens the replicas of a stopped node. The program passes this in, because opening a replica
/// needs the broker's state machine and RocksDB.
pub trait Salvage {
    /// Reports what the node's replica of `group` holds, without changing anything.
    fn survivor(&self, config: &BrokerConfig, group: &GroupConfig) -> Result<Survivor>;

    /// Makes the node's replica the only member of `group`, and gives the group the id `new_id`.
    fn recover(
        &self,
        config: &BrokerConfig,
        group: &GroupConfig,
        new_id: Uuid,
        choices: RecoverChoices,
    ) -> Result<Recovered>;
}

/// Shows the state of the surviving replica, asks for confirmation unless `yes` is set, and makes
/// the replica the group's only member.
pub(crate) fn run(args: &RecoverArgs, yes: bool, salvage: &dyn Salvage) -> Result<()> {
    // Load the config as if `--insecure` were given. This command opens no ports, so unprotected
    // addresses in the config do no harm.
    let settings = ledgermq_loader::load_settings(Some(&args.config), true)?;
    let file_with_ids = match &settings {
        NodeSettings::Listed(_) => args.config.clone(),
        NodeSettings::Seeded(seeded) => seeded.shared.data_dir.join(NodeIdentity::FILE),
    };
    let config = settings.into_config()?;
    let group = config.groups.iter().find(|group| group.name == args.group);
    let group = group.with_context(|| format!("{} has no Raft group {}", args.config.display(), args.group))?;
    let text = ledgermq_loader::read_text(&file_with_ids)?;
    let old_id = group.id.to_string();
    ensure!(
        text.contains(&old_id),
        "{} does not contain the group's id in the form {old_id}, so the id cannot be replaced: write it in exactly \
         that form in the file",
        file_with_ids.display()
    );

    let found = salvage.survivor(&config, group)?;
    let original = if args.copy { None } else { running_leader(&config, group)? };
    // A copy cannot tell whether its original runs. As a successor, it would delete the original's
    // history from the store.
    let stays_copy = found.is_copy && config.store.is_some();
    let is_copy = args.copy || stays_copy || original.is_some();
    let fate = match &original {
        _ if stays_copy => "This replica is a copy, and stays one because it may share the original's store.\n\
                            To replace the original, use `ledgermq restore --take-over`."
            .to_owned(),
        Some(address) => format!(
            "THE GROUP IS NOT LOST: its leader serves at {address}. So this replica becomes a copy, which gets no\n\
             clients from that group's name servers. To replace that group, do not confirm.\n\
             Stop its nodes and run this command again."
        ),
        None if is_copy => "This replica becomes a copy. The original group goes on, and keeps its clients.".to_owned(),
        None => "The other members stop serving permanently once they hear of the new group, and keep their data.\n\
                 For the rehearsal of a restore, pass --copy instead."
            .to_owned(),
    };
    let doubts = if found.doubts.is_none() { "none".to_owned() } else { found.doubts.to_string() };
    terminal::say(format_args!(
        "group {} ({old_id}), replica {} in {}\n  term {}, last entry {} of term {}, known to be committed up to \
         {}, doubts: {doubts}\n\nRun this command on every survivor without confirming. Continue only on the one \
         whose last entry has the\nhighest term and, among those, the highest index.\nAcknowledged messages that \
         are not in its log, because only the lost members had them, will be lost.\nEntries after {} that were \
         never acknowledged may appear: all entries in this log will count as committed.\nAll other members are \
         removed, and the group gets a new id. Add new members afterwards.\n{fate}\nA survivor \
         that has lost both its state and the start of its log is rejected after confirmation: use the next best \
         one.\n",
        group.name,
        found.raft_id,
        found.dir.display(),
        found.term,
        found.last.index,
        found.last.term,
        found.commit_index,
        found.commit_index,
    ));
    if !args.keep_offsets {
        terminal::say(
            "From format level 4 on, the consumers in the other Raft groups go back to the end of this log, because\n\
             their later results may be lost. --keep-offsets prevents that.\n",
        );
    }
    if !yes {
        terminal::say(format_args!("Type the group's name ({}) to continue:", group.name));
        let mut line = String::new();
        std::io::stdin().lock().read_line(&mut line)?;
        if line.trim() != group.name {
            bail!("not confirmed; nothing was changed");
        }
    }
    let new_id = Uuid::new_v4();
    let done = salvage.recover(&config, group, new_id, RecoverChoices { is_copy, keeps_offsets: args.keep_offsets })?;
    let mut kept = file_with_ids.clone().into_os_string();
    kept.push(format!(".before-{new_id}"));
    std::fs::copy(&file_with_ids, &kept).context("cannot back up the config")?;
    let write = super::listed::node_config::write_config_text(
        &file_with_ids,
        &config,
        &text.replace(&old_id, &new_id.to_string()),
    );
    write.with_context(|| {
        format!(
            "cannot update the config; set the id of group {} to {new_id} in {} by hand",
            group.name,
            file_with_ids.display()
        )
    })?;
    terminal::say(format_args!(
        "replica {} is now the only member of group {} ({new_id}), starting at entry {} of term {}; removed: \
         {:?}\nstart the node with {}",
        found.raft_id,
        group.name,
        done.last.index,
        done.term,
        done.removed,
        args.config.display(),
    ));
    Ok(())
}

/// Returns the address of a leader that serves under the name of `group`, if there is one. Asks the
/// members that the config lists, and the leaders that they and the name servers know.
fn running_leader(config: &BrokerConfig, group: &GroupConfig) -> Result<Option<String>> {
    // A node whose keys are missing can ask nobody, and must still be recoverable.
    let dialer = dialer(config).unwrap_or_else(|_| Dialer::new(None, Arc::default()));
    let client = Arc::new(NodeClient::new(&dialer, Vec::new()));
    let members = group.members.iter().map(|member| (member.broker.clone(), false));
    let contacts = members.chain(config.namesrv.iter().map(|namesrv| (namesrv.clone(), true)));
    let ask = |(contact, is_namesrv): (String, bool)| {
        let (client, name, cluster_id) = (Arc::clone(&client), group.name.clone(), config.cluster_id.to_string());
        async move {
            let address = if is_namesrv {
                client.listed_leader(&contact, &name).await?
            } else {
                status_at(&*client, &name, &contact).await.ok()?.leader_address?
            };
            let status = status_at(&*client, &name, &address).await.ok()?;
            (status.is_leader() && status.birth?.cluster_id == cluster_id).then_some(address)
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("cannot start the async runtime")?;
    let leaders = runtime.block_on(async { contacts.map(ask).collect::<JoinSet<_>>().join_all().await });
    // A name lookup that hangs must not hold the recovery up.
    runtime.shutdown_background();
    Ok(leaders.into_iter().flatten().next())
}

#[cfg(test)]
mod tests {
    use super::*;

    struct NoReplicas;

    impl Salvage for NoReplicas {
        fn survivor(&self, _: &BrokerConfig, _: &GroupConfig) -> Result<Survivor> {
            bail!("no replica")
        }

        fn recover(&self, _: &BrokerConfig, _: &GroupConfig, _: Uuid, _: RecoverChoices) -> Result<Recovered> {
            bail!("no replica")
        }
    }

    /// `unsafe-recover` must work for a container cluster, whose brokers get `--insecure` on the
    /// command line instead of in the config.
    #[test]
    fn a_config_that_needs_insecure_will_do() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("broker.toml");
        let id = Uuid::new_v4();
        let text = format!(
            r#"
            cluster_id = "{id}"
            node_id = 1
            data_dir = "{}"
            raft_listen = "0.0.0.0:10912"
            [[groups]]
            name = "broker-a"
            id = "{id}"
            raft_id = 1
            listen = "0.0.0.0:10911"
            advertise = "broker-1:10911"
            members = [{{ raft_id = 1, replica = "{id}", raft = "broker-1:10912", broker = "broker-1:10911" }}]
            "#,
            dir.path().display()
        );
        std::fs::write(&path, text).unwrap();
        let error = run(
            &RecoverArgs { config: path, group: "broker-b".to_owned(), copy: false, keep_offsets: false },
            true,
            &NoReplicas,
        )
        .unwrap_err();
        assert!(error.to_string().contains("has no Raft group broker-b"), "{error:#}");
    }
}

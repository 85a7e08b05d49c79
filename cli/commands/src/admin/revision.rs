//! Limits `ledgermq admin health` to one passed check for each revision of a container.
//!
//! Kubernetes continues a rolling upgrade once the restarted pod is ready. A pod of a new revision
//! must therefore wait until no group lacks a member. A pod that merely restarts must not wait, or
//! one dead node would keep the other nodes unready. A file tells the two cases apart.

use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use ledgermq_security::whole_file::{self, Readers};

/// Options of `admin health` for a start-up probe.
#[derive(Debug, Clone, Args)]
pub(super) struct RevisionArgs {
    /// Succeed without a check if FILE holds the text of --revision. A check that passes writes
    /// that text to FILE. Intended for start-up probes during rolling upgrades
    #[arg(long, value_name = "FILE", requires = "revision", conflicts_with = "node")]
    revision_file: Option<PathBuf>,
    /// Name of the running revision, for --revision-file
    #[arg(long, value_name = "TEXT", env = "LEDGERMQ_REVISION")]
    revision: Option<String>,
}

impl RevisionArgs {
    /// Runs `check`, unless this revision was the last one to pass it.
    pub(super) async fn once(&self, check: impl Future<Output = Result<()>>) -> Result<()> {
        let (Some(file), Some(revision)) = (&self.revision_file, &self.revision) else { return check.await };
        match std::fs::read(file) {
            Ok(passed) if passed == revision.as_bytes() => return Ok(()),
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(error).with_context(|| format!("cannot read {}", file.display()));
            }
            _ => {}
        }
        check.await?;
        whole_file::replace(file, revision, Readers::Anybody)
            .with_context(|| format!("cannot write {}", file.display()))
    }
}

#[cfg(test)]
mod tests {
    use anyhow::ensure;

    use super::*;

    /// A missing member must stop an upgrade and a rollback, but not a mere restart.
    #[tokio::test]
    async fn only_a_changed_revision_is_checked() {
        let dir = tempfile::tempdir().unwrap();
        let starts = async |revision: &str, has_all_members: bool| {
            let args = RevisionArgs { revision_file: Some(dir.path().join("file")), revision: Some(revision.into()) };
            let check = async {
                ensure!(has_all_members, "a member is missing");
                Ok(())
            };
            args.once(check).await.is_ok()
        };
        assert!(!starts("old", false).await);
        assert!(starts("old", true).await);
        assert!(!starts("new", false).await && !starts("new", false).await);
        assert!(starts("old", false).await, "a restart, or the way back from a stopped upgrade");
        assert!(starts("new", true).await);
        assert!(!starts("old", false).await, "a rollback of a finished upgrade");
    }
}

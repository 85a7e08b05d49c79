//! Puts an access table into force on a node: saves it to a file first, then gives it to the
//! `Guard`, which checks requests. So a restarted node never returns to an older table, or to the
//! mode `off`.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ledgermq_security::{AccessTable, Guard, TableVersion};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use uuid::Uuid;

use super::file::TableFile;

/// Maximum wait for a new access table to be saved before it takes effect anyway. A hanging disk
/// must not keep a revoked right in force.
const WRITE_WAIT_MAX: Duration = Duration::from_millis(500);

/// The access table in force on a node: the `Guard` that checks requests against it, and the file
/// that restores it after a restart.
pub struct InForce {
    guard: Arc<Guard>,
    /// The id of the cluster that the access table belongs to.
    pub(in crate::ordering) cluster_id: String,
    saved: Arc<Mutex<Saved>>,
}

struct Saved {
    file: TableFile,
    /// The version of the access table saved in the file. The lowest version means that the cluster
    /// has no table. `None` means that there is no usable file.
    version: Option<TableVersion>,
    /// Whether the last attempt to save the access table failed. Used to log only the first
    /// failure.
    is_failing: bool,
}

impl InForce {
    /// Loads the saved access table into `guard`.
    ///
    /// If there is no usable file, the cluster may have a table that this node has never seen. So a
    /// node that has both mutual TLS keys and password encryption keys refuses clients until it
    /// finds out. TLS keys alone (`peer_tls`) do not suggest that the cluster has users.
    pub fn open(guard: Arc<Guard>, data_dir: &Path, cluster_id: Uuid, has_node_keys: bool) -> Self {
        let file = TableFile::new(data_dir, cluster_id);
        let version = restore(&file, &guard).unwrap_or_else(|error| {
            let path = file.path();
            tracing::error!(path = %path.display(), %error, "ignoring the saved table of users: fetching it again");
            None
        });
        if version.is_none() && has_node_keys && !guard.keys().is_empty() {
            guard.hold();
        }
        let saved = Arc::new(Mutex::new(Saved { file, version, is_failing: false }));
        Self { guard, cluster_id: cluster_id.to_string(), saved }
    }

    /// Returns the guard that checks requests against the table in force.
    pub fn guard(&self) -> &Arc<Guard> {
        &self.guard
    }

    /// Puts a committed access table into force, if it is newer than the current one.
    pub async fn adopt(&self, table: Arc<AccessTable>) {
        if *table.version() <= self.guard.version() {
            return;
        }
        self.save(Some(Arc::clone(&table))).await;
        let guard = Arc::clone(&self.guard);
        // Ignore the result: the blocking task fails only if the runtime shuts down.
        let _ = spawn_blocking(move || guard.offer(table)).await;
    }

    /// Records that the cluster has no access table, so that clients are served as
    /// `acl.initial_mode` says.
    pub(in crate::ordering) async fn adopt_none(&self) {
        self.save(None).await;
        self.guard.release();
    }

    /// Saves the current access table to its file again if an earlier write failed.
    pub(in crate::ordering) async fn repair_file(&self) {
        if let Some(table) = self.guard.table() {
            self.save(Some(table)).await;
        }
    }

    async fn save(&self, table: Option<Arc<AccessTable>>) {
        let version = Some(table.as_ref().map(|table| table.version().clone()).unwrap_or_default());
        let written = async {
            // The blocking write owns this lock even after the caller times out, so a hanging disk
            // blocks only one thread.
            let mut saved = Arc::clone(&self.saved).lock_owned().await;
            if saved.version < version {
                let _ = spawn_blocking(move || saved.write(table.as_deref(), version)).await;
            }
        };
        let _ = tokio::time::timeout(WRITE_WAIT_MAX, written).await;
    }
}

impl Saved {
    fn write(&mut self, table: Option<&AccessTable>, version: Option<TableVersion>) {
        let written = self.file.write(&table.map(AccessTable::encode).unwrap_or_default());
        match &written {
            Ok(()) => self.version = version,
            Err(_) if self.is_failing => {}
            Err(error) => {
                tracing::error!(path = %self.file.path().display(), %error, "cannot save the table of users: retrying");
            }
        }
        self.is_failing = written.is_err();
    }
}

/// Loads the saved access table into `guard`, and returns its version. Returns `None` if there is
/// no file.
fn restore(file: &TableFile, guard: &Guard) -> std::io::Result<Option<TableVersion>> {
    let Some(encoded) = file.read()? else { return Ok(None) };
    if !encoded.is_empty() {
        guard.offer(AccessTable::decode(&encoded).map_err(std::io::Error::other)?);
    }
    Ok(Some(guard.version()))
}

#[cfg(test)]
mod tests {
    use ledgermq_security::{Audit, Mode, PasswordKeys};

    use super::*;

    /// A node of a cluster without users must not wait for an access table, because its Raft groups
    /// may be unable to reach each other.
    #[test]
    fn only_a_node_that_can_have_users_waits_for_the_table() {
        let dir = tempfile::tempdir().unwrap();
        for (keys, is_ready) in [(PasswordKeys::default(), true), (PasswordKeys::new(["a key"]), false)] {
            let guard = Arc::new(Guard::new(Mode::Off, keys, Audit::disabled()));
            assert_eq!(InForce::open(guard, dir.path(), Uuid::new_v4(), true).guard().is_ready(), is_ready);
        }
    }
}

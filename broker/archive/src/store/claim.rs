//! The *claim*: the object `cluster`, which names the cluster that owns a prefix.
//!
//! Some buckets lack conditional puts, so two clusters may claim an empty prefix at the same time.
//! The later put wins, and the other cluster's next request fails.

use object_store::{ObjectStoreExt, PutMode, PutPayload};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{ClaimError, Objects, Operation, READ_TIMEOUT, Store, StoreError, WRITE_TIMEOUT};

/// Name of the claim.
const CLAIM: &str = "cluster";

/// Maximum size of a claim. A wrong prefix may hold any object under the claim's name.
const CLAIM_BYTES_MAX: u64 = 4_096;

/// The contents of the claim, in JSON.
#[derive(Serialize, Deserialize)]
struct Claim {
    cluster_id: Uuid,
    /// A random id. Nodes that read different ids under one path do not share their folder.
    #[serde(skip_serializing_if = "Option::is_none")]
    folder_id: Option<Uuid>,
}

impl Store {
    /// Returns a store that writes, lists and deletes only while `cluster` owns the prefix.
    pub fn for_cluster(self, cluster: Uuid) -> Store {
        Store { cluster: Some(cluster), ..self }
    }

    /// Returns the id of the cluster that has claimed the prefix.
    ///
    /// # Errors
    /// The store is unreachable, refuses the credentials, or lacks the bucket or folder.
    pub async fn owner(&self) -> Result<Option<Uuid>, StoreError> {
        let read = |objects: Objects, path| async move { objects.get_range(&path, 0..CLAIM_BYTES_MAX).await };
        let bytes = match self.request(Operation::Get, CLAIM, READ_TIMEOUT, read).await {
            Err(StoreError::Missing(_)) => return self.require_root().await.map(|()| None),
            read => read?,
        };
        let damaged = |_| StoreError::failed(CLAIM, "the object `cluster` is damaged, or another program's");
        let claim: Claim = serde_json::from_slice(&bytes).map_err(damaged)?;
        *self.shared.folder_id.lock() = claim.folder_id;
        Ok(Some(claim.cluster_id))
    }

    /// Returns the random id that a folder got with its claim, once this process has read it.
    pub fn folder_id(&self) -> Option<Uuid> {
        *self.shared.folder_id.lock()
    }

    /// Checks that `cluster` owns the prefix. Writes nothing.
    pub async fn verify_claim(&self, cluster: Uuid) -> Result<(), ClaimError> {
        match self.owner().await.map_err(|error| self.unusable(error))? {
            Some(owner) if owner == cluster => Ok(()),
            Some(owner) => Err(ClaimError::Foreign { store: self.address().to_owned(), owner }),
            None => Err(ClaimError::Unclaimed { store: self.address().to_owned() }),
        }
    }

    /// Makes `cluster` the owner of the prefix, unless the prefix has an owner.
    pub async fn claim(&self, cluster: Uuid) -> Result<(), ClaimError> {
        match self.verify_claim(cluster).await {
            Err(ClaimError::Unclaimed { .. }) => {}
            verdict => return verdict,
        }
        let is_folder = self.shared.is_folder;
        let claim = Claim { cluster_id: cluster, folder_id: is_folder.then(Uuid::new_v4) };
        let payload = PutPayload::from(serde_json::to_vec(&claim).expect("ids serialize to JSON"));
        let put = |objects: Objects, path| async move {
            // The founders claim at the same time, and must all read the first one's folder id. A
            // file system without hard links refuses this kind of put.
            if is_folder
                && let Ok(_) | Err(object_store::Error::AlreadyExists { .. }) =
                    objects.put_opts(&path, payload.clone(), PutMode::Create.into()).await
            {
                return Ok(());
            }
            objects.put(&path, payload).await.map(drop)
        };
        // Some servers fail a put that competes with another founder's.
        match (self.request(Operation::Put, CLAIM, WRITE_TIMEOUT, put).await, self.verify_claim(cluster).await) {
            (Err(error), Err(ClaimError::Unclaimed { .. })) => Err(self.unusable(error)),
            (_, verdict) => verdict,
        }
    }

    /// Fails the request for `name` if this store is bound to a cluster that lacks the claim.
    pub(super) async fn require_claim(&self, name: &str) -> Result<(), StoreError> {
        let Some(cluster) = self.cluster else { return Ok(()) };
        self.verify_claim(cluster).await.map_err(|error| match error {
            ClaimError::Unusable { reason, .. } => StoreError::failed(name, reason),
            refusal => {
                self.traffic().add_failure(Operation::Get);
                StoreError::failed(name, refusal)
            }
        })
    }

    /// Fails unless the bucket or folder exists. Any web server can report a missing claim.
    async fn require_root(&self) -> Result<(), StoreError> {
        let folder = self.shared.is_folder.then(|| self.address().to_owned());
        let list = |objects: Objects, path| async move {
            let Some(folder) = folder else { return objects.list_with_delimiter(Some(&path)).await.map(drop) };
            let listing = tokio::fs::read_dir(folder).await;
            listing.map(drop).map_err(|error| object_store::Error::Generic { store: "folder", source: error.into() })
        };
        self.request(Operation::List, CLAIM, READ_TIMEOUT, list).await
    }

    fn unusable(&self, error: StoreError) -> ClaimError {
        let reason = match error {
            StoreError::Failed { reason, .. } => reason,
            missing => missing.to_string(),
        };
        ClaimError::Unusable { store: self.address().to_owned(), reason }
    }
}

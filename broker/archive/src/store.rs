//! The objects of one cluster, in a bucket or a folder. Names are relative to the cluster's prefix.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryStreamExt;
use ledgermq_dledger::GroupId;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};

/// Why a request to the store failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StoreError {
    /// The store has no object of this name.
    #[error("the store has no object {0}")]
    Missing(String),
    /// The store is unreachable, or has refused the request. A put may have taken effect.
    #[error("the request for {name} failed at the store: {reason}")]
    Failed {
        /// Name of the object or folder.
        name: String,
        /// The store's own reason.
        reason: String,
    },
}

/// An entry of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Object {
    /// The whole name, with its folders.
    pub name: String,
    /// Size in bytes.
    pub bytes: u64,
}

/// A connection to the store. Clones share it.
#[derive(Debug, Clone)]
pub struct Store {
    objects: Arc<dyn ObjectStore>,
}

impl Store {
    /// Uses the root of `objects` as the cluster's prefix.
    pub fn new(objects: Arc<dyn ObjectStore>) -> Store {
        Store { objects }
    }

    /// Stores the concatenated `parts` durably. The object appears whole or not at all.
    pub async fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<(), StoreError> {
        self.objects.put(&Path::from(name), parts.into_iter().collect()).await.map(drop).map_err(failure(name))
    }

    /// Reads a whole object.
    pub async fn get(&self, name: &str) -> Result<Bytes, StoreError> {
        self.objects.get(&Path::from(name)).await.map_err(failure(name))?.bytes().await.map_err(failure(name))
    }

    /// Reads a range of bytes. The result is shorter if the object ends within the range.
    pub async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.objects.get_range(&Path::from(name), range).await.map_err(failure(name))
    }

    /// Lists all objects below a folder, sorted by name.
    pub async fn list(&self, folder: &str) -> Result<Vec<Object>, StoreError> {
        let object = |meta: ObjectMeta| Object { name: meta.location.into(), bytes: meta.size };
        let listing = self.objects.list(Some(&Path::from(folder))).map_ok(object);
        let mut objects: Vec<Object> = listing.try_collect().await.map_err(failure(folder))?;
        objects.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        Ok(objects)
    }

    /// Deletes an object, if it exists.
    pub async fn delete(&self, name: &str) -> Result<(), StoreError> {
        match self.objects.delete(&Path::from(name)).await.map_err(failure(name)) {
            Err(StoreError::Missing(_)) => Ok(()),
            deleted => deleted,
        }
    }
}

/// Returns the folder with all objects that a Raft group has written.
pub fn group_folder(group: GroupId) -> String {
    format!("groups/{}", group.0)
}

fn failure(name: &str) -> impl Fn(object_store::Error) -> StoreError {
    move |error| match error {
        object_store::Error::NotFound { .. } => StoreError::Missing(name.to_owned()),
        error => StoreError::Failed { name: name.to_owned(), reason: error.to_string() },
    }
}

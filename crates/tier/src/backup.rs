//! Backups of the metadata in the bucket: `cluster/<generation>-<quorum id>/<offset>`. The greatest is the newest.

mod envelope;
mod schedule;

use klamm_types::Offset;

pub use self::envelope::{Backup, BackupError, BackupKey};
pub use self::schedule::BackupSchedule;
use crate::ownership::Owner;
use crate::store::{Store, StoreError};

const PREFIX: &str = "cluster/";
/// Only the newest is sure to have all its objects. The others are for the case that it is damaged.
const BACKUPS_KEPT: usize = 3;

/// Identifies a backup. Newer ones are greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct BackupName {
    pub owner: Owner,
    /// That of the last record in the image.
    pub offset: Offset,
}

impl BackupName {
    pub fn key(self) -> String {
        format!("{PREFIX}{}/{:020}", self.owner, self.offset.0)
    }

    pub fn parse(key: &str) -> Option<Self> {
        let (owner, offset) = key.strip_prefix(PREFIX)?.split_once('/')?;
        let name = Self { owner: Owner::parse(owner)?, offset: Offset(offset.parse().ok()?) };
        (name.key() == key).then_some(name)
    }
}

/// The backups in the bucket, oldest first.
pub async fn list(store: &Store) -> Result<Vec<BackupName>, StoreError> {
    let objects = store.list(PREFIX).await?;
    let mut names: Vec<_> = objects.iter().filter_map(|object| BackupName::parse(&object.key)).collect();
    names.sort_unstable();
    Ok(names)
}

/// Stores `backup`, and deletes the oldest of it and `listed`.
pub async fn put(
    store: &Store,
    name: BackupName,
    backup: bytes::Bytes,
    listed: &[BackupName],
) -> Result<(), StoreError> {
    store.put(&name.key(), backup).await?;
    let old = &listed[..(listed.len() + 1).saturating_sub(BACKUPS_KEPT)];
    store.delete(&old.iter().filter(|old| **old < name).map(|old| old.key()).collect::<Vec<_>>()).await
}

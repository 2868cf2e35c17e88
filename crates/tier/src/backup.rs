//! Stores and lists the backups of the metadata, from which `klamm restore` rebuilds a cluster.
//!
//! A backup has the key `cluster/<generation>-<quorum id>/<offset>`, and the greatest key is the newest.
//! `envelope.rs` has the format, and `schedule.rs` decides which broker makes a backup.

mod envelope;
mod schedule;

use klamm_types::Offset;

pub use self::envelope::{Backup, BackupError, BackupKey};
pub use self::schedule::BackupSchedule;
use crate::ownership::Owner;
use crate::store::{Store, StoreError};

const PREFIX: &str = "cluster/";
/// How many backups are kept. Only the newest is sure to find all its segments in the store. The others are
/// kept in case it is damaged.
const BACKUPS_KEPT: usize = 3;

/// Identifies a backup. Newer ones are greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct BackupName {
    pub owner: Owner,
    /// The metadata offset of the last record in the image.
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

/// Stores `backup`, and deletes the oldest of the `listed` backups so that three remain.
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

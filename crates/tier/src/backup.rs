//! Names and lists the backups of the metadata, from which `klamm restore` rebuilds a cluster.
//!
//! `name.rs` has the keys of backups and of history marks. `envelope.rs` has the format of a backup, and
//! `schedule.rs` decides which broker makes one. `key_change.rs` decides when older backups are deleted after
//! a change of the encryption key.

mod envelope;
mod key_change;
mod name;
mod schedule;

pub use self::envelope::{Backup, BackupError, BackupKey, Header, header};
pub use self::key_change::{KeyChange, Pruning};
pub(crate) use self::name::PREFIX;
pub use self::name::{BackupName, HistoryMark, Owner};
pub use self::schedule::BackupSchedule;
use crate::store::{Store, StoreError};

/// The backups in the bucket, ordered by their owner and then by their offset.
pub async fn list(store: &Store) -> Result<Vec<BackupName>, StoreError> {
    let objects = store.list(PREFIX).await?;
    let mut names: Vec<_> = objects.iter().filter_map(|object| BackupName::parse(&object.key)).collect();
    names.sort_unstable();
    Ok(names)
}

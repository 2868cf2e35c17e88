//! Reads the metadata in backups, and tells the histories that have written them apart.
//!
//! A backup's `owner` is the claim under which it was written.

use std::io;

use klamm_metadata::HistoryImage;
use klamm_tier::backup::{Backup, BackupName};
use klamm_tier::ownership::is_original;
use klamm_tier::{StoreError, TierConfig};
use klamm_types::Timestamp;

use crate::blocking::run_blocking;
use crate::metadata::ImageFile;

/// Returns the time and the metadata of a backup. The inner error says why it cannot be opened.
pub async fn read(
    tier: &TierConfig,
    name: BackupName,
) -> Result<io::Result<(Timestamp, ImageFile)>, StoreError> {
    let bytes = tier.store.get_all(&name.key()).await?;
    let key = tier.backup_key.clone();
    let opening = run_blocking(move || {
        let backup = Backup::open(&bytes, name, key.as_ref()).map_err(io::Error::other)?;
        Ok((backup.made_at, ImageFile::from_bytes(&backup.image)?))
    });
    opening.await.map_err(|_| StoreError::Closed)
}

/// The history in a backup; `None` if the backup is gone or cannot be opened.
pub(super) async fn history_in(
    tier: &TierConfig,
    name: BackupName,
) -> Result<Option<HistoryImage>, StoreError> {
    match read(tier, name).await {
        Ok(opened) => Ok(opened.ok().map(|(_, file)| file.image.history)),
        Err(StoreError::Missing { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns a list of backups for each history that has written under the newest claim. Each list is oldest
/// first, and includes the backups under earlier claims from which the history descends. The original history
/// comes before those that were copied from it. `listed` must be sorted.
///
/// A backup that cannot be opened counts as the successor of all earlier ones.
pub async fn histories(tier: &TierConfig, listed: &[BackupName]) -> Result<Vec<Vec<BackupName>>, StoreError> {
    let Some(owner) = listed.last().map(|newest| newest.owner) else { return Ok(Vec::new()) };
    let mut positions = Vec::new();
    for &name in listed {
        positions.push(match name.position {
            None if name.owner == owner => history_in(tier, name).await?.and_then(|read| read.position()),
            position => position,
        });
    }
    let mut found: Vec<(Option<HistoryImage>, Vec<BackupName>)> = Vec::new();
    for &last in listed.iter().rev().take_while(|name| name.owner == owner) {
        if found.iter().any(|(_, backups)| backups.binary_search(&last).is_ok()) {
            continue;
        }
        let history = history_in(tier, last).await?;
        let mut quorums = history.as_ref().map(HistoryImage::replaced_quorums).unwrap_or_default();
        quorums.push(owner.quorum);
        // The backups before the first of these quorums are those from which the cluster was restored.
        let first = listed.iter().map(|name| name.owner).find(|claim| quorums.contains(&claim.quorum));
        let earlier = listed.iter().zip(&positions).take_while(|(name, _)| **name <= last);
        let included = earlier.filter(|(name, position)| {
            let is_included = history.as_ref().is_none_or(|history| history.includes(**position));
            Some(name.owner) < first
                || **name == last
                || (quorums.contains(&name.owner.quorum) && is_included)
        });
        let backups: Vec<_> = included.map(|(name, _)| *name).collect();
        let is_copy = |(other, others): &(Option<HistoryImage>, Vec<BackupName>)| {
            let both = history.as_ref().zip(other.as_ref());
            both.is_some_and(|(this, other)| is_original((this, &backups), (other, others)))
        };
        let place = found.iter().position(is_copy).unwrap_or(found.len());
        found.insert(place, (history, backups));
    }
    Ok(found.into_iter().map(|(_, backups)| backups).collect())
}

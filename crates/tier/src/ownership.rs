//! Reads and writes the claims to a bucket, which say which cluster may write to it and delete from it.
//!
//! Each claim is an immutable object that names a generation number and a quorum, and the greatest wins. A
//! restore claims the bucket and *then* reads the newest backup of the metadata. A broker lists the backups
//! and *then* the claims, and deletes only what such a backup does not need. So a replaced cluster that still
//! runs deletes nothing that the new one needs.
//!
//! Copies of a cluster's disks share its claim. `survey.rs` tells them apart, and decides what may be
//! deleted. `place.rs` notices a copy of the newest disks whose original is stopped.

mod place;
mod survey;

use bytes::Bytes;
use klamm_types::QuorumId;

pub use self::place::{Place, PlaceMark, PlaceVerdict};
pub use self::survey::{Claimant, Grace, Notice, Survey, Verdict, is_original};
pub use crate::backup::Owner;
use crate::backup::{self, BackupName, HistoryMark};
use crate::store::{Store, StoreError};

/// Why a cluster may not write or delete now.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum OwnershipError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(
        "the object store belongs to another cluster, with the quorum {}; `klamm tier claim` shows what taking it \
         would delete", owner.quorum
    )]
    Foreign { owner: Owner },
    #[error(
        "the object store lacks the objects of this cluster; check klamm.remote.url and the mounts. If they are \
         permanently lost, `klamm tier claim` takes the store as it is"
    )]
    Unknown,
    #[error(
        "the object store lacks {}, under which its newest backup was made; if the store is this cluster's, \
         `klamm tier claim` takes it again", owner.key()
    )]
    ClaimLost { owner: Owner },
}

/// Reads and writes the claims to one bucket. Nothing is cached, so each result is from calls to the store
/// that began after the method was called.
#[derive(Clone, Debug)]
pub struct Ownership {
    store: Store,
}

impl Ownership {
    pub fn new(store: Store) -> Self {
        Self { store }
    }

    /// The greatest claim.
    pub async fn owner(&self) -> Result<Option<Owner>, StoreError> {
        Ok(self.claims().await?.pop())
    }

    async fn claims(&self) -> Result<Vec<Owner>, StoreError> {
        let objects = self.store.list(Owner::PREFIX).await?;
        let names = objects.iter().filter_map(|object| object.key.strip_prefix(Owner::PREFIX));
        let mut claims: Vec<_> = names.filter_map(Owner::parse).collect();
        claims.sort_unstable();
        Ok(claims)
    }

    /// Lists the backups and the marks (empty objects that show how far the metadata has come), and then the
    /// claims.
    pub async fn survey(&self) -> Result<Survey, StoreError> {
        let objects = self.store.list(backup::PREFIX).await?;
        let keys = objects.iter().map(|object| object.key.as_str());
        let mut backups: Vec<_> = keys.clone().filter_map(BackupName::parse).collect();
        backups.sort_unstable();
        let marks = keys.clone().filter_map(HistoryMark::parse).collect();
        let places = keys.filter_map(PlaceMark::parse).collect();
        Ok(Survey { backups, marks, places, claims: self.claims().await?, ..Survey::default() })
    }

    /// Takes the bucket from its owner, for a restore.
    pub async fn take_over(&self, quorum: QuorumId) -> Result<Owner, OwnershipError> {
        self.claim(self.survey().await?.next_claim(quorum)).await
    }

    /// Writes `claim`, and fails if another quorum has a greater one.
    pub async fn claim(&self, claim: Owner) -> Result<Owner, OwnershipError> {
        self.store.put(&claim.key(), Bytes::from(format!("{claim}\n"))).await?;
        match self.owner().await? {
            Some(owner) if owner >= claim && owner.quorum == claim.quorum => Ok(owner),
            Some(owner) if owner > claim => Err(OwnershipError::Foreign { owner }),
            _ => Err(StoreError::Failed { reason: format!("its listing lacks {}", claim.key()) }.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use klamm_types::Offset;

    use super::*;
    use crate::store::{Call, Fault, MemoryStore};

    const OLD: Owner = Owner { generation: 4, quorum: QuorumId([9; 16]) };
    const NEW: QuorumId = QuorumId([1; 16]);

    fn add_backup(memory: &MemoryStore) {
        let name = BackupName { owner: OLD, offset: Offset(80), position: None, made_at: None };
        memory.insert(&name.key(), Bytes::new());
    }

    #[tokio::test]
    async fn a_claim_beats_the_backups_of_a_lost_one() {
        let memory = MemoryStore::new();
        add_backup(&memory);
        let ownership = Ownership::new(memory.store());
        let taken = Owner { generation: 5, quorum: NEW };
        assert_eq!(ownership.take_over(NEW).await, Ok(taken));
        assert_eq!(ownership.claim(OLD).await, Err(OwnershipError::Foreign { owner: taken }));
    }

    #[tokio::test]
    async fn a_failed_listing_is_not_an_unowned_bucket() {
        let memory = MemoryStore::new();
        memory.fail_next(Call::List, Fault::Refused);
        let result = Ownership::new(memory.store()).take_over(NEW).await;
        assert!(matches!(result, Err(OwnershipError::Store(_))), "{result:?}");
        assert!(memory.objects().is_empty());
    }

    /// A restore and a late backup of the old cluster happen between the two listings of a survey.
    #[tokio::test(start_paused = true)]
    async fn a_survey_has_no_backup_that_a_restore_has_missed_without_the_claim_of_that_restore() {
        let memory = MemoryStore::new();
        let ownership = Ownership::new(memory.store());
        ownership.claim(OLD).await.unwrap();
        memory.set_delay(Duration::from_secs(2));
        let taken = Owner::after(Some(OLD), NEW);
        let restore = async {
            tokio::time::sleep(Duration::from_secs(3)).await;
            memory.insert(&taken.key(), Bytes::new());
            add_backup(&memory);
        };
        let (survey, ()) = tokio::join!(ownership.survey(), restore);
        let survey = survey.unwrap();
        assert_eq!((survey.backups, survey.claims), (Vec::new(), vec![OLD, taken]));
    }
}

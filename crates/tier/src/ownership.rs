//! Decides which cluster may write to a bucket and delete from it.
//!
//! Each claim is an immutable object `owner/<generation>-<quorum id>`, and the greatest wins. A restore
//! claims the bucket and *then* reads the newest backup. A broker reads the newest backup and *then* the
//! owner, and deletes only what that backup does not need. So a replaced cluster that still runs deletes
//! nothing that the new one needs.

use std::fmt;

use bytes::Bytes;
use klamm_types::{Offset, QuorumId};

use crate::backup;
use crate::store::{Store, StoreError};

const PREFIX: &str = "owner/";

/// A claim to a bucket.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Owner {
    /// The number of this claim among those to the bucket, starting at 1.
    pub generation: u32,
    pub quorum: QuorumId,
}

/// What a cluster does about the greatest claim.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    Owned(Owner),
    /// The cluster may write this claim, and must then check that it is the greatest.
    Claim(Owner),
    Foreign(Owner),
}

impl Owner {
    /// The claim of `quorum` that beats `current`.
    pub fn after(current: Option<Self>, quorum: QuorumId) -> Self {
        Self { generation: current.map_or(1, |owner| owner.generation.saturating_add(1)), quorum }
    }

    /// Decides whether `quorum` owns the bucket or may claim it. It may claim a bucket without an owner, and
    /// the bucket of a lost quorum that it has `replaced`.
    pub fn judge(current: Option<Self>, quorum: QuorumId, replaced: &[QuorumId]) -> Verdict {
        match current {
            Some(owner) if owner.quorum == quorum => Verdict::Owned(owner),
            Some(owner) if !replaced.contains(&owner.quorum) => Verdict::Foreign(owner),
            _ => Verdict::Claim(Self::after(current, quorum)),
        }
    }

    pub fn key(self) -> String {
        format!("{PREFIX}{self}")
    }

    /// The greatest claim among `keys`. Other keys are ignored.
    pub fn greatest<'a>(keys: impl IntoIterator<Item = &'a str>) -> Option<Self> {
        keys.into_iter().filter_map(|key| Self::parse(key.strip_prefix(PREFIX)?)).max()
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (generation, quorum) = text.split_once('-')?;
        Some(Self { generation: generation.parse().ok()?, quorum: quorum.parse().ok()? })
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:010}-{}", self.generation, self.quorum)
    }
}

/// Why a cluster may not write or delete now.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum OwnershipError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the object store belongs to another cluster, with the quorum {}", owner.quorum)]
    Foreign { owner: Owner },
    #[error(
        "the object store lacks the objects of this cluster; check klamm.remote.url. If they are lost for good, put an \
         empty object {} there", claim.key()
    )]
    Unknown { claim: Owner },
}

/// The cluster that asks for a bucket.
#[derive(Clone, Debug)]
pub struct Claimant {
    pub quorum: QuorumId,
    /// The lost quorums that this one has replaced.
    pub replaced: Vec<QuorumId>,
    /// Whether the cluster has committed an upload. Its bucket then has an owner, so a bucket without one
    /// must be the wrong bucket.
    pub has_objects: bool,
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
        let claims = self.store.list(PREFIX).await?;
        Ok(Owner::greatest(claims.iter().map(|claim| claim.key.as_str())))
    }

    /// Checks that the bucket belongs to the claimant, and claims it if [it may](Owner::judge).
    pub async fn confirm(&self, claimant: &Claimant) -> Result<Owner, OwnershipError> {
        let current = self.owner().await?;
        match Owner::judge(current, claimant.quorum, &claimant.replaced) {
            Verdict::Claim(claim) if current.is_none() && claimant.has_objects => {
                Err(OwnershipError::Unknown { claim })
            }
            Verdict::Owned(owner) => Ok(owner),
            Verdict::Foreign(owner) => Err(OwnershipError::Foreign { owner }),
            Verdict::Claim(claim) => self.claim(claim).await,
        }
    }

    /// Takes the bucket from its owner, for a restore.
    pub async fn take_over(&self, quorum: QuorumId) -> Result<Owner, OwnershipError> {
        self.claim(Owner::after(self.owner().await?, quorum)).await
    }

    async fn claim(&self, claim: Owner) -> Result<Owner, OwnershipError> {
        self.store.put(&claim.key(), Bytes::from(format!("{claim}\n"))).await?;
        match self.owner().await? {
            Some(owner) if owner.quorum == claim.quorum => Ok(owner),
            Some(owner) if owner > claim => Err(OwnershipError::Foreign { owner }),
            _ => Err(StoreError::Failed { reason: format!("its listing lacks {}", claim.key()) }.into()),
        }
    }

    /// Returns the metadata offset of the claimant's newest backup, or `None` if it has made none. An object
    /// may be deleted at any later time if it was *dead* in the metadata at this offset or an earlier one,
    /// which means that neither that metadata nor any later one needs it.
    pub async fn deletion_horizon(&self, claimant: &Claimant) -> Result<Option<Offset>, OwnershipError> {
        let newest = backup::list(&self.store).await?.pop();
        let owner = self.confirm(claimant).await?;
        Ok(newest.filter(|backup| backup.owner == owner).map(|backup| backup.offset))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::backup::BackupName;
    use crate::store::{Call, Fault, MemoryStore};

    const OLD: QuorumId = QuorumId([9; 16]);
    const NEW: QuorumId = QuorumId([1; 16]);
    const OTHER: QuorumId = QuorumId([5; 16]);

    fn claimant(quorum: QuorumId, replaced: &[QuorumId]) -> Claimant {
        Claimant { quorum, replaced: replaced.to_vec(), has_objects: false }
    }

    fn add_backup(memory: &MemoryStore, owner: Owner, offset: i64) {
        memory.insert(&BackupName { owner, offset: Offset(offset) }.key(), Bytes::new());
    }

    #[tokio::test]
    async fn the_first_cluster_owns_the_bucket_until_a_restore_takes_it() {
        let ownership = Ownership::new(MemoryStore::new().store());
        let first = ownership.confirm(&claimant(OLD, &[])).await.unwrap();
        assert_eq!(
            ownership.confirm(&claimant(NEW, &[])).await,
            Err(OwnershipError::Foreign { owner: first })
        );
        assert_eq!(ownership.confirm(&claimant(OLD, &[])).await, Ok(first));
        let second = ownership.take_over(NEW).await.unwrap();
        assert_eq!(second, Owner { generation: 2, quorum: NEW });
        assert_eq!(
            ownership.confirm(&claimant(OLD, &[])).await,
            Err(OwnershipError::Foreign { owner: second })
        );
        assert_eq!(
            ownership.confirm(&claimant(OTHER, &[OLD])).await,
            Err(OwnershipError::Foreign { owner: second })
        );
        assert_eq!(
            ownership.confirm(&claimant(OTHER, &[NEW])).await,
            Ok(Owner { generation: 3, quorum: OTHER })
        );
    }

    #[tokio::test]
    async fn a_failed_listing_is_not_an_unowned_bucket() {
        let memory = MemoryStore::new();
        memory.fail_next(Call::List, Fault::Refused);
        let result = Ownership::new(memory.store()).confirm(&claimant(NEW, &[])).await;
        assert!(matches!(result, Err(OwnershipError::Store(_))), "{result:?}");
        assert!(memory.objects().is_empty());
    }

    #[tokio::test]
    async fn a_cluster_with_objects_does_not_move_to_an_empty_bucket_by_itself() {
        let memory = MemoryStore::new();
        let ownership = Ownership::new(memory.store());
        let with_objects = Claimant { has_objects: true, ..claimant(OLD, &[]) };
        let claim = Owner::after(None, OLD);
        assert_eq!(ownership.confirm(&with_objects).await, Err(OwnershipError::Unknown { claim }));
        assert!(memory.objects().is_empty());
        memory.insert(&claim.key(), Bytes::new());
        assert_eq!(ownership.confirm(&with_objects).await, Ok(claim));
    }

    #[tokio::test]
    async fn only_an_own_backup_permits_deletions() {
        let memory = MemoryStore::new();
        let ownership = Ownership::new(memory.store());
        add_backup(&memory, ownership.confirm(&claimant(OLD, &[])).await.unwrap(), 70);
        assert_eq!(ownership.deletion_horizon(&claimant(OLD, &[])).await, Ok(Some(Offset(70))));
        let owner = ownership.take_over(NEW).await.unwrap();
        assert_eq!(ownership.deletion_horizon(&claimant(NEW, &[])).await, Ok(None));
        add_backup(&memory, owner, 9);
        add_backup(&memory, owner, 10);
        assert_eq!(ownership.deletion_horizon(&claimant(NEW, &[])).await, Ok(Some(Offset(10))));
    }

    /// A restore and a late backup of the old cluster happen between the two calls of `deletion_horizon`.
    #[tokio::test(start_paused = true)]
    async fn a_backup_that_a_restore_has_not_seen_permits_no_deletion() {
        let memory = MemoryStore::new();
        let ownership = Ownership::new(memory.store());
        let old = ownership.confirm(&claimant(OLD, &[])).await.unwrap();
        memory.set_delay(Duration::from_secs(2));
        let restore = async {
            tokio::time::sleep(Duration::from_secs(3)).await;
            memory.insert(&Owner::after(Some(old), NEW).key(), Bytes::new());
            add_backup(&memory, old, 80);
        };
        let asking = claimant(OLD, &[]);
        let (horizon, ()) = tokio::join!(ownership.deletion_horizon(&asking), restore);
        assert!(matches!(horizon, Err(OwnershipError::Foreign { .. })), "{horizon:?}");
    }
}

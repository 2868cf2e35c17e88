//! Which cluster may write to a bucket and delete from it.
//!
//! Each claim is an immutable object `owner/<generation>-<quorum id>`, and the greatest wins. A restore claims the
//! bucket and *then* reads the newest backup. A broker reads the newest backup and *then* the owner, and deletes only
//! what that backup does not need. So a replaced cluster that still runs deletes nothing that the new one needs.

use std::fmt;

use bytes::Bytes;
use klamm_types::{Offset, QuorumId};

use crate::backup;
use crate::store::{Store, StoreError};

const PREFIX: &str = "owner/";

/// A claim to a bucket.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Owner {
    /// From 1.
    pub generation: u32,
    pub quorum: QuorumId,
}

/// What a cluster does about the greatest claim.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    Owned(Owner),
    /// It writes this claim, and looks again.
    Claim(Owner),
    Foreign(Owner),
}

impl Owner {
    /// The claim of `quorum` that beats `current`.
    pub fn after(current: Option<Self>, quorum: QuorumId) -> Self {
        Self { generation: current.map_or(1, |owner| owner.generation.saturating_add(1)), quorum }
    }

    /// A cluster claims a bucket without an owner, and that of a lost quorum which it has `replaced`.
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
}

/// The claims to one bucket. Nothing is cached: each answer is from calls that began after the question.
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

    /// Checks that the bucket belongs to `quorum`, and claims it if [it may](Owner::judge).
    pub async fn confirm(&self, quorum: QuorumId, replaced: &[QuorumId]) -> Result<Owner, OwnershipError> {
        match Owner::judge(self.owner().await?, quorum, replaced) {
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

    /// The offset of the metadata in the newest backup of `quorum`; `None` if it has made none. What was dead in the
    /// image at this offset, or in an earlier one, may be deleted at any later time.
    pub async fn deletion_horizon(
        &self,
        quorum: QuorumId,
        replaced: &[QuorumId],
    ) -> Result<Option<Offset>, OwnershipError> {
        let newest = backup::list(&self.store).await?.pop();
        let owner = self.confirm(quorum, replaced).await?;
        Ok(newest.filter(|backup| backup.owner == owner).map(|backup| backup.offset))
    }
}

//! Lists the bucket for a [`Survey`], which decides who owns it, and writes the claims and objections that
//! follow.
//!
//! An *objection* is a mark that tells another history that this one also uses the bucket.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_metadata::{HistoryPosition, MetadataImage};
use klamm_pb::controller::v1 as pb;
use klamm_rpc::Deadline;
use klamm_tier::backup::{BackupName, HistoryMark};
use klamm_tier::ownership::{Claimant, Notice, Owner, Survey, Verdict};
use klamm_tier::{Ownership, OwnershipError, Tier};
use klamm_types::{BrokerEpoch, Offset, Timestamp};

use super::reading::history_in;
use super::traces;
use crate::clock::Clock;
use crate::controller::client::ControllerClient;
use crate::metadata::MetadataCache;
use crate::tier::error::BucketError;
use crate::tier::host::TierHost;

const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a cluster that may write to its bucket must not delete there.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Contest {
    /// Another history has written the object with this key.
    OtherHistory(String),
    /// No broker has a place that the bucket's owner has recorded, so this cluster may be a copy of the
    /// owner.
    OtherPlace,
}

/// A bucket to which this cluster may write.
pub(crate) struct Surveyed {
    pub(crate) survey: Survey,
    /// The metadata with which the survey was compared.
    pub(crate) image: Arc<MetadataImage>,
    pub(crate) owner: Owner,
    /// This history's backups under `owner`, oldest first.
    pub(crate) own: Vec<BackupName>,
    pub(crate) contest: Option<Contest>,
    pub(crate) may_delete: bool,
}

pub(super) struct Surveyor {
    tier: Arc<Tier>,
    host: Arc<dyn TierHost>,
    metadata: Arc<MetadataCache>,
    controller: ControllerClient,
    clock: Clock,
    ownership: Ownership,
    /// The verdict of the last survey that has reached one.
    verdict: Option<Verdict>,
    /// The claim under which this broker has found another history, and has left a mark if one was due.
    disputed: Option<Owner>,
    notice: Notice,
    /// Since when no broker has confirmed the place of the cluster.
    unconfirmed_since: Option<Timestamp>,
    /// The end of the history in each backup of release 0.3.0. The names of those backups lack it, so it is
    /// read from each of them once.
    read_positions: BTreeMap<BackupName, Option<HistoryPosition>>,
}

impl Surveyor {
    pub(super) fn new(
        tier: Arc<Tier>,
        host: Arc<dyn TierHost>,
        metadata: Arc<MetadataCache>,
        controller: ControllerClient,
        clock: Clock,
    ) -> Self {
        Self {
            ownership: Ownership::new(tier.store().clone()),
            tier,
            host,
            metadata,
            controller,
            clock,
            verdict: None,
            disputed: None,
            notice: Notice::default(),
            unconfirmed_since: None,
            read_positions: BTreeMap::new(),
        }
    }

    /// The reason for the alarm, if there is one. An unconfirmed place counts only after a backup interval:
    /// if only this broker has moved, the others confirm it within that time.
    pub(super) fn contest(&self) -> Option<Contest> {
        let patience_ms = self.tier.limits().backup_interval_ms;
        let has_waited = |since: &Timestamp| self.clock.now().millis_since(*since) >= patience_ms;
        let of_place = self.unconfirmed_since.filter(has_waited).map(|_| Contest::OtherPlace);
        self.contested_by().map(Contest::OtherHistory).or(of_place)
    }

    pub(super) fn is_in_doubt(&self) -> bool {
        self.contested_by().is_some() || self.unconfirmed_since.is_some()
    }

    fn contested_by(&self) -> Option<String> {
        match &self.verdict {
            Some(Verdict::Contested { key, .. }) => Some(key.clone()),
            _ => None,
        }
    }

    /// Lists the bucket and judges it. `on_doubt` is called as soon as the bucket may not be this history's
    /// alone, since finding that out may take long.
    pub(super) async fn survey(&mut self, on_doubt: impl FnOnce() + Send) -> Result<Surveyed, BucketError> {
        let listed_at = self.clock.now();
        // This is read before the listing, or another broker's first claim could come between the two.
        let was_used = traces::has_used_any_store(&self.metadata.image());
        let survey = self.list().await.inspect_err(|_| self.notice.interrupt())?;
        let (mut image, mut claimant) = self.current(was_used)?;
        let mut verdict = survey.judge(&claimant);
        if !matches!(verdict, Verdict::Owned(_)) {
            on_doubt();
            self.settle(&survey, &verdict, &claimant).await?;
            (image, claimant) = self.current(was_used)?;
            verdict = survey.judge(&claimant);
        }
        self.note(&verdict);
        let is_alone = matches!(verdict, Verdict::Owned(_));
        let mut owner = match verdict {
            Verdict::Owned(owner) | Verdict::Contested { owner, .. } => owner,
            Verdict::Unowned => self.ownership.claim(Owner::after(None, claimant.quorum)).await?,
            Verdict::Foreign(owner) => return Err(OwnershipError::Foreign { owner }.into()),
            Verdict::Unknown => return Err(OwnershipError::Unknown.into()),
            Verdict::ClaimLost(owner) => return Err(OwnershipError::ClaimLost { owner }.into()),
        };
        let mut own = survey.own_backups(owner, &claimant);
        let is_confirmed = self.confirm_place(&image, claimant.mark(owner), &survey).await?;
        let may_delete = is_alone && self.has_given_notice(&image, &own, listed_at) && is_confirmed;
        if may_delete && owner.quorum != claimant.quorum {
            // The metadata forgets a replaced quorum in the end, so its successor needs a claim of its own.
            owner = self.ownership.claim(survey.next_claim(claimant.quorum)).await?;
            own.clear();
            self.confirm_place(&image, claimant.mark(owner), &survey).await?;
        }
        if is_confirmed && !image.has_used_store(&self.tier.store().to_string()) {
            traces::note_used(self.tier.store(), &self.controller).await;
        }
        let of_place = self.unconfirmed_since.map(|_| Contest::OtherPlace);
        let contest = self.contested_by().map(Contest::OtherHistory).or(of_place);
        Ok(Surveyed { survey, image, owner, own, contest, may_delete })
    }

    /// Returns whether the cluster is known to run where the owner has run.
    async fn confirm_place(
        &mut self,
        image: &MetadataImage,
        mark: Option<HistoryMark>,
        survey: &Survey,
    ) -> Result<bool, BucketError> {
        let broker = self.host.node_id();
        let is_registered =
            image.cluster.broker(broker).is_some_and(|own| own.epoch == self.host.broker_epoch());
        let Some(mark) = mark.filter(|_| is_registered) else { return Ok(false) };
        let is_confirmed = traces::confirm_place(&self.tier, mark, broker, &survey.places).await?;
        if is_confirmed {
            self.unconfirmed_since = None;
        } else {
            self.unconfirmed_since.get_or_insert(self.clock.now());
        }
        Ok(is_confirmed)
    }

    /// Makes this history the owner. The claim's mark follows a commit, so every other history lacks it.
    pub(super) async fn claim(&mut self) -> Result<(), BucketError> {
        self.commit().await?;
        let (_, claimant) = self.current(false)?;
        let owner = self.ownership.survey().await?.next_claim(claimant.quorum);
        let mark = claimant.mark(owner).ok_or(BucketError::NoQuorumId)?;
        self.tier.store().put(&HistoryMark { is_claim: true, ..mark }.key(), Bytes::new()).await?;
        self.ownership.claim(owner).await?;
        tracing::info!(store = %self.tier.store(), claim = %owner.key(), "claimed the object store on request");
        Ok(())
    }

    fn current(&self, was_used: bool) -> Result<(Arc<MetadataImage>, Claimant), BucketError> {
        let image = self.metadata.image();
        let mut claimant = Claimant::of(&image).ok_or(BucketError::NoQuorumId)?;
        claimant.has_objects |= was_used;
        Ok((image, claimant))
    }

    async fn list(&mut self) -> Result<Survey, BucketError> {
        let mut survey = self.ownership.survey().await?;
        self.read_positions.retain(|name, _| survey.backups.binary_search(name).is_ok());
        let owner = survey.claims.last().copied();
        for &name in survey.backups.iter().filter(|name| name.position.is_none() && Some(name.owner) == owner)
        {
            if !self.read_positions.contains_key(&name) {
                let history = history_in(self.tier.config(), name).await?;
                self.read_positions.insert(name, history.and_then(|history| history.position()));
            }
        }
        let read = self.read_positions.iter().filter_map(|(name, position)| Some((*name, (*position)?)));
        survey.read_positions = read.collect();
        Ok(survey)
    }

    /// Makes sure that this broker does not merely lag behind `survey`, and objects if another history is
    /// there. The objection is a mark after a commit, which even a copy of the newest disks lacks.
    async fn settle(
        &mut self,
        survey: &Survey,
        first: &Verdict,
        before: &Claimant,
    ) -> Result<(), BucketError> {
        let (Verdict::Contested { owner, .. } | Verdict::Foreign(owner)) = *first else { return Ok(()) };
        let may_lag = before.has_made(owner);
        if self.disputed == Some(owner) || !(may_lag || survey.may_object(owner, before)) {
            return Ok(());
        }
        match self.commit().await {
            Ok(()) => {}
            Err(error) if may_lag => return Err(error),
            // A broker without a quorum is no running cluster, and has no objection.
            Err(_) => return Ok(()),
        }
        let (_, claimant) = self.current(false)?;
        let objects = match survey.judge(&claimant) {
            Verdict::Contested { .. } => true,
            Verdict::Foreign(_) => survey.may_object(owner, &claimant),
            _ => return Ok(()),
        };
        if let Some(mark) = claimant.mark(owner).filter(|_| objects) {
            self.tier.store().put(&mark.key(), Bytes::new()).await?;
        }
        self.disputed = Some(owner);
        Ok(())
    }

    /// Commits a record, and waits until this broker has applied it. A block of producer ids serves as that
    /// record, since it changes nothing else and controllers of all releases hand one out.
    async fn commit(&self) -> Result<(), BucketError> {
        let request =
            pb::AllocateProducerIdsRequest { caller: None, broker_epoch: self.host.broker_epoch().0 };
        let block = self.controller.call(request, COMMIT_TIMEOUT).await?;
        let has_block = |image: &MetadataImage| image.producer_ids.end().0 > block.first;
        self.metadata.wait_until(has_block, Deadline::after(COMMIT_TIMEOUT)).await?;
        Ok(())
    }

    fn note(&mut self, verdict: &Verdict) {
        let store = self.tier.store();
        match (verdict, self.contested_by()) {
            (Verdict::Contested { key, .. }, None) => tracing::warn!(
                %store, object = %key,
                "another history of this cluster uses the object store; nothing is deleted there"
            ),
            (Verdict::Owned(_), Some(_)) => {
                tracing::info!(%store, "the object store is this cluster's alone");
            }
            _ => {}
        }
        match verdict {
            Verdict::Owned(_) => self.disputed = None,
            Verdict::Contested { .. } => {}
            _ => self.unconfirmed_since = None,
        }
        self.verdict = Some(verdict.clone());
    }

    /// Whether a backup from this broker's current run has been in the bucket for long enough. If this
    /// cluster is a copy, a running original has then had time to find that backup and object.
    fn has_given_notice(&mut self, image: &MetadataImage, own: &[BackupName], listed_at: Timestamp) -> bool {
        // A broker's epoch is the offset of its registration.
        let epoch = self.host.broker_epoch();
        let run_start = Offset(epoch.0).max(image.history.restored_at().unwrap_or(Offset::ZERO));
        if epoch != BrokerEpoch::NONE && own.last().is_some_and(|newest| newest.offset >= run_start) {
            self.notice.give(run_start, self.clock.now());
        }
        self.notice.has_passed(run_start, listed_at, self.tier.limits().backup_interval_ms)
    }
}

//! Recovers metadata that the quorum has lost, from the image that a broker has kept.
//!
//! Every broker stores the newest image that it has applied. If the controllers come back with older disks,
//! their history lacks that image. The broker then offers it, and the quorum serves none of the broker's
//! calls until it has *adopted* the image, that is, merged it with its own (`merge`).
//!
//! Even the broker's image may lack the last changes. So epochs and producer ids jump ahead, and each
//! partition gets its leader by a comparison of the replicas' logs (`election`).
//!
//! Histories are compared by their timelines.

mod election;
mod from_backup;
mod merge;

use klamm_metadata::{MetadataImage, MetadataRecord, Timeline};
use klamm_types::{BrokerEpoch, BrokerId, ErrorCode, Offset, ProducerId, QuorumId, Timestamp};

use crate::{
    ControlConfig, ControlResult, HasErrorCode, Liveness, PRODUCER_ID_BLOCK, Randomness, ReplicationControl,
};
pub(crate) use election::MEMBERS_WAIT_MS;
use merge::Merge;

/// How many offsets after an adopted image stay unused. Broker epochs are offsets, and the image may lack the
/// last registrations.
const OFFSET_GAP: i64 = 100;
/// A new timeline skips at least this many blocks of producer ids, and at most a thousand times as many.
const SKIPPED_BLOCKS_MIN: usize = 1_000_000;

/// The newest image of a broker, which may be ahead of the quorum's.
#[derive(Clone, Copy, Debug)]
pub struct Offer<'a> {
    pub broker: BrokerId,
    pub image: &'a MetadataImage,
}

/// The result of offering an image.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Adoption {
    /// The quorum's history already includes the image.
    NotNeeded,
    /// The metadata log must first be padded with empty entries, until the next entry has this offset.
    AfterPadding(Offset),
    /// The image is adopted, and this many partitions wait for their replicas to report their logs.
    Adopted { leaderless: usize },
}

/// Why an image is not adopted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RestoreError {
    /// Most brokers already serve the quorum's own history. Adopting the image could truncate everything that
    /// they have acknowledged since the restore.
    #[error(
        "{serving} of {brokers} brokers already serve another history of the metadata; stop them and try again, \
         or run `klamm quorum recover` if they are also most of the voters"
    )]
    AnotherHistory { serving: usize, brokers: usize },
    /// This leader has served the quorum's own history. Adopting the image could truncate what the leader has
    /// acknowledged since the restore, even if its process has ended.
    #[error(
        "broker {leader} and its in-sync followers were started to serve another history of the metadata, and may \
         have acknowledged records in it"
    )]
    AnotherLeader { leader: BrokerId },
}

impl HasErrorCode for RestoreError {
    fn error_code(&self) -> ErrorCode {
        ErrorCode::InvalidRequest
    }
}

/// Decisions about the history of the metadata, on one image.
#[derive(Clone, Copy, Debug)]
pub struct RestoreControl<'a> {
    image: &'a MetadataImage,
    /// The offset of the next entry.
    next_offset: Offset,
}

impl<'a> RestoreControl<'a> {
    /// Creates the decisions on `image`, which must be the newest one. Their records are appended at
    /// `next_offset`.
    pub fn new(image: &'a MetadataImage, next_offset: Offset) -> Self {
        Self { image, next_offset }
    }

    /// Returns the first records of a new active controller.
    ///
    /// The controller cannot know whether its disk is an older copy, so it skips a random number of producer
    /// ids. No id is then given out twice, even before a broker has returned the lost metadata, or if no
    /// broker has it.
    pub fn start_timeline(&self, randomness: &mut dyn Randomness) -> ControlResult<()> {
        let image = self.image;
        let timeline = Timeline { started_at: Some(self.next_offset), ..next_timeline(&[image], randomness) };
        let mut records = vec![MetadataRecord::TimelineStarted(timeline)];
        if image.producer_ids.newest().is_some() || image.topics.topic_count() > 0 {
            records.extend(skip_producer_ids(image.producer_ids.end(), randomness));
        }
        ControlResult::atomic(records, ())
    }

    /// Merges the offered image into the quorum's image, unless the quorum's history includes it.
    pub fn adopt(
        &self,
        offer: Offer<'_>,
        (liveness, config, now): (&mut Liveness, &ControlConfig, Timestamp),
        randomness: &mut dyn Randomness,
    ) -> Result<ControlResult<Adoption>, RestoreError> {
        let Offer { broker, image: offered } = offer;
        let is_included = self.image.history.includes(offered.history.position());
        let merge = Merge::new(self.image, offered).offered_by(broker, config);
        if !is_included && !merge.is_repeated() {
            self.check_not_serving(offer, liveness, config)?;
        }
        let offered_end = offered.provenance.last_offset.0.saturating_add(1);
        let needed = Offset(offered_end.saturating_add(if is_included { 0 } else { OFFSET_GAP }));
        if self.next_offset < needed {
            return Ok(ControlResult::atomic(Vec::new(), Adoption::AfterPadding(needed)));
        }
        if is_included {
            return Ok(ControlResult::atomic(Vec::new(), Adoption::NotNeeded));
        }
        let timeline = next_timeline(&[self.image, offered], randomness);
        let image = merge.image(Timeline { restored_at: Some(self.next_offset), ..timeline }, randomness);
        if !merge.is_repeated() {
            *liveness = Liveness::take_over(&image, config, now);
        }
        let leaderless = image.topics.partitions().filter(|(.., p)| p.is_restored_without_leader()).count();
        let record = MetadataRecord::ImageRestored(Box::new(image));
        Ok(ControlResult::atomic(vec![record], Adoption::Adopted { leaderless }))
    }

    /// Refuses an adoption if brokers may have acknowledged records under the quorum's own history.
    fn check_not_serving(
        &self,
        Offer { broker: offerer, image: offered }: Offer<'_>,
        liveness: &Liveness,
        config: &ControlConfig,
    ) -> Result<(), RestoreError> {
        let cluster = &self.image.cluster;
        // An image from an old disk may list brokers as active that this controller has never heard from.
        let is_heard = |broker| liveness.applied(broker).is_some_and(|applied| applied >= Offset::ZERO);
        let serving = cluster.brokers().filter(|broker| broker.is_active() && is_heard(broker.id)).count();
        let brokers = cluster.broker_count().max(offered.cluster.broker_count());
        if serving * 2 > brokers {
            return Err(RestoreError::AnotherHistory { serving, brokers });
        }
        // A broker epoch is the offset of the broker's registration. So the image shows whether a broker ran
        // after the histories diverged, even if the broker or the controller has restarted since.
        let diverged_at = self.image.history.diverged_at(&offered.history);
        let has_run = |broker: &BrokerId| {
            let registered = cluster.broker(*broker).zip(diverged_at);
            is_heard(*broker)
                || registered.is_some_and(|(known, diverged_at)| {
                    known.epoch.0 > diverged_at.0 || known.heard_in >= Some(diverged_at)
                })
        };
        for located in ReplicationControl::new(self.image, config).partitions() {
            let ours = located.registration;
            let Some(theirs) = offered.topics.partition(located.topic.id, located.partition) else {
                continue;
            };
            // Records are committed only by an ISR of running brokers that has the minimum size. So if
            // records were committed in this history, the ISR, ELR and last known ELR contain only brokers
            // that ran.
            let members = [&ours.isr[..], &ours.elr[..], &ours.last_known_elr[..]].concat();
            let Some(leader) = ours.leader.or(members.first().copied()) else { continue };
            let may_have_committed =
                members.len() >= ours.effective_min_isr(located.min_isr) && members.iter().all(has_run);
            // A candidate of the offered image that is not among `members` could be elected after the
            // adoption, without the records that were committed here. The offering broker is a candidate
            // wherever it has a replica, since it may have become in sync after it had stored that image.
            let own = theirs.replicas.iter().filter(|replica| **replica == offerer);
            let mut candidates =
                theirs.isr.iter().chain(&theirs.elr).chain(&theirs.last_known_elr).chain(own);
            if may_have_committed && candidates.any(|candidate| !members.contains(candidate)) {
                return Err(RestoreError::AnotherLeader { leader });
            }
        }
        Ok(())
    }

    /// Returns the first image of a new quorum, with a new id, that replaces the lost quorum of this image.
    pub fn recover(&self, randomness: &mut dyn Randomness) -> MetadataImage {
        let timeline = Timeline {
            restored_at: Some(self.next_offset),
            replaced_quorum: self.image.quorum_id,
            ..next_timeline(&[self.image], randomness)
        };
        let image = Merge::new(self.image, self.image).image(timeline, randomness);
        MetadataImage { quorum_id: Some(QuorumId(random_id(randomness))), ..image }
    }
}

fn random_id(randomness: &mut dyn Randomness) -> [u8; 16] {
    (u128::from(randomness.next_u64()) << 64 | u128::from(randomness.next_u64())).to_be_bytes()
}

/// Returns a new timeline whose sequence is higher than those of all `images`.
fn next_timeline(images: &[&MetadataImage], randomness: &mut dyn Randomness) -> Timeline {
    let positions = images.iter().filter_map(|image| image.history.position());
    let sequence = positions.map(|position| position.sequence.saturating_add(1)).max().unwrap_or(0);
    Timeline { id: random_id(randomness), sequence, ..Timeline::default() }
}

/// Returns the record that leaves 10^9 to 10^12 ids after `end` unused. There are enough ids to do this
/// millions of times.
fn skip_producer_ids(end: ProducerId, randomness: &mut dyn Randomness) -> Option<MetadataRecord> {
    let blocks = SKIPPED_BLOCKS_MIN + randomness.scaled_below(999 * SKIPPED_BLOCKS_MIN);
    let end = end.0.checked_add(i64::try_from(blocks).ok()? * i64::from(PRODUCER_ID_BLOCK))?;
    Some(MetadataRecord::ProducerIdsAllocated {
        broker: BrokerId(0),
        epoch: BrokerEpoch::NONE,
        end: ProducerId(end),
    })
}

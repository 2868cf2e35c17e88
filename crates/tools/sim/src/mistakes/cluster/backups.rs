//! A broker's survey of the store and its backups, once in each tick. The decisions are the real ones, and their
//! order is that of `broker/tier/bucket/survey.rs`.

use std::time::{Duration, UNIX_EPOCH};

use klamm_metadata::{MetadataRecord, TiersImage};
use klamm_tier::backup::{BackupName, HistoryMark};
use klamm_tier::ownership::{
    Claimant, Grace, Notice, Owner, Place, PlaceMark, PlaceVerdict, Survey, Verdict,
};
use klamm_types::{NodeAddress, Offset, TierPointer};

use super::Cluster;
use crate::mistakes::metadata::PARTITION;
use crate::mistakes::store::Store;
use crate::mistakes::{Site, TICK_MS};

/// What a broker knows from its surveys.
#[derive(Clone, Default)]
pub(super) struct Surveyor {
    /// The claim under which it may write.
    pub(super) owner: Option<Owner>,
    is_alone: bool,
    /// Whether it has found that the cluster may run elsewhere than the owner.
    is_unconfirmed: bool,
    /// The claim under which it has found another history.
    disputed: Option<Owner>,
    notice: Notice,
    /// While it may delete: the offset of the newest backup, and the pointers at the start of the grace.
    permit: Option<(Offset, TiersImage)>,
}

impl Cluster {
    fn claimant(&self) -> Claimant {
        let claimant = Claimant::of(&self.metadata.image).expect("the quorum has an id");
        Claimant { has_objects: claimant.has_objects || self.has_used_store, ..claimant }
    }

    fn surveyor(&mut self, index: usize) -> &mut Surveyor {
        &mut self.brokers[index].process().surveyor
    }

    pub(in crate::mistakes) fn owns_store_alone(&self) -> bool {
        self.brokers
            .iter()
            .filter_map(|broker| broker.process.as_ref())
            .all(|process| process.surveyor.is_alone)
    }

    pub(in crate::mistakes) fn takes_itself_for_a_copy(&self) -> bool {
        let mut processes = self.brokers.iter().filter_map(|broker| broker.process.as_ref());
        processes.any(|process| process.surveyor.is_unconfirmed)
    }

    /// Whether a backup has the newest metadata, and the store all records of a tiered topic.
    pub(in crate::mistakes) fn is_backed_up(&self, site: &Site) -> bool {
        let position = self.metadata.image.history.position();
        let is_uploaded = self.log(0).is_some_and(|log| log.end <= self.pointer().end.max(log.start));
        site.store.backups.keys().any(|name| name.position == position) && (is_uploaded || !self.is_tiered)
    }

    /// The offset of the newest backup and the pointer at the start of the grace, if the broker may delete.
    pub(super) fn permit(&self, index: usize) -> Option<(Offset, TierPointer)> {
        let (newest, aged) = self.brokers[index].process.as_ref()?.surveyor.permit.as_ref()?;
        let aged = aged.pointer(self.topic()?, PARTITION).copied().unwrap_or(TierPointer::EMPTY);
        Some((*newest, if self.grace_ms > 0 { aged } else { self.pointer() }))
    }

    /// `klamm tier claim`.
    pub(in crate::mistakes) fn claim(&mut self, site: &mut Site) {
        self.commit(0);
        let claimant = self.claimant();
        let owner = site.store.survey().next_claim(claimant.quorum);
        site.store.marks.extend(claimant.mark(owner).map(|mark| HistoryMark { is_claim: true, ..mark }));
        site.store.claims.insert(owner);
    }

    fn commit(&mut self, index: usize) {
        let broker = &mut self.brokers[index];
        self.metadata.advance(broker.id, broker.process().epoch);
    }

    /// Leaves a mark after an upload.
    pub(super) fn mark(&mut self, index: usize, site: &mut Site) {
        let mark = self.surveyor(index).owner.and_then(|owner| self.claimant().mark(owner));
        if let Some(store) = self.brokers[index].store_mut(site) {
            store.marks.extend(mark);
        }
    }

    pub(super) fn survey(&mut self, index: usize, site: &mut Site) {
        let surveyor = self.surveyor(index);
        *surveyor = Surveyor { disputed: surveyor.disputed, notice: surveyor.notice, ..Surveyor::default() };
        self.try_survey(index, site);
        let process = self.brokers[index].process();
        process.has_alarm |= !process.surveyor.is_alone;
    }

    /// Returns `None` if the broker may not write to the store, or cannot.
    fn try_survey(&mut self, index: usize, site: &mut Site) -> Option<()> {
        let Some(survey) = self.brokers[index].store(site).map(Store::survey) else {
            self.surveyor(index).notice.interrupt();
            return None;
        };
        let claimant = self.claimant();
        let verdict = survey.judge(&claimant);
        if let Verdict::Contested { owner, .. } | Verdict::Foreign(owner) = verdict {
            self.object(index, &survey, owner, site);
        }
        let mut owner = match verdict {
            Verdict::Owned(owner) | Verdict::Contested { owner, .. } => owner,
            Verdict::Unowned => Owner::after(None, claimant.quorum),
            Verdict::Foreign(_) | Verdict::Unknown | Verdict::ClaimLost(_) => return None,
        };
        self.confirm_place(index, &survey, owner, site)?;
        let is_alone = matches!(verdict, Verdict::Owned(_)) && !self.surveyor(index).is_unconfirmed;
        let mut own = survey.own_backups(owner, &claimant);
        let may_delete = is_alone && self.has_given_notice(index, &own, site);
        if may_delete && owner.quorum != claimant.quorum {
            owner = survey.next_claim(claimant.quorum);
            own.clear();
            self.confirm_place(index, &survey, owner, site)?;
        }
        self.brokers[index].store_mut(site)?.claims.insert(owner);
        self.has_used_store = true;
        self.surveyor(index).owner = Some(owner);
        self.surveyor(index).is_alone = is_alone;
        self.back_up(index, owner, &own, site)?;
        if may_delete { self.delete(index, &survey, &own, site) } else { Some(()) }
    }

    fn confirm_place(&mut self, index: usize, survey: &Survey, owner: Owner, site: &mut Site) -> Option<()> {
        let broker = &self.brokers[index];
        let controller = NodeAddress::new("controller", broker.controller_port);
        let place = Place::new([UNIX_EPOCH + Duration::from_nanos(broker.disk)], &[controller]);
        let own = PlaceMark { mark: self.claimant().mark(owner)?, broker: broker.id, place };
        let verdict = own.judge(&survey.places);
        if verdict == PlaceVerdict::Confirmed {
            broker.store_mut(site)?.places.push(own);
        }
        self.surveyor(index).is_unconfirmed = verdict == PlaceVerdict::Unconfirmed;
        Some(())
    }

    fn object(&mut self, index: usize, survey: &Survey, owner: Owner, site: &mut Site) {
        let before = self.claimant();
        if self.surveyor(index).disputed == Some(owner)
            || !(before.has_made(owner) || survey.may_object(owner, &before))
        {
            return;
        }
        self.commit(index);
        let claimant = self.claimant();
        let objects = matches!(survey.judge(&claimant), Verdict::Contested { .. })
            || survey.may_object(owner, &claimant);
        if let Some(store) = self.brokers[index].store_mut(site).filter(|_| objects) {
            store.marks.extend(claimant.mark(owner));
        }
        self.surveyor(index).disputed = Some(owner);
    }

    fn has_given_notice(&mut self, index: usize, own: &[BackupName], site: &Site) -> bool {
        let restored_at = self.metadata.image.history.restored_at().unwrap_or(Offset::ZERO);
        let run_start = Offset(self.brokers[index].process().epoch.0).max(restored_at);
        let notice = &mut self.surveyor(index).notice;
        if own.last().is_some_and(|newest| newest.offset >= run_start) {
            notice.give(run_start, site.now);
        }
        notice.has_passed(run_start, site.now, TICK_MS)
    }

    fn back_up(&mut self, index: usize, owner: Owner, own: &[BackupName], site: &mut Site) -> Option<()> {
        let broker = &self.brokers[index];
        let stamp = broker.process.as_ref()?.clock.stamp(site.now, broker.wall(site));
        let made_at = broker.agreed(site).map(|agreed| agreed.max(stamp));
        let image = &self.metadata.image;
        let offset = self.metadata.offset();
        let newest = own.iter().rfind(|name| name.made_at.is_some() || made_at.is_none());
        if newest.is_none_or(|newest| newest.offset < offset) {
            let name = BackupName { owner, offset, position: image.history.position(), made_at };
            broker.store_mut(site)?.backups.insert(name, image.clone());
        }
        Some(())
    }

    /// Deletes outdated backups and the objects of erased topics, and lets the replica delete dead objects.
    fn delete(&mut self, index: usize, survey: &Survey, own: &[BackupName], site: &mut Site) -> Option<()> {
        let grace = Grace { retention_ms: self.grace_ms, now: self.brokers[index].agreed(site) };
        let store = self.brokers[index].store_mut(site)?;
        let newest = *own.last()?;
        let aged = grace.horizon(own).map(|name| store.backups[&name].tiers.clone()).unwrap_or_default();
        let erased: Vec<_> = store.backups[&newest].tiers.pending_sweeps().collect();
        for key in survey.outdated(own, grace) {
            if let Some(name) = BackupName::parse(&key) {
                store.backups.remove(&name);
            } else if let Some(outdated) = HistoryMark::parse(&key) {
                store.marks.retain(|mark| *mark != outdated);
            } else if let Some(outdated) = PlaceMark::parse(&key) {
                store.places.retain(|mark| *mark != outdated);
            }
        }
        for topic in erased {
            if self.metadata.image.tiers.has_pending_sweep(topic) {
                store.objects.retain(|(of, _), _| *of != topic);
                self.metadata.append(&[MetadataRecord::PendingSweep { topic, exists: false }]);
            }
        }
        self.surveyor(index).permit = Some((newest.offset, aged));
        Some(())
    }
}

//! The operator of the campaign, who makes mistakes and later puts them right. Mistakes overlap, but at most one
//! broker is down, and a disk is replaced only while the cluster is healthy.

use klamm_control::{TopicReference, Undelete};
use klamm_types::{Offset, TopicId, TopicName};

use super::cluster::Cluster;
use super::ledger::OwedTopic;
use super::metadata::{ASIDE_PREFIX, Metadata, topic_name};
use super::store::Record;
use super::{FOREVER, MINUTE_MS, Run, TICK_MS};

const MONTH_MS: i64 = 30 * 24 * 60 * MINUTE_MS;
const RETENTIONS_MS: [i64; 4] = [FOREVER, 40 * MINUTE_MS, 10 * MINUTE_MS, 2 * MINUTE_MS];

/// A mistake concerns the broker with the given index, if it concerns one.
type Mistake = fn(&mut Run, usize);

/// Each mistake with its weight.
const MISTAKES: [(u64, &str, Mistake); 20] = [
    (3, "another default in the file", Run::change_default),
    (3, "a clock jumps, or is set right", Run::move_clock),
    (1, "all clocks jump for some minutes", Run::move_all_clocks),
    (3, "a broker stops, or starts again", Run::stop_or_start),
    (3, "a disk is replaced", Run::replace_disk),
    (1, "all replicas lose partition.metadata", Run::lose_ids),
    (3, "another leader", |run, index| run.cluster.prefer(index)),
    (2, "the store goes, or comes back", |run, _| run.site.is_store_away ^= true),
    (2, "a broker gets or loses a directory of its own", Run::toggle_own_directory),
    (1, "the claims in the store are removed", |run, _| run.site.store.claims.clear()),
    (1, "another retention.ms", Run::change_retention),
    (1, "a trim", Run::trim),
    (4, "tiering is turned off or on", Run::toggle_tiering),
    (1, "the topic is deleted", Run::delete_topic),
    (2, "a snapshot", |run, _| run.snapshot = run.cluster.disks()),
    (3, "a clone starts, or stops", Run::toggle_clone),
    (1, "a copy of the newest disks runs while the cluster is stopped", Run::run_newest_copy),
    (1, "a rollback", Run::roll_back),
    (2, "all disks are lost", Run::lose_all_disks),
    (2, "all is put right", |run, _| run.put_all_right()),
];

impl Run {
    pub(super) fn make_mistake(&mut self) {
        let mut draw = self.site.chance.range(1, MISTAKES.iter().map(|(weight, ..)| weight).sum());
        let drawn = MISTAKES.iter().find(|(weight, ..)| {
            draw = draw.saturating_sub(*weight);
            draw == 0
        });
        let (_, name, mistake) = drawn.expect("the draw is within the weights");
        let index = self.site.chance.range(0, 2) as usize;
        self.note(format!("{name} (broker {})", index + 1));
        mistake(self, index);
    }

    fn any_retention_ms(&mut self) -> i64 {
        RETENTIONS_MS[self.site.chance.range(0, 3) as usize]
    }

    fn restart(&mut self, index: usize) {
        self.cluster.stop(index);
        self.cluster.start(index, &self.site);
        self.ledger.on_files(self.cluster.files());
    }

    /// Changes one file, or one after the other.
    fn change_default(&mut self, index: usize) {
        let retention_ms = self.any_retention_ms();
        let changed = if self.site.chance.per_mille(300) { 0..=2 } else { index..=index };
        for index in changed {
            self.cluster.brokers[index].file_retention_ms = retention_ms;
            self.restart(index);
        }
        self.cluster.prefer(index);
    }

    /// No two clocks are wrong alike, since a majority that agrees for long defines the time.
    fn move_clock(&mut self, index: usize) {
        let direction = if self.site.chance.per_mille(700) { 1 } else { -1 };
        let broker = &mut self.cluster.brokers[index];
        let error_ms = direction * MONTH_MS * i64::from(broker.id.0);
        broker.clock_error_ms = if broker.clock_error_ms == 0 { error_ms } else { 0 };
    }

    fn move_all_clocks(&mut self, _: usize) {
        self.put_all_right();
        for error_ms in [MONTH_MS, 0] {
            self.cluster.brokers.iter_mut().for_each(|broker| broker.clock_error_ms = error_ms);
            self.pass(6);
        }
    }

    fn stop_or_start(&mut self, index: usize) {
        match self.cluster.brokers.iter().position(|broker| !broker.is_running()) {
            Some(stopped) => self.restart(stopped),
            None => self.cluster.stop(index),
        }
    }

    fn replace_disk(&mut self, index: usize) {
        self.tick();
        if self.cluster.is_healthy() {
            self.cluster.brokers[index].lose_disk(&mut self.site);
            self.restart(index);
        }
    }

    fn lose_ids(&mut self, _: usize) {
        self.cluster.kill_all();
        self.cluster.brokers.iter_mut().for_each(|broker| broker.lose_ids());
        self.cluster.start_all(&mut self.site);
    }

    fn toggle_own_directory(&mut self, index: usize) {
        if !self.end_own_directory() {
            self.cluster.brokers[index].has_own_directory = true;
            self.restart(index);
            self.cluster.prefer(index);
        }
    }

    /// Moves the records from a broker's own directory into the store. Returns whether a broker had one.
    fn end_own_directory(&mut self) -> bool {
        let Some(index) = self.cluster.brokers.iter().position(|broker| broker.has_own_directory) else {
            return false;
        };
        self.site.store.objects.extend(std::mem::take(&mut self.site.own_directory).objects);
        self.cluster.brokers[index].has_own_directory = false;
        self.restart(index);
        true
    }

    fn change_retention(&mut self, _: usize) {
        let retention_ms = self.site.chance.per_mille(600).then(|| self.any_retention_ms());
        self.set_retention(retention_ms);
    }

    pub(super) fn set_retention(&mut self, retention_ms: Option<i64>) {
        self.note(format!("retention.ms={retention_ms:?}"));
        self.ledger.retention_ms = retention_ms;
        self.cluster.set_retention(retention_ms, &self.site);
    }

    fn trim(&mut self, _: usize) {
        let kept = self.site.chance.range(0, 4).cast_signed();
        if let Some(start) = self.cluster.trim(kept) {
            self.ledger.give_up_below(start);
        }
    }

    /// The command says that it deletes what the leader's disk lacks. Often a broker that was rebuilt has less,
    /// and leads soon after. Sometimes two were rebuilt, and only the former leader has the older records.
    fn toggle_tiering(&mut self, index: usize) {
        if self.site.chance.per_mille(500) {
            self.replace_disk(index);
            self.pass(1);
            if self.site.chance.per_mille(500) {
                self.replace_disk((index + 1) % 3);
                self.cluster.prefer((index + 2) % 3);
                self.pass(1);
            }
        }
        let Some(local_start) = self.cluster.local_start() else { return };
        let is_on = !self.cluster.is_tiered();
        if !is_on {
            self.ledger.give_up_below(local_start);
        }
        self.cluster.set_tiered(is_on, &self.site);
        let ticks = self.site.chance.range(0, 1);
        self.pass(ticks);
        if self.site.chance.per_mille(700) {
            self.cluster.prefer(index);
        }
        if self.site.chance.per_mille(500) {
            self.stop_or_start((index + 2) % 3);
        }
    }

    /// Deletes the topic, and brings it back within the grace or creates another one with its name.
    fn delete_topic(&mut self, _: usize) {
        let id = self.cluster.topic().expect("there is a topic between two mistakes");
        let deleted = self
            .cluster
            .metadata
            .control()
            .delete_topics(&[TopicReference::Id(id)], self.cluster.time(&self.site));
        self.cluster.metadata.commit(deleted);
        self.ledger.is_in_trash = true;
        let grace_ticks = (self.site.grace_ms / TICK_MS).unsigned_abs();
        let ticks = self.site.chance.range(1, grace_ticks + 4);
        if ticks < grace_ticks && self.site.chance.per_mille(500) {
            return self.swap_back(id, ticks);
        }
        self.pass(ticks);
        self.ledger.is_in_trash = false;
        if ticks < grace_ticks {
            // The image does not know which replicas are in sync, so only the ledger can tell of a loss.
            let wanted = Undelete { accept_loss: true, ..Undelete::of(id, topic_name()) };
            let undeleted = self.cluster.metadata.control().undelete_topic(&wanted, self.site.now);
            self.cluster.metadata.commit(undeleted.expect("a topic can come back during its grace"));
            self.cluster.apply_settings(&self.site);
        } else {
            self.ledger.give_up_below(Offset(i64::MAX));
            self.ledger.retention_ms = None;
            self.cluster.create_topic(&mut self.site, true);
        }
    }

    /// A producer creates the name of the deleted topic again, and `ticks` later the undelete puts that topic aside.
    fn swap_back(&mut self, id: TopicId, ticks: u64) {
        self.note("a new topic takes the name");
        let in_sync = self.cluster.in_sync_set();
        let deleted = self.ledger.exchange(OwedTopic::default());
        self.cluster.create_topic(&mut self.site, true);
        let interim = self.cluster.topic().expect("it was just created");
        self.pass(ticks);
        let aside = TopicName::new(&format!("{ASIDE_PREFIX}{}", self.ticks)).expect("a legal name");
        let wanted =
            Undelete { aside_name: Some(aside.clone()), accept_loss: true, ..Undelete::of(id, topic_name()) };
        let swapped = self.cluster.metadata.control().undelete_topic(&wanted, self.site.now);
        self.cluster.metadata.commit(swapped.expect("a topic can come back during its grace"));
        self.cluster.resume_topic(in_sync, &self.site);
        let put_aside = self.ledger.exchange(deleted);
        self.pass(ticks + 4);
        for (offset, record) in put_aside.records {
            assert!(
                self.cluster.keeps(&self.site, interim, offset, record),
                "{offset} was put aside, and is lost"
            );
        }
        let erased = self.cluster.metadata.control().erase_topic(interim, &aside);
        self.cluster.metadata.commit(erased.expect("it has the other name"));
        self.ledger.on_erased(interim);
    }

    /// A clone starts from the last snapshot, or from one of this instant.
    fn toggle_clone(&mut self, _: usize) {
        if self.copy.take().is_none() {
            let is_fresh = self.site.chance.per_mille(500);
            self.note(format!("the clone is fresh: {is_fresh}"));
            self.start_copy(if is_fresh { self.cluster.disks() } else { self.snapshot.clone() });
            if self.site.chance.per_mille(200) {
                self.note("the store goes for some minutes");
                self.tick();
                self.site.is_store_away = true;
                self.pass(5);
                self.site.is_store_away = false;
            }
        }
    }

    /// Starts a copy, whose users do what turns its objects into garbage.
    fn start_copy(&mut self, mut copy: Cluster) {
        let site = &mut self.site;
        copy.start_all(site);
        let id = copy.topic().expect("there is a topic between two mistakes");
        match site.chance.range(0, 4) {
            0 => _ = copy.trim(0),
            1 => copy.set_retention(Some(1), site),
            2 => copy.set_tiered(false, site),
            3 => _ = copy.append(Record { value: 0, timestamp: site.now }),
            _ => {
                let erased = copy.metadata.control().erase_topic(id, &topic_name());
                copy.metadata.commit(erased.expect("the topic exists"));
            }
        }
        self.copy = Some(copy);
    }

    /// Puts everything right, and waits for a backup that the snapshot lacks. Without one, a snapshot that runs
    /// alone under the same names is the cluster, for all that can be known.
    fn back_up(&mut self) {
        self.put_all_right();
        self.restart(0);
        self.until("a backup of everything", |run| run.cluster.is_backed_up(&run.site));
    }

    /// Runs a copy in place of the cluster, for longer than the grace.
    fn run_alone(&mut self, copy: Cluster) {
        self.cluster.kill_all();
        self.start_copy(copy);
        self.pass(8 + (self.site.grace_ms / TICK_MS).unsigned_abs());
        self.copy = None;
    }

    fn run_newest_copy(&mut self, _: usize) {
        self.put_all_right();
        let mut copy = self.cluster.disks();
        copy.move_elsewhere(&mut self.site);
        self.run_alone(copy);
        self.cluster.start_all(&mut self.site);
    }

    fn roll_back(&mut self, _: usize) {
        self.back_up();
        self.run_alone(self.snapshot.clone());
        self.cluster.start_all(&mut self.site);
    }

    /// The operator may first try `quorum recover` with an old backup, and then restores with other files.
    fn lose_all_disks(&mut self, _: usize) {
        self.back_up();
        self.ledger.on_all_disks_lost(self.cluster.pointer().end);
        let backup = self.cluster.metadata.image.clone();
        if self.site.chance.per_mille(500) {
            self.note("quorum recover");
            let recovered = Metadata::recovered(&self.snapshot.metadata.image, &mut self.site.chance);
            let copy = Cluster::on_empty_disks(recovered, self.cluster.files(), &mut self.site);
            self.run_alone(copy);
        }
        let files = [(); 3].map(|()| self.any_retention_ms());
        self.note(format!("restore with {files:?}"));
        let restored = Metadata::restored(&backup, &mut self.site.chance);
        let quorum = restored.image.quorum_id.expect("a restore founds a quorum");
        self.site.store.claims.insert(self.site.store.survey().next_claim(quorum));
        self.cluster = Cluster::on_empty_disks(restored, files, &mut self.site);
        self.cluster.start_all(&mut self.site);
        self.ledger.on_restored(files);
    }

    /// Ends all faults, claims the store if a finding asks for that, and waits until the cluster is healthy.
    pub(super) fn put_all_right(&mut self) {
        self.copy = None;
        self.site.is_store_away = false;
        self.end_own_directory();
        for index in 0..3 {
            self.cluster.brokers[index].clock_error_ms = 0;
            if !self.cluster.brokers[index].is_running() {
                self.restart(index);
            }
        }
        // A broker with a new disk may survey the store before another one has confirmed the timeline.
        self.tick();
        self.tick();
        assert!(!self.cluster.takes_itself_for_a_copy(), "the original raises a false finding");
        if !self.cluster.owns_store_alone() {
            self.note("tier claim");
            self.cluster.claim(&mut self.site);
        }
        self.until("the cluster is healthy", |run| run.cluster.is_healthy());
    }
}

//! Three replicas of a compacted log with transactions. They compact independently and lead in turn, while one is away
//! or is copied from the start. Each leader must serve the committed value of every key, and no aborted one.

use std::collections::BTreeMap;

use klamm_log::fs::MemoryFs;
use klamm_log::{AppendOrigin, Cleaner, CleanupPolicy, LogConfig, ProducerLimits};
use klamm_record::{BatchBuilder, Compression, EndTxnMarker, NewRecord, TransactionResult};
use klamm_types::{CoordinatorEpoch, LeaderEpoch, Offset, ProducerEpoch, ProducerId, SplitMix64, Timestamp};

use super::follow;
use super::replicas::{NOW, Peers, Replica, all_records, config};

struct Write {
    key: Vec<u8>,
    value: Option<Vec<u8>>,
    /// `None` while its transaction is open.
    result: Option<TransactionResult>,
}

struct History {
    seed: u64,
    random: SplitMix64,
    replicas: [Replica; 3],
    leader: usize,
    epoch: LeaderEpoch,
    /// The replica that is out of sync, and whether it is away.
    behind: Option<(usize, bool)>,
    producer: ProducerId,
    writes: BTreeMap<i64, Write>,
    now: Timestamp,
    missed_markers: usize,
}

fn empty() -> Replica {
    let cleanup_policy = CleanupPolicy { compact: true, delete: false };
    Replica::open(MemoryFs::new(), &LogConfig { cleanup_policy, delete_retention_ms: 0, ..config(400) })
}

impl History {
    fn new(seed: u64) -> Self {
        Self {
            seed,
            random: SplitMix64::new(seed),
            replicas: [empty(), empty(), empty()],
            leader: 0,
            epoch: LeaderEpoch(0),
            behind: None,
            producer: ProducerId(0),
            writes: BTreeMap::new(),
            now: NOW,
            missed_markers: 0,
        }
    }

    fn end(&self) -> Offset {
        self.replicas[self.leader].log.log_end_offset()
    }

    fn in_sync(&self) -> Vec<usize> {
        (0..3).filter(|i| self.behind.is_none_or(|(behind, _)| behind != *i)).collect()
    }

    fn step(&mut self) {
        let replica = self.random.below(3) as usize;
        match (self.random.below(20), self.behind) {
            (0..5, _) => self.write(),
            (5..7, _) => self.end_transaction(),
            // The first replica compacts less often, so that the logs differ.
            (7..10, _) if replica > 0 || self.random.below(5) == 0 => self.clean(replica),
            (10..13, _) => self.elect(replica),
            (13, None) if replica != self.leader => {
                self.compare_markers();
                let is_away = self.random.below(4) == 0;
                if !is_away {
                    self.replicas[replica] = empty();
                }
                self.behind = Some((replica, is_away));
            }
            (13, Some((behind, true))) if replica == 0 => self.behind = Some((behind, false)),
            (14.., Some((behind, false))) => self.catch_up(behind),
            _ => self.write(),
        }
    }

    fn append(&self, batch: &[u8]) {
        let leader = &self.replicas[self.leader];
        leader.log.append_as_leader(batch, self.epoch, AppendOrigin::Internal, NOW).unwrap();
        self.in_sync().into_iter().for_each(|i| follow(&self.replicas[i], leader, self.end()));
    }

    fn write(&mut self) {
        let offset = self.end().0;
        let key = self.random.below(12).to_string().into_bytes();
        let value = (self.random.below(4) > 0).then(|| offset.to_string().into_bytes());
        let is_transactional = self.random.below(2) == 0;
        let mut batch = BatchBuilder::new(Compression::NONE);
        if is_transactional {
            batch = batch.producer(self.producer, ProducerEpoch(0), 0).transactional();
        }
        batch.append(&NewRecord::new(NOW, Some(&key[..]), value.as_deref())).unwrap();
        self.append(&batch.build().unwrap());
        let result = (!is_transactional).then_some(TransactionResult::Commit);
        self.writes.insert(offset, Write { key, value, result });
    }

    fn end_transaction(&mut self) {
        let result =
            if self.random.below(3) == 0 { TransactionResult::Abort } else { TransactionResult::Commit };
        let marker = EndTxnMarker { result, coordinator_epoch: CoordinatorEpoch(0) };
        self.append(&marker.batch(self.producer, ProducerEpoch(0), NOW, LeaderEpoch(-1)).unwrap());
        self.writes.values_mut().for_each(|write| _ = write.result.get_or_insert(result));
        // A producer that goes on ends a transaction whose marker was missed, perhaps with the other result.
        self.producer = ProducerId(self.producer.0 + i64::from(self.random.below(3) > 0));
    }

    fn catch_up(&mut self, behind: usize) {
        let log = &self.replicas[behind].log;
        for _ in 0..3 {
            follow(
                &self.replicas[behind],
                &self.replicas[self.leader],
                log.log_end_offset().next().min(self.end()),
            );
        }
        if log.log_end_offset() == self.end() {
            log.advance_high_watermark(self.end());
            self.behind = None;
        }
    }

    /// Two passes: the first starts the retention time of tombstones and markers, and the second may remove them.
    fn clean(&mut self, replica: usize) {
        let cleaned = |i: usize| match self.behind == Some((i, true)) {
            true => Offset::ZERO,
            false => self.replicas[i].log.cleaned_offset(),
        };
        if self.behind == Some((replica, true)) {
            return;
        }
        let log = &self.replicas[replica].log;
        log.set_cleaned_by_others((0..3).filter(|i| *i != replica).map(cleaned).min().unwrap());
        for _ in 0..2 {
            self.now = self.now.plus_millis(1);
            log.expire_producers(self.now, &ProducerLimits { expiration_ms: 0, ..ProducerLimits::default() });
            Cleaner::new(1 << 16, 0.9).clean(log, self.now, &mut ()).unwrap();
        }
    }

    /// What brokers do every few seconds.
    fn compare_markers(&mut self) {
        let in_sync = self.in_sync();
        for (own, peer) in in_sync.iter().flat_map(|own| in_sync.iter().map(move |peer| (*own, *peer))) {
            let stable = self.replicas[peer].log.stable_offsets().unwrap();
            if self.replicas[own].log.check_markers(stable).is_some() {
                self.missed_markers += 1;
                self.replicas[own].repair(&mut Peers::new([&self.replicas[peer]])).unwrap();
            }
        }
    }

    fn elect(&mut self, leader: usize) {
        if !self.in_sync().contains(&leader) {
            return;
        }
        self.leader = leader;
        self.epoch = self.epoch.next().unwrap();
        self.compare_markers();
        let log = &self.replicas[leader].log;
        let open = self.writes.iter().find(|(_, write)| write.result.is_none());
        let stable = open.map_or(self.end().0, |(offset, _)| *offset);
        assert_eq!(log.last_stable_offset().0, stable, "seed {}", self.seed);
        let served = all_records(log).unwrap();
        let is_committed = |write: &&Write| write.result == Some(TransactionResult::Commit);
        assert!(served.keys().all(|offset| is_committed(&&self.writes[offset])), "seed {}", self.seed);
        let committed = self.writes.range(..stable).map(|(_, write)| write).filter(is_committed);
        let expected = table(committed.map(|write| (write.key.clone(), write.value.clone())));
        assert_eq!(table(served.into_values()), expected, "seed {}", self.seed);
    }
}

/// The newest value of each key that is not deleted.
fn table(records: impl Iterator<Item = (Vec<u8>, Option<Vec<u8>>)>) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let newest: BTreeMap<_, _> = records.collect();
    newest.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

#[test]
fn all_leaders_serve_the_committed_values_after_absences_and_copies() {
    let mut missed_markers = 0;
    // About one seed in eighty makes a replica miss a marker. The last three do.
    for seed in (0..40).chain([69, 242, 339]) {
        let mut history = History::new(seed);
        (0..500).for_each(|_| history.step());
        missed_markers += history.missed_markers;
    }
    assert!(missed_markers > 0, "no replica has missed a marker");
}

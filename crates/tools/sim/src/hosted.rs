//! Runs one replica: the real log, driven by the real `Replica` state machine.

mod lock;
mod mirror;
mod tiered;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use klamm_log::{AppendError, AppendOrigin, FetchIsolation, Log, LogError, ProducerError};
use klamm_record::{BatchHeader, Batches};
use klamm_replica::{
    Acks, AppendId, AppendRequest, BrokerStates, DiskHealth, Effect, Effects, Event, FetchBounds, FetchError,
    FetchGate, FetchId, FetchResponse, FetchedRecords, FollowerFetch, FollowerFetchId, Input, IsrProposal,
    LogPosition, Registration, Replica, ReplicaConfig,
};
use klamm_types::{BrokerEpoch, BrokerId, EpochEntry, LeaderEpoch, Offset, PartitionId, Timestamp};

use crate::message::{Address, Instance, Message, ProduceOutcome};

pub(crate) use mirror::Decided;

/// The maximum size of records in a response; small, so that catching up takes several.
/// Brokers with even ids use the first, which is one batch, so that their followers fetch while they flush.
const FETCH_BYTES: [usize; 2] = [1, 600];
/// How long an append may wait for its followers.
const APPEND_WAIT_MS: i64 = 1_500;

/// What a replica requests from the simulated world.
#[derive(Debug)]
pub(crate) enum Request {
    Send(Address, Message),
    /// Send this proposal to the controller.
    Propose(PartitionId, Instance, IsrProposal),
    /// Flush the log at some later time.
    Flush(PartitionId, Instance, klamm_replica::FlushToken),
    /// The leader of this epoch has acknowledged the deletion of the records below this offset.
    Deleted(PartitionId, LeaderEpoch, Offset),
    /// A write is stuck. End the hang when the disk responds again.
    AwaitDisk(PartitionId, Instance),
    /// A suspended replica serves again, after it has handled this many deferred inputs.
    Resumed {
        inputs: u64,
    },
    DiskFailed,
}

/// A follower's fetch that waits for new records.
#[derive(Clone, Debug)]
struct Held {
    from: BrokerId,
    instance: Instance,
    id: FetchId,
    fetch: FollowerFetch,
    until: Timestamp,
}

pub(crate) struct Hosted {
    broker: BrokerId,
    pub(crate) instance: Instance,
    partition: PartitionId,
    pub(crate) log: Arc<Log>,
    pub(crate) replica: Replica,
    config: ReplicaConfig,
    /// The producers that wait for appends.
    appends: BTreeMap<AppendId, (usize, u64)>,
    appending: Vec<u8>,
    mirroring: mirror::Mirroring,
    arriving: Bytes,
    held: BTreeMap<FollowerFetchId, Held>,
    /// The last report of each follower since its last fetch.
    reports: BTreeMap<BrokerId, FollowerFetch>,
    last_id: u64,
    /// The wake-up that is scheduled.
    pub(crate) wakes_at: Option<Timestamp>,
    ticked_at: Timestamp,
    pub(crate) disk_health: DiskHealth,
    fetch_gate: FetchGate,
    lock: lock::Lock,
    /// The leader epoch of the newest image, which a suspended replica has not handled yet.
    submitted_epoch: LeaderEpoch,
    pub(crate) tiered: tiered::TierState,
    /// Whether the topic allows unclean elections.
    pub(crate) may_lose_records: bool,
}

/// The state machine of a replica with this log.
pub(crate) fn new_replica(broker: BrokerId, epoch: BrokerEpoch, log: &Log, config: ReplicaConfig) -> Replica {
    Replica::new(broker, epoch, config, position_of(log))
}

fn position_of(log: &Log) -> LogPosition {
    let position = LogPosition::recovered(
        log.log_start_offset(),
        log.high_watermark(),
        log.log_end_offset(),
        log.leader_epochs(),
    );
    position.expect("a recovered log is consistent").with_flushed_start(log.flushed_start_offset())
}

/// A batch from a producer.
pub(crate) struct ProducedBatch<'a> {
    pub(crate) producer: usize,
    pub(crate) attempt: u64,
    pub(crate) acks: Acks,
    pub(crate) records: &'a Bytes,
}

/// A fetch as it arrives from a follower.
pub(crate) struct ReceivedFetch {
    pub(crate) from: BrokerId,
    pub(crate) instance: Instance,
    pub(crate) id: FetchId,
    pub(crate) fetch: FollowerFetch,
}

impl Hosted {
    pub(crate) fn new(
        instance: Instance,
        partition: PartitionId,
        log: Arc<Log>,
        replica: Replica,
        config: ReplicaConfig,
    ) -> Self {
        Self {
            broker: replica.broker(),
            instance,
            partition,
            log,
            replica,
            config,
            appends: BTreeMap::new(),
            appending: Vec::new(),
            mirroring: mirror::Mirroring::default(),
            arriving: Bytes::new(),
            held: BTreeMap::new(),
            reports: BTreeMap::new(),
            last_id: 0,
            wakes_at: None,
            ticked_at: Timestamp(0),
            disk_health: DiskHealth::default(),
            fetch_gate: FetchGate::default(),
            lock: lock::Lock::default(),
            submitted_epoch: LeaderEpoch::NONE,
            tiered: tiered::TierState::default(),
            may_lose_records: false,
        }
    }

    /// Applies the newest metadata.
    pub(crate) fn on_image(
        &mut self,
        now: Timestamp,
        config: ReplicaConfig,
        (registration, brokers): (Registration, BrokerStates),
        out: &mut Vec<Request>,
    ) {
        let leader_epoch = registration.leader_epoch;
        self.submit(now, Input::ImageApplied { config, registration, brokers }, out);
        self.submitted_epoch = leader_epoch;
    }

    fn apply_image(
        &mut self,
        now: Timestamp,
        config: ReplicaConfig,
        (registration, brokers): (Registration, BrokerStates),
        out: &mut Vec<Request>,
    ) {
        let config = (self.config != config).then_some(config);
        self.config = config.unwrap_or(self.config);
        let compared = self.comparison(&registration);
        let mut events: Vec<_> = compared.into_iter().collect();
        events.push(Event::RegistrationChanged { config, registration, brokers });
        // A replica that waits must not begin to lead in an epoch that this registration ends.
        if self.replica.awaits_tiered_records() {
            events.reverse();
        }
        events.into_iter().for_each(|event| self.feed(now, event, out));
        self.respond_to_held(now, out);
    }

    /// Gives the replica an event, and carries out its effects.
    fn feed(&mut self, now: Timestamp, event: Event, out: &mut Vec<Request>) {
        assert!(!self.lock.is_held(), "{} gets {event:?} during a stuck write", self.name());
        let mut effects = Effects::new();
        self.replica.step(now, event, &mut effects);
        self.carry_out(now, effects.drain().collect(), out);
    }

    fn carry_out(&mut self, now: Timestamp, effects: Vec<Effect>, out: &mut Vec<Request>) {
        for effect in effects {
            let Some(effect) = self.unless_stuck(now, effect, out) else { continue };
            let is_closed = self.must_stay_out();
            if let Some(effect) = self.fetch_gate.pass(effect, || is_closed) {
                self.execute(now, effect, out);
            }
        }
    }

    /// Sends the fetch that was held back, if the follower may catch up again.
    pub(crate) fn on_disk_health(&mut self, now: Timestamp, health: DiskHealth, out: &mut Vec<Request>) {
        self.disk_health = health;
        if !self.enter(now, out) {
            return;
        }
        if !self.must_stay_out() {
            self.fetch_gate.release().into_iter().for_each(|effect| self.execute(now, effect, out));
        }
    }

    /// Whether this replica is in sync, and the size of the set.
    fn in_sync(&self) -> (bool, usize) {
        let in_sync = self.replica.registration().map(|known| &known.in_sync_replicas);
        in_sync.map_or((false, 0), |in_sync| (in_sync.contains(&self.broker), in_sync.len()))
    }

    fn must_stay_out(&self) -> bool {
        let (is_member, size) = self.in_sync();
        !is_member && self.disk_health.should_stay_out(size, self.config.min_in_sync_replicas)
    }

    /// Whether producers wait for this replica, and a disk with this health must take it out of the in-sync
    /// set.
    pub(crate) fn should_leave(&self, health: DiskHealth) -> bool {
        let (is_member, size) = self.in_sync();
        let log = self.replica.log();
        let awaits_disk = self.lock.is_held() || log.flushed_end_offset() < log.log_end_offset();
        let is_awaited = self.replica.is_leader() || awaits_disk;
        is_member && is_awaited && health.should_leave(size, self.config.min_in_sync_replicas)
    }

    fn execute(&mut self, now: Timestamp, effect: Effect, out: &mut Vec<Request>) {
        match effect {
            Effect::Append { id, leader_epoch } => self.append(now, id, leader_epoch, out),
            Effect::AppendAsFollower { .. } => self.append_as_follower(now, out),
            Effect::TruncateTo { offset } => {
                let truncated = self.log.truncate_to(offset, now);
                self.truncated(now, truncated, out);
            }
            Effect::TruncateFullyAndStartAt { offset } => {
                let restarted = self.log.truncate_fully_and_start_at(offset, now).map(|()| offset);
                self.truncated(now, restarted, out);
            }
            Effect::RestartWithState { log_start_offset, .. } => {
                self.restart_with_state(now, log_start_offset, out);
            }
            Effect::RecordEpochStart(epoch) => {
                self.log.assign_epoch_start(epoch.epoch);
            }
            Effect::Flush(token) => out.push(Request::Flush(self.partition, self.instance, token)),
            Effect::AdvanceLogStart(offset) => match self.log.advance_log_start(offset) {
                Ok(_) => out.push(Request::Flush(self.partition, self.instance, self.replica.flush_token())),
                Err(_) => self.fail(now, out),
            },
            Effect::AdvanceLogEnd(_) => self.respond_to_held(now, out),
            Effect::AdvanceHighWatermark(offset) => {
                self.log.advance_high_watermark(offset);
                self.respond_to_held(now, out);
            }
            Effect::LowerHighWatermark(to) => {
                assert!(self.may_lose_records, "{} lowers its high watermark to {to}", self.name());
            }
            Effect::CompleteAppend { id, outcome } => {
                let epoch = self.replica.registration().map_or(LeaderEpoch::NONE, |known| known.leader_epoch);
                let outcome = outcome.map_or(ProduceOutcome::Retriable, |acknowledged| {
                    ProduceOutcome::Acknowledged(acknowledged.base_offset, epoch)
                });
                self.answer_append(id, outcome, out);
            }
            Effect::CompleteDeletion { outcome: Ok(start), .. } => {
                out.push(Request::Deleted(self.partition, self.replica.leader_epoch(), start));
            }
            Effect::CompleteDeletion { .. } | Effect::CancelFetch(_) => {}
            Effect::Fetch { id, leader, fetch } => {
                let message =
                    Message::Fetch { instance: self.instance, partition: self.partition, id, fetch };
                out.push(Request::Send(Address::Broker(leader), message));
            }
            Effect::ReportFlushed { leader, fetch } => {
                let message = Message::Flushed { partition: self.partition, fetch };
                out.push(Request::Send(Address::Broker(leader), message));
            }
            Effect::RespondToFetch { id, bounds } => self.answer_fetch(now, id, bounds, out),
            Effect::RejectFetch { id, rejection } => self.reject_fetch(id, rejection, out),
            Effect::ProposeIsr(proposal) => {
                out.push(Request::Propose(self.partition, self.instance, proposal));
            }
            Effect::RaiseAlarm(alarm) => panic!("{} raises an alarm: {alarm}", self.name()),
        }
    }

    /// Runs the replica's timers.
    fn tick(&mut self, now: Timestamp, out: &mut Vec<Request>) {
        self.wakes_at = None;
        self.ticked_at = now;
        self.feed(now, Event::Tick, out);
        self.respond_to_held(now, out);
        let next = self.next_wakeup();
        assert!(next.is_none_or(|next| next > now), "{} is not content with a tick", self.name());
    }

    pub(crate) fn next_wakeup(&self) -> Option<Timestamp> {
        self.replica.next_wakeup(self.ticked_at)
    }

    pub(crate) fn name(&self) -> String {
        format!("replica {} of broker {}", self.partition, self.broker)
    }

    fn fail(&mut self, now: Timestamp, out: &mut Vec<Request>) {
        out.push(Request::DiskFailed);
        self.feed(now, Event::LogFailed, out);
    }

    /// Handles a producer's batch.
    pub(crate) fn produce(
        &mut self,
        now: Timestamp,
        lease_until: Timestamp,
        ProducedBatch { producer, attempt, acks, records }: ProducedBatch<'_>,
        out: &mut Vec<Request>,
    ) {
        if !self.enter(now, out) {
            let answer = Message::ProduceResponse { attempt, outcome: ProduceOutcome::Retriable };
            return out.push(Request::Send(Address::Producer(producer), answer));
        }
        self.last_id += 1;
        let id = AppendId(self.last_id);
        self.appends.insert(id, (producer, attempt));
        self.appending = records.to_vec();
        let deadline = now.plus_millis(APPEND_WAIT_MS);
        let request = AppendRequest { id, acks, leader_epoch: None, deadline, lease_until };
        self.feed(now, Event::AppendRequested(request), out);
    }

    fn append(&mut self, now: Timestamp, id: AppendId, epoch: LeaderEpoch, out: &mut Vec<Request>) {
        let records = std::mem::take(&mut self.appending);
        if let Some(request) = self.mirroring.request {
            let event = self.write_mirrored(now, (id, epoch), (request, &records));
            return self.feed(now, event, out);
        }
        let origin = origin_of(&self.log, &records).map_err(AppendError::Producer);
        match origin.and_then(|origin| self.log.append_as_leader(&records, epoch, origin, now)) {
            Ok(info) => {
                let (base_offset, end_offset) = (info.first_offset, info.last_offset.next());
                self.feed(now, Event::Appended { id, base_offset, end_offset }, out);
            }
            Err(AppendError::Storage(_) | AppendError::Offline(_)) => {
                self.answer_append(id, ProduceOutcome::Retriable, out);
                self.fail(now, out);
            }
            // A delayed batch or marker of an earlier transaction. If it were the newest, its producer would
            // never finish. Or a batch that must wait for a repair.
            Err(AppendError::Producer(
                ProducerError::Fenced { .. } | ProducerError::HiddenByDamage { .. },
            )) => {
                self.answer_append(id, ProduceOutcome::Retriable, out);
                self.feed(now, Event::AppendDropped { id }, out);
            }
            Err(error) => {
                let out_of_order =
                    matches!(error, AppendError::Producer(ProducerError::OutOfOrderSequence { .. }));
                assert!(out_of_order || self.may_lose_records, "{} rejects a batch: {error}", self.name());
                self.answer_append(id, ProduceOutcome::OutOfOrder(epoch), out);
                self.feed(now, Event::AppendDropped { id }, out);
            }
        }
    }

    fn answer_append(&mut self, id: AppendId, outcome: ProduceOutcome, out: &mut Vec<Request>) {
        if let Some((producer, attempt)) = self.appends.remove(&id) {
            let answer = Message::ProduceResponse { attempt, outcome };
            out.push(Request::Send(Address::Producer(producer), answer));
        }
    }

    fn append_as_follower(&mut self, now: Timestamp, out: &mut Vec<Request>) {
        let records = std::mem::take(&mut self.arriving);
        let start = self.log.log_start_offset();
        let base = BatchHeader::parse(&records).expect("a log contains complete batches").base_offset();
        // As in the broker, an empty log that starts within a batch gets all of it.
        let is_within = base < start && start == self.log.log_end_offset();
        if is_within && self.log.truncate_fully_and_start_at(base, now).is_err() {
            return self.fail(now, out);
        }
        match self.log.append_as_follower(&records, now) {
            Ok(info) => {
                if is_within {
                    self.log.advance_high_watermark(start);
                    if self.log.advance_log_start(start).and_then(|_| self.log.flush_log_start()).is_err() {
                        return self.fail(now, out);
                    }
                }
                let log_end_offset = info.last_offset.next();
                self.feed(now, Event::AppendedAsFollower { log_end_offset }, out);
            }
            Err(AppendError::Storage(_) | AppendError::Offline(_)) => self.fail(now, out),
            Err(error) => panic!("{} cannot append what its leader sent: {error}", self.name()),
        }
    }

    fn truncated(&mut self, now: Timestamp, result: Result<Offset, LogError>, out: &mut Vec<Request>) {
        match result {
            Ok(log_end_offset) => self.feed(now, Event::Truncated { log_end_offset }, out),
            Err(_) => self.fail(now, out),
        }
    }

    /// Completes a requested flush, of the records and of the log start.
    pub(crate) fn flush(&mut self, now: Timestamp, token: klamm_replica::FlushToken, out: &mut Vec<Request>) {
        match self.log.flush().and_then(|_| self.log.flush_log_start()) {
            Ok(()) if self.lock.is_held() || self.is_suspended() => self.submit(now, Input::Flushed, out),
            // The token of the request covers less than the broker's, and may be from before a truncation.
            Ok(()) => self.report_flushed(now, token, out),
            Err(_) => self.submit(now, Input::LogFailed, out),
        }
    }

    fn report_flushed(&mut self, now: Timestamp, token: klamm_replica::FlushToken, out: &mut Vec<Request>) {
        self.feed(now, Event::Flushed(token), out);
        self.feed(now, Event::LogStartFlushed(self.log.flushed_start_offset()), out);
    }

    /// Handles a follower's fetch.
    pub(crate) fn follower_fetched(
        &mut self,
        now: Timestamp,
        ReceivedFetch { from, instance, id, fetch }: ReceivedFetch,
        out: &mut Vec<Request>,
    ) {
        let has_lock = self.enter(now, out);
        // A real stream keeps its order, so a report that has overtaken its fetch is not lost.
        let fetch =
            self.reports.remove(&fetch.broker).filter(|report| report.updates(&fetch)).unwrap_or(fetch);
        // A follower has one fetch at a time, so a new one replaces the old.
        self.held.retain(|_, held| held.from != from);
        self.last_id += 1;
        let held_id = FollowerFetchId(self.last_id);
        let until = now.plus_millis(500);
        self.held.insert(held_id, Held { from, instance, id, fetch, until });
        if has_lock {
            self.feed(now, Event::FollowerFetched { id: held_id, fetch }, out);
        } else {
            self.reject_fetch(held_id, FetchError::LogFailed, out);
        }
    }

    /// Handles a follower's report that it has flushed more.
    fn follower_flushed(&mut self, now: Timestamp, fetch: FollowerFetch, out: &mut Vec<Request>) {
        self.reports.insert(fetch.broker, fetch);
        for held in self.held.values_mut().filter(|held| fetch.updates(&held.fetch)) {
            held.fetch = fetch;
        }
        self.feed(now, Event::FollowerFlushed(fetch), out);
        self.respond_to_held(now, out);
    }

    fn answer_fetch(
        &mut self,
        now: Timestamp,
        id: FollowerFetchId,
        bounds: FetchBounds,
        out: &mut Vec<Request>,
    ) {
        if self.answer_with_state(id, bounds, out) {
            return;
        }
        let Some(held) = self.held.get(&id) else { return };
        let has_update = bounds.offset < bounds.log_end_offset
            || bounds.high_watermark.min(held.fetch.flushed_offset) > held.fetch.high_watermark
            || bounds.log_start_offset > held.fetch.log_start_offset;
        if !has_update && now < held.until {
            return;
        }
        let Some(records) = self.read(now, bounds, out) else { return };
        let (end_offset, epoch_starts) = describe(&records, bounds.offset);
        let answer = FetchResponse::Records(FetchedRecords {
            end_offset,
            epoch_starts,
            high_watermark: bounds.high_watermark,
            log_start_offset: bounds.log_start_offset,
        });
        self.send_answer(id, answer, records, out);
    }

    fn read(&mut self, now: Timestamp, bounds: FetchBounds, out: &mut Vec<Request>) -> Option<Bytes> {
        if bounds.offset >= bounds.log_end_offset {
            return Some(Bytes::new());
        }
        let bytes_max = FETCH_BYTES[usize::from(self.broker.0 % 2 == 1)];
        let read = self.log.read(bounds.offset, bytes_max, FetchIsolation::LogEnd);
        let bytes = read.and_then(|outcome| outcome.slice.map(|slice| slice.to_vec()).transpose());
        match bytes {
            Ok(bytes) => {
                let bytes = bytes.unwrap_or_default();
                let mut whole = Batches::new(&bytes);
                while let Some(Ok(_)) = whole.next() {}
                let end = whole.position();
                let mut bytes = Bytes::from(bytes);
                bytes.truncate(end);
                Some(bytes)
            }
            // The follower waits until the log is repaired.
            Err(_) if self.log.has_suspects() || self.log.needs_repair() => None,
            Err(_) => {
                self.fail(now, out);
                None
            }
        }
    }

    fn reject_fetch(&mut self, id: FollowerFetchId, rejection: FetchError, out: &mut Vec<Request>) {
        self.send_answer(id, FetchResponse::Rejected(rejection), Bytes::new(), out);
    }

    fn send_answer(
        &mut self,
        id: FollowerFetchId,
        answer: FetchResponse,
        records: Bytes,
        out: &mut Vec<Request>,
    ) {
        let Some(Held { from, instance, id, .. }) = self.held.remove(&id) else { return };
        let message = Message::FetchResponse { instance, partition: self.partition, id, answer, records };
        out.push(Request::Send(Address::Broker(from), message));
    }

    /// Responds to waiting fetches that now have new data.
    fn respond_to_held(&mut self, now: Timestamp, out: &mut Vec<Request>) {
        let waiting: Vec<_> = self.held.iter().map(|(id, held)| (*id, held.fetch)).collect();
        for (id, fetch) in waiting {
            match self.replica.check_fetch(&fetch) {
                Ok(bounds) => self.answer_fetch(now, id, bounds, out),
                Err(rejection) => self.reject_fetch(id, rejection, out),
            }
        }
    }
}

/// How a producer's batch is appended. Producers are their own coordinators, so each transaction counts as
/// verified.
fn origin_of(log: &Log, records: &[u8]) -> Result<AppendOrigin, ProducerError> {
    let batch = Batches::new(records).next().and_then(Result::ok).expect("a producer sends a batch");
    if batch.attributes().is_control() {
        Ok(AppendOrigin::EndOfTransaction)
    } else if batch.attributes().is_transactional() {
        log.begin_transaction(batch.producer_id(), batch.producer_epoch()).map(AppendOrigin::Transaction)
    } else {
        Ok(AppendOrigin::Client)
    }
}

/// The end offset and the leader epochs of records.
fn describe(records: &[u8], from: Offset) -> (Offset, Vec<EpochEntry>) {
    let mut end = from;
    let mut epochs: Vec<EpochEntry> = Vec::new();
    for batch in Batches::new(records) {
        let batch = batch.expect("a log contains complete batches");
        let header = batch.header();
        end = header.next_offset();
        let epoch = header.leader_epoch();
        let start_offset = header.base_offset().max(from);
        if epochs.last().is_none_or(|last| last.epoch != epoch) {
            epochs.push(EpochEntry { epoch, start_offset });
        }
    }
    (end, epochs)
}

//! Brokers that admit producers and followers to their volumes, and replicate each partition three times.
//!
//! The controller's decisions take no time. A change of leader truncates nothing: a replica that is ahead just waits.

use std::collections::VecDeque;
use std::time::Duration;

use klamm_replica::{DiskHealth, DiskMonitor};
use klamm_schedule::{Admission, Backlog, Fetched, Flow, Rating, Writer};

use super::device::{MIB, MILLI, SECOND};
use super::plan::{CALM_AT, Load, Plan};
use super::storage::{Call, Log, Storage};
use crate::scheduler::Scheduler;

pub(super) const FETCH_BYTES_MAX: u64 = MIB;
const REQUEST_BYTES_MAX: u64 = MIB;
const BATCHES_PER_REQUEST_MAX: u64 = 16;
const REQUESTS_IN_FLIGHT: u64 = 5;
const QUIET_BYTES: u64 = 200;
const QUIET_INTERVAL: u64 = 100 * MILLI;
const LINK_BYTES_PER_SECOND: u64 = 3_000 * MIB;
const ROUND_TRIP: u64 = 500;
const CHECK_INTERVAL: u64 = 2 * MILLI;
const LAG_MAX: u64 = 30 * SECOND;
const IN_SYNC_MIN: usize = 2;

#[derive(Debug)]
pub(super) enum Event {
    Written {
        broker: usize,
        call: Call,
    },
    /// The timer of the admission queue, or of the flusher.
    Timer {
        broker: usize,
    },
    Sent {
        connection: usize,
    },
    Fetched {
        partition: usize,
        replica: usize,
        end: u64,
    },
    Sample,
    /// The run stops for its checks.
    Look,
}

#[derive(Debug)]
pub(super) struct Broker {
    pub(super) storage: Storage,
    pub(super) monitor: DiskMonitor,
    pub(super) health: DiskHealth,
    pub(super) admission: Admission<Waiter>,
    pub(super) is_away: bool,
    /// The followers that wait to catch up, and the bytes that such followers have appended.
    pub(super) catch_ups_waiting: usize,
    pub(super) caught_up_bytes: u64,
    timer_at: Option<u64>,
    link_busy_until: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Waiter {
    Producer { connection: usize },
    Follower { partition: usize, replica: usize, is_catching_up: bool },
}

#[derive(Debug)]
pub(super) struct Partition {
    /// The first is the preferred leader.
    replicas: [Replica; 3],
    leader: usize,
    high_watermark: u64,
    is_awaited: bool,
    /// The end of each batch with `acks=all`, its connection, and when it was sent.
    pending: VecDeque<(u64, usize, u64)>,
}

#[derive(Debug, Default)]
struct Replica {
    broker: usize,
    is_out_of_sync: bool,
    is_fetching: bool,
    awaits_turn: bool,
    paid_bytes: u64,
    reported: u64,
    caught_up_at: u64,
    /// The time of its last fetch, and the leader's end then.
    last_fetch: (u64, u64),
}

#[derive(Debug, Default)]
struct Connection {
    flow: Flow,
    is_quiet: bool,
    /// It writes to these in turn.
    partitions: VecDeque<usize>,
    batch_bytes: u64,
    batches_per_request: u64,
    batch_interval: u64,
    /// The request that waits for its turn.
    request: Vec<usize>,
    sent_at: u64,
    unacknowledged: u64,
    awaits_acknowledgement: bool,
}

#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) plan: Plan,
    pub(super) events: Scheduler<Event>,
    pub(super) brokers: Vec<Broker>,
    /// When each record of the quiet producer was sent, and how long it took.
    pub(super) quiet_times: Vec<(u64, u64)>,
    pub(super) appended_batches: u64,
    /// Those of the loaded topic, and then one for each broker of the quiet producer's.
    partitions: Vec<Partition>,
    connections: Vec<Connection>,
}

impl Broker {
    fn new(plan: &Plan, index: usize) -> Self {
        let spec = plan.spec_of(index);
        let stated = |value| plan.is_rated.then_some(value);
        let rating = Rating { bytes_per_second: stated(spec.bytes_per_second), iops: stated(spec.iops) };
        let loaded = (0..plan.partitions).map(|_| Log::new(0, plan.is_cached));
        let logs = loaded.chain((0..plan.brokers).map(|_| Log::new(1, false))).collect();
        Self {
            storage: Storage::new(spec, rating, logs),
            monitor: DiskMonitor::new(3_000),
            health: DiskHealth::default(),
            admission: Admission::default(),
            is_away: false,
            catch_ups_waiting: 0,
            caught_up_bytes: 0,
            timer_at: None,
            link_busy_until: 0,
        }
    }

    fn backlog(&self) -> Backlog {
        Backlog { is_abandoned: self.health.is_hung() && self.health.is_demoted(), ..self.storage.backlog() }
    }

    /// Returns whether the writer may go on at once. Otherwise it is queued.
    fn admit(&mut self, writer: Writer<'_>, bytes: u64, waiter: Waiter) -> bool {
        let backlog = self.backlog();
        let must_queue = backlog.must_queue(&writer, bytes, !self.admission.is_empty());
        if must_queue {
            self.catch_ups_waiting += usize::from(matches!(writer, Writer::CatchUp));
            self.admission.push(backlog, writer, bytes, waiter);
        } else if let Writer::Producer(flow) = writer {
            flow.on_served_at_once();
        }
        !must_queue
    }
}

impl Partition {
    fn leading_broker(&self) -> usize {
        self.replicas[self.leader].broker
    }

    fn in_sync(&self) -> usize {
        self.replicas.iter().filter(|replica| !replica.is_out_of_sync).count()
    }
}

impl Cluster {
    pub(super) fn new(plan: Plan) -> Self {
        let partition = |index: usize| Partition {
            replicas: [0, 1, 2]
                .map(|rank| Replica { broker: (index + rank) % plan.brokers, ..Replica::default() }),
            leader: 0,
            high_watermark: 0,
            is_awaited: index >= plan.partitions || plan.load == Load::Steady,
            pending: VecDeque::new(),
        };
        let leaders = plan.brokers.min(plan.partitions);
        let loaded = leaders * plan.connections_per_broker;
        let bytes_per_second = plan.spec.bytes_per_second * plan.percent_of_cap * leaders.max(3) as u64 / 300;
        let loaded_connection = |index: usize| {
            let mut partitions: VecDeque<_> =
                (index % leaders..plan.partitions).step_by(plan.brokers).collect();
            partitions.rotate_left(index * partitions.len() / loaded);
            Connection {
                partitions,
                batch_bytes: plan.batch_bytes,
                batches_per_request: (REQUEST_BYTES_MAX / plan.batch_bytes).min(BATCHES_PER_REQUEST_MAX),
                batch_interval: plan.batch_bytes * SECOND * loaded as u64 / bytes_per_second,
                ..Connection::default()
            }
        };
        let quiet_connection = |index| Connection {
            flow: Flow::new([0, 0, 1]),
            is_quiet: true,
            partitions: [plan.partitions + index].into(),
            batch_bytes: QUIET_BYTES,
            batches_per_request: 1,
            batch_interval: QUIET_INTERVAL,
            ..Connection::default()
        };
        let mut cluster = Self {
            events: Scheduler::new(),
            brokers: (0..plan.brokers).map(|index| Broker::new(&plan, index)).collect(),
            quiet_times: Vec::new(),
            appended_batches: 0,
            partitions: (0..plan.partitions + plan.brokers).map(partition).collect(),
            connections: (0..loaded)
                .map(loaded_connection)
                .chain((0..plan.brokers).map(quiet_connection))
                .collect(),
            plan,
        };
        let count = cluster.connections.len() as u64;
        for (index, connection) in cluster.connections.iter().enumerate() {
            let phase = connection.batch_interval * connection.batches_per_request * index as u64 / count;
            let start = if connection.is_quiet { 0 } else { cluster.plan.next_load_at(0).unwrap_or(0) };
            cluster.events.at(start + phase, Event::Sent { connection: index });
        }
        cluster
    }

    pub(super) fn on_event(&mut self, event: Event) {
        let now = self.events.now_us();
        match event {
            Event::Written { broker, call } => {
                self.brokers[broker].storage.on_written(now, call);
                for partition in std::mem::take(&mut self.brokers[broker].storage.advanced) {
                    self.replicate(partition);
                }
                self.run_threads(broker);
            }
            Event::Timer { broker } => {
                if self.brokers[broker].timer_at.take_if(|at| *at == now).is_some() {
                    self.serve(broker);
                }
            }
            Event::Sent { connection } => self.on_sent(connection),
            Event::Fetched { partition, replica, end } => self.on_fetched(partition, replica, end),
            Event::Sample => self.sample(),
            Event::Look => {}
        }
    }

    /// Sends a record with `acks=all` to every partition. [`is_acknowledged`](Self::is_acknowledged) is true when all are stored.
    pub(super) fn write_everywhere(&mut self) {
        for partition in 0..self.partitions.len() {
            self.partitions[partition].is_awaited = true;
            let connection = self.connections.len();
            self.connections.push(Connection {
                flow: Flow::new([0, 0, 2]),
                partitions: [partition].into(),
                batch_bytes: QUIET_BYTES,
                batches_per_request: 1,
                ..Connection::default()
            });
            self.send(connection);
        }
    }

    pub(super) fn is_acknowledged(&self) -> bool {
        self.connections[self.connections.len() - self.partitions.len()..]
            .iter()
            .all(|connection| connection.request.is_empty() && connection.unacknowledged == 0)
    }

    /// What the requests that wait for their turns will add to a volume, at most.
    pub(super) fn queued_bytes(&self) -> u64 {
        self.connections.iter().map(|one| one.request.len() as u64 * one.batch_bytes).sum()
    }

    /// Whether every replica is in sync and has all records, and no volume has work left.
    pub(super) fn is_at_rest(&self) -> bool {
        let is_idle = |broker: &Broker| {
            broker.storage.backlog().unwritten_bytes == 0
                && broker.storage.checkpoints_pending == 0
                && broker.admission.is_empty()
        };
        let is_replicated = |(index, partition): (usize, &Partition)| {
            let end = self.brokers[partition.leading_broker()].storage.logs[index].end;
            partition.in_sync() == 3 && partition.high_watermark >= end
        };
        self.brokers.iter().all(is_idle) && self.partitions.iter().enumerate().all(is_replicated)
    }

    /// The most that the replicas of one broker lack of their leaders' records.
    pub(super) fn lag_bytes(&self) -> u64 {
        let mut lags = vec![0; self.brokers.len()];
        for (index, partition) in self.partitions.iter().enumerate() {
            let end_on = |broker: usize| self.brokers[broker].storage.logs[index].end;
            for replica in &partition.replicas {
                lags[replica.broker] +=
                    end_on(partition.leading_broker()).saturating_sub(end_on(replica.broker));
            }
        }
        lags.into_iter().max().unwrap_or(0)
    }

    fn on_sent(&mut self, index: usize) {
        let connection = &mut self.connections[index];
        let is_full = connection.unacknowledged >= REQUESTS_IN_FLIGHT * connection.batches_per_request;
        connection.awaits_acknowledgement = is_full;
        if !is_full && self.events.now_us() < CALM_AT {
            self.send(index);
        }
    }

    fn send(&mut self, index: usize) {
        let connection = &mut self.connections[index];
        let broker = self.partitions[connection.partitions[0]].leading_broker();
        while (connection.request.len() as u64) < connection.batches_per_request
            && self.partitions[connection.partitions[0]].leading_broker() == broker
        {
            connection.request.push(connection.partitions[0]);
            connection.partitions.rotate_left(1);
        }
        connection.sent_at = self.events.now_us();
        let bytes = connection.batch_bytes * connection.request.len() as u64;
        let waiter = Waiter::Producer { connection: index };
        if self.brokers[broker].admit(Writer::Producer(&mut connection.flow), bytes, waiter) {
            self.produce(broker, index);
            self.run_threads(broker);
        } else {
            self.serve(broker);
        }
    }

    fn produce(&mut self, broker: usize, index: usize) {
        let now = self.events.now_us();
        let request = std::mem::take(&mut self.connections[index].request);
        let Connection { batch_bytes, batch_interval, sent_at, is_quiet, .. } = self.connections[index];
        let due = now.max(sent_at + batch_interval * request.len() as u64);
        if let Some(at) = if is_quiet { Some(due) } else { self.plan.next_load_at(due) } {
            self.events.at(at, Event::Sent { connection: index });
        }
        for place in request {
            let partition = &mut self.partitions[place];
            if partition.leading_broker() != broker {
                continue;
            }
            let storage = &mut self.brokers[broker].storage;
            storage.append(now, place, batch_bytes, partition.is_awaited);
            self.appended_batches += 1;
            if partition.is_awaited {
                partition.pending.push_back((storage.logs[place].end, index, sent_at));
                self.connections[index].unacknowledged += 1;
            }
            self.replicate(place);
        }
    }

    fn on_fetched(&mut self, index: usize, replica: usize, end: u64) {
        let partition = &mut self.partitions[index];
        let follower = &mut partition.replicas[replica];
        let place = follower.broker;
        let broker = &mut self.brokers[place];
        follower.is_fetching = false;
        let bytes = end.saturating_sub(broker.storage.logs[index].end);
        if bytes > 0 && replica != partition.leader {
            let backlog = broker.backlog();
            let fetched = Fetched {
                is_needed: !follower.is_out_of_sync,
                reaches_high_watermark: end >= partition.high_watermark,
                is_awaited: partition.is_awaited,
                bytes,
                paid_bytes: follower.paid_bytes,
            };
            let writer = backlog.writer_of(fetched);
            let is_catching_up = matches!(writer, Writer::CatchUp);
            let waiter = Waiter::Follower { partition: index, replica, is_catching_up };
            follower.awaits_turn = !broker.admit(writer, bytes, waiter);
            follower.paid_bytes = if follower.awaits_turn { bytes } else { 0 };
            if !backlog.drops(fetched) {
                broker.storage.append(
                    self.events.now_us(),
                    index,
                    bytes,
                    partition.is_awaited && !is_catching_up,
                );
                broker.caught_up_bytes += if fetched.is_needed { 0 } else { bytes };
            }
        }
        let awaits_turn = follower.awaits_turn;
        self.replicate(index);
        if awaits_turn { self.serve(place) } else { self.run_threads(place) }
    }

    fn serve(&mut self, index: usize) {
        let time = Duration::from_micros(self.events.now_us());
        let broker = &mut self.brokers[index];
        let backlog = broker.backlog();
        let next = || broker.admission.pop(time, backlog);
        for waiter in std::iter::from_fn(next).collect::<Vec<_>>() {
            match waiter {
                Waiter::Producer { connection } => self.produce(index, connection),
                Waiter::Follower { partition, replica, is_catching_up } => {
                    self.brokers[index].catch_ups_waiting -= usize::from(is_catching_up);
                    self.partitions[partition].replicas[replica].awaits_turn = false;
                    self.replicate(partition);
                }
            }
        }
        self.run_threads(index);
    }

    fn run_threads(&mut self, index: usize) {
        let now = self.events.now_us();
        let broker = &mut self.brokers[index];
        let due_at = broker.storage.run_threads(now);
        for (at, call) in broker.storage.calls.drain(..) {
            self.events.at(at, Event::Written { broker: index, call });
        }
        let check_at = (!broker.admission.is_empty()).then_some(now + CHECK_INTERVAL);
        if let Some(at) = check_at.into_iter().chain(due_at).min()
            && broker.timer_at.is_none_or(|set| at < set)
        {
            broker.timer_at = Some(at);
            self.events.at(at, Event::Timer { broker: index });
        }
    }

    /// Lets the followers report and fetch, and acknowledges what all replicas in sync have stored.
    fn replicate(&mut self, index: usize) {
        let now = self.events.now_us();
        let partition = &mut self.partitions[index];
        let leader_end = self.brokers[partition.leading_broker()].storage.logs[index].end;
        let in_sync = partition.in_sync();
        for (place, replica) in partition.replicas.iter_mut().enumerate() {
            let broker = &mut self.brokers[replica.broker];
            let stays_out = || broker.is_away || broker.health.should_stay_out(in_sync, IN_SYNC_MIN);
            if place != partition.leader && (replica.awaits_turn || replica.is_out_of_sync && stays_out()) {
                continue;
            }
            let log = &broker.storage.logs[index];
            replica.reported = log.stored();
            if log.end >= leader_end {
                replica.caught_up_at = now;
            }
            if replica.is_out_of_sync && replica.reported >= partition.high_watermark {
                (replica.is_out_of_sync, replica.caught_up_at) = (false, now);
            }
            if log.end < leader_end && !std::mem::replace(&mut replica.is_fetching, true) {
                let (fetched_at, end_then) = std::mem::replace(&mut replica.last_fetch, (now, leader_end));
                if log.end >= end_then {
                    replica.caught_up_at = replica.caught_up_at.max(fetched_at);
                }
                let end = leader_end.min(log.end + FETCH_BYTES_MAX);
                let transfer = (end - log.end) * SECOND / LINK_BYTES_PER_SECOND;
                broker.link_busy_until = broker.link_busy_until.max(now) + transfer;
                let event = Event::Fetched { partition: index, replica: place, end };
                self.events.at(broker.link_busy_until + ROUND_TRIP, event);
            }
        }
        let stored =
            partition.replicas.iter().filter(|one| !one.is_out_of_sync).map(|one| one.reported).min();
        partition.high_watermark = partition.high_watermark.max(stored.unwrap_or(0));
        self.acknowledge(index, self.partitions[index].high_watermark);
    }

    fn acknowledge(&mut self, partition: usize, end: u64) {
        let pending = &mut self.partitions[partition].pending;
        while let Some((_, index, sent_at)) = pending.pop_front_if(|batch| batch.0 <= end) {
            let connection = &mut self.connections[index];
            connection.unacknowledged -= 1;
            if connection.is_quiet {
                self.quiet_times.push((sent_at, self.events.now_us() - sent_at));
            }
            if std::mem::take(&mut connection.awaits_acknowledgement) {
                self.events.after(ROUND_TRIP, Event::Sent { connection: index });
            }
        }
    }

    fn sample(&mut self) {
        let now = self.events.now_us();
        let interval_ms = self.brokers[0].monitor.interval_ms();
        self.events.after(interval_ms * MILLI, Event::Sample);
        for broker in &mut self.brokers {
            broker.monitor.on_sample(broker.storage.sample(now, interval_ms));
            if broker.monitor.wants_probe() {
                broker.storage.probe(now);
            }
            broker.storage.write_expired_pages(now);
            if now % (60 * SECOND) == self.plan.checkpoints_at {
                broker.storage.request_checkpoints();
            }
        }
        for index in 0..self.brokers.len() {
            if self.brokers[index].monitor.wants_comparison() {
                let peers =
                    self.brokers.iter().enumerate().filter(|(other, peer)| *other != index && !peer.is_away);
                let latencies: Vec<_> =
                    peers.map(|(_, peer)| Some(peer.monitor.state().latency_micros)).collect();
                self.brokers[index].monitor.on_peer_latencies(&latencies);
            }
            self.brokers[index].health = self.brokers[index].monitor.health();
            self.run_threads(index);
        }
        self.control(now);
    }

    /// Takes replicas out of the in-sync sets, and elects the first that is left and not demoted.
    fn control(&mut self, now: u64) {
        let healths: Vec<_> = self.brokers.iter().map(|broker| broker.health).collect();
        for index in 0..self.partitions.len() {
            let partition = &mut self.partitions[index];
            let is_fit = |replica: &Replica| {
                !replica.is_out_of_sync
                    && !self.brokers[replica.broker].is_away
                    && !healths[replica.broker].is_demoted()
            };
            let leader = partition.replicas.iter().position(is_fit).unwrap_or(partition.leader);
            let has_new_leader = std::mem::replace(&mut partition.leader, leader) != leader;
            for place in (0..3).filter(|place| *place != leader) {
                let in_sync = partition.in_sync();
                let replica = &mut partition.replicas[place];
                replica.is_out_of_sync |= self.brokers[replica.broker].is_away
                    || healths[replica.broker].should_leave(in_sync, IN_SYNC_MIN)
                    || in_sync > IN_SYNC_MIN && replica.caught_up_at + LAG_MAX < now;
            }
            if has_new_leader {
                // Their producers get an error.
                self.acknowledge(index, u64::MAX);
            }
            self.replicate(index);
        }
    }
}

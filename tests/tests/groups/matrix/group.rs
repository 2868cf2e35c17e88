//! A group of a scenario, with a topic of its own, and its members.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::slice::from_ref;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_client::{
    Admin, ApiError, ClientError, ConfigOperation, ConfigResource, NewTopic, OwnedRecord, Producer,
};
use klamm_protocol::ErrorCode;
use klamm_types::{PartitionId, Timestamp, TopicName, TopicPartition};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::history::{Event, History, Place, What, check, owned};
use super::variant::{Ability, Client, Driver, Program, Variant};

/// The settings of members of classic groups and of the cluster's other groups.
pub(crate) const HEARTBEAT_MS: i64 = 1_000;
pub(crate) const SESSION_MS: i64 = 15_000;
/// The session timeout where no member dies. A busy machine may keep a client from its heartbeats for a while.
pub(crate) const LONG_SESSION_MS: i64 = 45_000;
/// A consumer group gets a new assignment at most once in this time.
const ASSIGNMENT_INTERVAL_MS: i64 = 1_000;
/// Clients look for new topics and partitions.
pub(crate) const METADATA_AGE_MS: i64 = 1_000;
/// The time between two searches for the topics of a pattern, by the coordinator.
pub(crate) const REGEX_INTERVAL_MS: i64 = 10_000;
/// What clients need for their own part, with a hundred others on a busy machine.
const CLIENT_MS: i64 = 15_000;
/// How long the creation of a topic may take.
const PATIENCE: Duration = Duration::from_secs(60);
/// The time between two polls of members that are not held.
const POLL_MS_MAX: i64 = 60_000;

/// How long a partition may be without an owner after a change that the coordinator learns at once.
pub(crate) fn change_ms(variant: Variant) -> i64 {
    let coordinator_ms = match variant.protocol {
        "consumer" => ASSIGNMENT_INTERVAL_MS + 3 * HEARTBEAT_MS,
        _ => HEARTBEAT_MS + 200,
    };
    coordinator_ms + CLIENT_MS
}

/// What scenarios need of the cluster.
#[derive(Debug)]
pub(crate) struct Bench {
    pub(crate) admin: Admin,
    pub(crate) producer: Producer,
    pub(crate) bootstrap: String,
    pub(crate) logs: PathBuf,
}

impl Bench {
    /// Starts a driver of the variant's client.
    pub(crate) async fn start(&self, variant: Variant, program: &Program) -> Arc<Driver> {
        Arc::new(Driver::start(variant, program, &self.bootstrap, &self.logs).await)
    }

    /// Sets the session timeout of members of a consumer group, which classic members choose themselves.
    pub(crate) async fn set_session(&self, group: &str, timeout_ms: i64) {
        let timeout = ConfigOperation::Set(timeout_ms.to_string());
        let change = ("consumer.session.timeout.ms".to_owned(), timeout);
        let (resource, changes) = (ConfigResource::Group(group.to_owned()), [change]);
        let deadline = Instant::now() + PATIENCE;
        while let Err(error) = self.admin.alter_configs(&resource, &changes).await {
            assert!(Instant::now() < deadline, "{group}: {error}");
        }
    }

    /// Adds partitions to a topic.
    pub(crate) async fn grow(&self, topic: &str, partitions: i32) {
        let deadline = Instant::now() + PATIENCE;
        while let Err(error) = self.admin.create_partitions(topic, partitions, &[]).await {
            // On a busy machine, they may have been added after the timeout of an earlier attempt.
            if matches!(&error, ClientError::Api(error) if error.code == ErrorCode::InvalidPartitions) {
                break;
            }
            assert!(Instant::now() < deadline, "{topic}: {error}");
        }
    }

    pub(crate) async fn create(&self, topic: &str, partitions: i32) {
        let new = NewTopic { partitions: Some(partitions), ..NewTopic::named(topic) };
        // On a busy machine, the topic may have been created after the timeout of an earlier attempt.
        let is_made = |error: &ApiError| error.code == ErrorCode::TopicAlreadyExists;
        let deadline = Instant::now() + PATIENCE;
        loop {
            let created = self.admin.create_topics(from_ref(&new), false).await;
            match created.map(|mut created| created.pop().map(|(_, created)| created)) {
                Ok(Some(Ok(_))) => break,
                Ok(Some(Err(error))) if is_made(&error) => break,
                other => assert!(Instant::now() < deadline, "{topic}: {other:?}"),
            }
        }
        self.admin.wait_for_leaders(topic).await.unwrap();
    }

    /// Writes a record to each of these partitions.
    pub(crate) async fn write(&self, places: &BTreeSet<Place>) {
        let mut sent = Vec::new();
        for (topic, partition) in places {
            let at = TopicPartition::new(TopicName::new(topic).unwrap(), PartitionId(*partition));
            let record = OwnedRecord::of_value(Timestamp(1_700_000_000_000), Bytes::from_static(b"value"));
            sent.push(self.producer.send(&at, record).await.unwrap());
        }
        for sent in sent {
            sent.wait().await.unwrap();
        }
    }
}

/// All partitions of a topic.
pub(crate) fn places(topic: &str, partitions: i32) -> BTreeSet<Place> {
    (0..partitions).map(|partition| (topic.to_owned(), partition)).collect()
}

/// How a member joins.
#[derive(Clone, Debug)]
pub(crate) struct Joining<'a> {
    pub(crate) topics: &'a [&'a str],
    pub(crate) pattern: Option<&'a str>,
    pub(crate) instance: Option<&'a str>,
    pub(crate) reset: &'a str,
    pub(crate) poll_ms_max: i64,
    pub(crate) session_ms: i64,
}

impl Default for Joining<'_> {
    fn default() -> Self {
        Self {
            topics: &[],
            pattern: None,
            instance: None,
            reset: "earliest",
            poll_ms_max: POLL_MS_MAX,
            session_ms: LONG_SESSION_MS,
        }
    }
}

/// A group with its history.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) id: String,
    pub(crate) history: History,
    /// Whether its members keep partitions during a rebalance, where their client can.
    is_cooperative: bool,
}

impl Group {
    pub(crate) fn new(id: String) -> Self {
        Self { id, history: History::new(), is_cooperative: true }
    }

    /// A group that revokes everything in each rebalance, as all clients can.
    pub(crate) fn eager(id: String) -> Self {
        Self { is_cooperative: false, ..Self::new(id) }
    }

    pub(crate) fn join(&self, client: &Client, name: &str, how: &Joining) -> Member {
        let Client { variant, driver } = client.clone();
        driver.add(&format!("{}/{name}", self.id), &self.history);
        let member = Member { driver, name: format!("{}/{name}", self.id), history: self.history.clone() };
        member.send(json!({
            "do": "join", "group": self.id, "topics": how.topics, "pattern": how.pattern, "instance": how.instance,
            "protocol": variant.protocol, "cooperative": self.is_cooperative && variant.can(Ability::Cooperative),
            "reset": how.reset, "session_ms": how.session_ms, "heartbeat_ms": HEARTBEAT_MS, "poll_ms_max": how.poll_ms_max,
        }));
        member
    }

    /// From now on, each of these partitions has an owner, but for times of at most `gap_ms`.
    pub(crate) fn expect(&self, step: &str, partitions: &BTreeSet<Place>, gap_ms: i64) {
        let step = step.to_owned();
        self.history.note("", What::Expected { partitions: partitions.clone(), step, gap_ms });
    }

    /// Waits until these members have shared the partitions evenly.
    pub(crate) async fn shared(&self, what: &str, members: &[&Member], partitions: &BTreeSet<Place>) {
        let is_shared = |events: &[Event]| {
            let owned = owned(events);
            let shares: Vec<_> =
                members.iter().map(|member| owned.get(member.name.as_str()).cloned()).collect();
            let all: Vec<_> = shares.iter().flatten().flatten().copied().collect();
            let unique: BTreeSet<_> = all.iter().copied().collect();
            let sizes = shares.iter().map(|share| share.as_ref().map_or(0, BTreeSet::len));
            let (least, most) = (sizes.clone().min(), sizes.max());
            let is_even = least.zip(most).is_some_and(|(least, most)| most - least <= 1);
            (is_even && all.len() == unique.len() && unique == partitions.iter().collect()).then_some(())
        };
        self.history.until(&format!("{}: {what}", self.id), is_shared).await;
    }

    /// Waits until the record at `offset` was read from each of these partitions, after the first `since` events.
    pub(crate) async fn read(&self, what: &str, since: usize, partitions: &BTreeSet<Place>, offset: i64) {
        let is_read = |events: &[Event]| {
            let read: BTreeSet<_> = records(&events[since..])
                .filter(|record| record.1 == offset)
                .map(|record| record.0)
                .collect();
            partitions.iter().all(|place| read.contains(place)).then_some(())
        };
        self.history.until(&format!("{}: {what}", self.id), is_read).await;
    }

    /// Ends the scenario: no partition needs an owner, the members leave, and the history must be right.
    pub(crate) async fn close(&self, members: Vec<Member>) {
        self.history.note("", What::Over);
        for member in &members {
            member.leave().await;
        }
        let report = check(&self.history.events());
        let (gap_ms, step) = report.longest_gap;
        println!("{}: at most {gap_ms} ms without an owner, in the step: {step}", self.id);
        let faults = report.faults.join("\n");
        assert!(faults.is_empty(), "{}: {faults}\n{}", self.id, self.history.summary());
    }
}

/// The partitions and offsets of all records that were read.
pub(crate) fn records(events: &[Event]) -> impl Iterator<Item = (Place, i64)> {
    events.iter().filter_map(|event| match &event.what {
        What::Record { topic, partition, offset } => Some(((topic.clone(), *partition), *offset)),
        _ => None,
    })
}

/// A consumer in a driver.
#[derive(Debug)]
pub(crate) struct Member {
    driver: Arc<Driver>,
    pub(crate) name: String,
    history: History,
}

impl Member {
    /// Sends the driver a command for this member.
    pub(crate) fn send(&self, mut command: Value) {
        command["member"] = json!(self.name);
        self.driver.send(command);
    }

    /// The same, for a partition.
    pub(crate) fn send_for(&self, verb: &str, (topic, partition): &Place) {
        self.send(json!({ "do": verb, "topic": topic, "partition": partition, "offset": 0 }));
    }

    /// Waits until it has carried out this command, which was sent after the first `since` events.
    pub(crate) async fn until_done(&self, command: &str, since: usize) {
        let is_done = |events: &[Event]| {
            let mut new = events[since..].iter().filter(|event| event.member == self.name);
            let is_it =
                |event: &Event| matches!(&event.what, What::Done { command: done } if done == command);
            new.any(is_it).then_some(())
        };
        self.history.until(&format!("{}: {command}", self.name), is_done).await;
    }

    pub(crate) fn owned(&self) -> BTreeSet<Place> {
        let events = self.history.events();
        owned(&events).get(self.name.as_str()).into_iter().flatten().map(|place| (*place).clone()).collect()
    }

    /// Does not poll until it gets the command to resume.
    pub(crate) fn hold(&self) {
        self.send(json!({ "do": "hold" }));
        self.history.note(&self.name, What::Held);
    }

    /// Commits the positions.
    pub(crate) async fn commit(&self, way: &str) {
        let committed = |events: &[Event]| {
            events.iter().filter(|event| event.member == self.name && event.what == What::Committed).count()
        };
        let before = committed(&self.history.events());
        self.send(json!({ "do": "commit", "way": way }));
        let what = format!("{}: a commit ({way})", self.name);
        self.history.until(&what, |events| (committed(events) > before).then_some(())).await;
    }

    /// Closes the consumer, and waits for it.
    pub(crate) async fn leave(&self) {
        let since = self.history.len();
        self.send(json!({ "do": "leave" }));
        let left = |events: &[Event]| {
            let mut new = events[since..].iter().filter(|event| event.member == self.name);
            new.any(|event| event.what == What::Left).then_some(())
        };
        self.history.until(&format!("{}: the end", self.name), left).await;
    }

    /// What was revoked from it after the first `since` events, and not assigned again.
    pub(crate) fn changes(&self, since: usize) -> BTreeMap<&'static str, BTreeSet<Place>> {
        let mut changes = BTreeMap::<&'static str, BTreeSet<Place>>::new();
        for event in self.history.events()[since..].iter().filter(|event| event.member == self.name) {
            let (kind, partitions) = match &event.what {
                What::Assigned { partitions } => ("assigned", partitions),
                What::Revoked { partitions } => ("revoked", partitions),
                What::Lost { partitions } => ("lost", partitions),
                _ => continue,
            };
            // Clients report empty changes, too.
            if !partitions.is_empty() {
                changes.entry(kind).or_default().extend(partitions.iter().cloned());
            }
        }
        changes
    }
}

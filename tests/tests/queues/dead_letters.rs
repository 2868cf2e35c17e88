//! Dead letters on one node: their contents, their size, and what happens while they cannot be written.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use klamm_client::{
    Admin, BrokerAlarm, Cluster as Client, ConfigOperation, ConfigResource, ConsumedRecord, Consumer,
    ConsumerOptions, NewTopic, OwnedRecord, Position, Producer, ProducerOptions,
};
use klamm_protocol::ErrorCode;
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::setup;
use klamm_types::{PartitionId, TopicName, TopicPartition};

use crate::queues::session::{Member, Place, Verdict};
use crate::queues::{PATIENCE, nodes};

pub(crate) const REJECTED_MESSAGE: &str = "Offset rejected by client.";
pub(crate) const LIMIT_MESSAGE: &str = "Offset delivery count exceeded the threshold.";
pub(crate) const ACCEPTS_LETTERS: &str = "errors.deadletterqueue.group.enable";
const TOPIC: &str = "jobs";

/// A record of a dead-letter topic.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Letter {
    pub(crate) topic: String,
    pub(crate) place: Place,
    pub(crate) group: String,
    pub(crate) count: i16,
    pub(crate) message: String,
    pub(crate) value: Option<Bytes>,
}

impl Letter {
    fn parse(record: ConsumedRecord) -> Self {
        let header = |name: &str| {
            let name = format!("__dlq.errors.{name}");
            let (_, value) = record.headers.iter().find(|(key, _)| *key == name).unwrap();
            String::from_utf8(value.as_ref().unwrap().to_vec()).unwrap()
        };
        Self {
            topic: header("topic"),
            place: (header("partition").parse().unwrap(), header("offset").parse().unwrap()),
            group: header("group"),
            count: header("delivery.count").parse().unwrap(),
            message: header("message"),
            value: record.value,
        }
    }
}

/// All letters that `topic` has now.
pub(crate) async fn read_letters(client: &Client, topic: &str) -> Vec<Letter> {
    read_dated_letters(client, topic).await.into_iter().map(|(_, letter)| letter).collect()
}

/// Like [`read_letters`], each with the time at which it was written.
pub(crate) async fn read_dated_letters(client: &Client, topic: &str) -> Vec<(i64, Letter)> {
    let view = client.topic(topic).await.unwrap();
    let mut letters = Vec::new();
    for partition in view.partitions.iter().map(|view| view.partition) {
        let at = TopicPartition::new(TopicName::new(topic).unwrap(), partition);
        let options = ConsumerOptions { wait_max: Duration::from_millis(10), ..ConsumerOptions::default() };
        let mut consumer = Consumer::new(client, options);
        consumer.assign(at.clone(), Position::Beginning);
        let complete = wait_for("the end of the letters", PATIENCE, async || {
            let records =
                consumer.poll(Duration::from_millis(50)).await.map_err(|error| error.to_string())?;
            for record in records {
                let written = record.timestamp.0;
                let letter = Letter::parse(record);
                assert_eq!(letter.place.0 % i32::try_from(view.partitions.len()).unwrap(), partition.0);
                letters.push((written, letter));
            }
            let end = consumer.high_watermark(&at);
            if end.is_some() && consumer.position(&at) >= end {
                Ok(())
            } else {
                Err(format!("{at} ends at {end:?}"))
            }
        });
        complete.await.unwrap();
    }
    letters
}

pub(crate) async fn create_topic(admin: &Admin, name: &str, partitions: i32, settings: &[(&str, &str)]) {
    let configs = setup::configs(settings);
    let topic = NewTopic { partitions: Some(partitions), configs, ..NewTopic::named(name) };
    setup::create_topic(admin, topic).await;
}

/// A node whose topic has records with these values.
async fn start(node_count: u16, values: &[Bytes]) -> Cluster {
    // A share session needs its leader to stay. A restarted quorum waits for its election timeout.
    let spec = nodes(node_count).with_long_timeouts().with("controller.quorum.election.timeout.ms", "1000");
    let cluster = Cluster::start(&spec).await.unwrap();
    fill(&cluster, values).await;
    cluster
}

/// Creates the topic with records of these values.
async fn fill(cluster: &Cluster, values: &[Bytes]) {
    create_topic(&cluster.admin(), TOPIC, 1, &[]).await;
    let producer = Producer::new(cluster.client(), ProducerOptions::default());
    for value in values {
        let record = OwnedRecord::of_value(setup::now(), value.clone());
        producer.send(&source(), record).await.unwrap().wait().await.unwrap();
    }
}

fn source() -> TopicPartition {
    TopicPartition::new(TopicName::new(TOPIC).unwrap(), PartitionId(0))
}

pub(crate) async fn set(cluster: &Cluster, resource: ConfigResource, settings: &[(&str, &str)]) {
    let change =
        |(name, value): &(&str, &str)| ((*name).to_owned(), ConfigOperation::Set((*value).to_owned()));
    cluster.admin().alter_configs(&resource, &settings.iter().map(change).collect::<Vec<_>>()).await.unwrap();
}

/// A new group with the dead-letter topic `letters` rejects `count` records. Its member then closes its session.
async fn reject(cluster: &Cluster, group: &str, letters: &str, copies: bool, count: usize) {
    let settings = [
        ("share.auto.offset.reset", "earliest"),
        ("errors.deadletterqueue.topic.name", letters),
        ("errors.deadletterqueue.copy.record.enable", if copies { "true" } else { "false" }),
    ];
    set(cluster, ConfigResource::Group(group.to_owned()), &settings).await;
    let client = cluster.client();
    let mut member = Member::new(group, "member", TOPIC);
    let assigned = wait_for("an assignment", PATIENCE, async || {
        member.heartbeat(&client).await?;
        if member.assigned.is_empty() { Err("none".to_owned()) } else { Ok(()) }
    });
    assigned.await.unwrap();
    let leader = client.leader(&source()).await.unwrap();
    let mut session = member.session(leader.connection, leader.topic_id, vec![0]);
    let mut verdicts = BTreeMap::new();
    let fetched = wait_for("the records", PATIENCE, async || {
        verdicts.extend(session.fetch(100).await?.iter().map(|record| (record.place, Verdict::Reject)));
        if verdicts.len() == count { Ok(()) } else { Err(format!("{verdicts:?}")) }
    });
    fetched.await.unwrap();
    assert_eq!(session.acknowledge(&verdicts).await.unwrap()[&0], ErrorCode::None);
    session.close().await.unwrap();
}

pub(crate) async fn until_letters(cluster: &Cluster, topic: &str, count: usize) -> Vec<Letter> {
    let client = cluster.client();
    let letters = wait_for("the letters", PATIENCE, async || {
        let topics = cluster.admin().list_topics().await.map_err(|error| error.to_string())?;
        topics.iter().find(|known| known.view.name == topic).ok_or("no topic")?;
        let letters = read_letters(&client, topic).await;
        if letters.len() >= count { Ok(letters) } else { Err(format!("{} letters", letters.len())) }
    });
    letters.await.unwrap()
}

/// Waits until the message of the leader's alarm contains `text`; for `None`, until there is no alarm.
async fn until_alarm(cluster: &Cluster, text: Option<&str>) {
    let admin = cluster.admin();
    let reached = wait_for("the state of the alarm", PATIENCE, async || {
        let topic = admin.wait_for_leaders(TOPIC).await.map_err(|error| error.to_string())?;
        let leader = topic.partitions[0].leader.ok_or("no leader")?;
        let alarms = BrokerAlarm::of_brokers(&admin, &[leader]).await.remove(0).1;
        let alarms = alarms.map_err(|error| error.to_string())?;
        let mut failing = alarms.iter().filter(|alarm| alarm.code == "dead-letters-failing");
        let is_found = failing.any(|alarm| text.is_none_or(|text| alarm.message.contains(text)));
        if is_found == text.is_some() { Ok(()) } else { Err(format!("{alarms:?}")) }
    });
    reached.await.unwrap();
}

pub(crate) async fn letters_fit_their_topic_and_lose_only_a_copy_that_is_too_large(cluster: &Cluster) {
    let values = [600, 600, 5_000, 600, 10].map(|len| Bytes::from(vec![b'x'; len]));
    fill(cluster, &values).await;
    create_topic(
        &cluster.admin(),
        "dlq.small",
        1,
        // Schema validation does not apply to letters.
        &[
            (ACCEPTS_LETTERS, "true"),
            ("max.message.bytes", "1000"),
            ("confluent.value.schema.validation", "true"),
        ],
    )
    .await;
    let letter = |group: &str, offset, value| Letter {
        topic: TOPIC.to_owned(),
        place: (0, offset),
        group: group.to_owned(),
        count: 1,
        message: REJECTED_MESSAGE.to_owned(),
        value,
    };

    reject(cluster, "copying", "dlq.small", true, 5).await;
    let copies = values.into_iter().map(|value| (value.len() < 1_000).then_some(value));
    let expected: Vec<_> =
        (0..).zip(copies).map(|(offset, value)| letter("copying", offset, value)).collect();
    assert_eq!(until_letters(cluster, "dlq.small", 5).await, expected);

    set(cluster, ConfigResource::AllBrokers, &[("errors.deadletterqueue.auto.create.topics.enable", "true")])
        .await;
    reject(cluster, "bare", "dlq.new", false, 5).await;
    let expected: Vec<_> = (0..5).map(|offset| letter("bare", offset, None)).collect();
    assert_eq!(until_letters(cluster, "dlq.new", 5).await, expected);
}

#[tokio::test]
async fn a_letter_that_cannot_be_written_raises_an_alarm_and_waits() {
    let cluster = start(1, &[Bytes::from_static(b"job")]).await;
    reject(&cluster, "g", "letters", true, 1).await;
    until_alarm(&cluster, Some("does not begin with \"dlq.\"")).await;
    set(&cluster, ConfigResource::Group("g".to_owned()), &[("errors.deadletterqueue.topic.name", "dlq.g")])
        .await;
    until_alarm(&cluster, Some("the topic dlq.g does not exist")).await;
    create_topic(&cluster.admin(), "dlq.g", 1, &[]).await;
    until_alarm(&cluster, Some("does not accept dead letters")).await;
    assert_eq!(read_letters(&cluster.client(), "dlq.g").await, []);

    set(&cluster, ConfigResource::Topic("dlq.g".to_owned()), &[(ACCEPTS_LETTERS, "true")]).await;
    assert_eq!(until_letters(&cluster, "dlq.g", 1).await[0].value.as_deref(), Some(&b"job"[..]));
    until_alarm(&cluster, None).await;
}

/// Of three groups, at least one has its state on another broker than the partition's leader.
#[tokio::test]
async fn groups_without_members_get_their_letters_and_their_alarm_after_a_restart() {
    let mut cluster = start(3, &[Bytes::from_static(b"job")]).await;
    for group in ["a", "b", "c"] {
        reject(&cluster, group, "dlq.late", true, 1).await;
    }
    // A coordinator may load before its broker serves, which depends on the order of the starts.
    for order in [[1, 2, 3], [2, 3, 1], [3, 1, 2]] {
        order.into_iter().for_each(|node| cluster.node(node).kill().unwrap());
        order.into_iter().for_each(|node| cluster.node(node).restart().unwrap());
        cluster.wait_ready().await.unwrap();
        for group in ["a", "b", "c"] {
            until_alarm(&cluster, Some(&format!("share group {group:?} for jobs-0 are waiting"))).await;
        }
    }

    create_topic(&cluster.admin(), "dlq.late", 1, &[(ACCEPTS_LETTERS, "true")]).await;
    let letters = until_letters(&cluster, "dlq.late", 3).await;
    let groups: BTreeSet<_> = letters.iter().map(|letter| letter.group.as_str()).collect();
    assert_eq!(groups, ["a", "b", "c"].into());
    until_alarm(&cluster, None).await;
}

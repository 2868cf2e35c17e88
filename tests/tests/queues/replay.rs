//! `klamm group replay` on one node, and the warning about a dead-letter topic that cannot work.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use klamm_client::replay::{Outcome, RecordAddress, Replay};
use klamm_client::{
    ConfigResource, ConsumedRecord, Consumer, ConsumerOptions, OwnedRecord, Position, Producer,
    ProducerOptions,
};
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::node_process::binary;
use klamm_tests::setup;
use klamm_tests::share_member::ShareMember;
use klamm_tests::transactional::{Generation, TransactionalProducer};
use klamm_types::{Offset, TopicPartition};
use tokio::process::Command;

use crate::queues::dead_letters::{ACCEPTS_LETTERS, create_topic, set, until_letters};
use crate::queues::{PATIENCE, create_queue};

const REJECT: i8 = 3;

/// Runs a command, and returns its exit code, its output and its errors.
async fn klamm(cluster: &Cluster, line: &str) -> (i32, String, String) {
    let mut command = Command::new(binary().unwrap());
    command.args(line.split(' ')).arg("--bootstrap-server").arg(setup::bootstrap(cluster));
    let output = command.kill_on_drop(true).output().await.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

fn partition(topic: &str) -> TopicPartition {
    TopicPartition::parse_dir_name(&format!("{topic}-0")).unwrap()
}

async fn produce(cluster: &Cluster, topic: &str, records: impl IntoIterator<Item = OwnedRecord>) {
    let producer = Producer::new(cluster.client(), ProducerOptions::default());
    let mut deliveries = Vec::new();
    for record in records {
        deliveries.push(producer.send(&partition(topic), record).await.unwrap());
    }
    for delivery in deliveries {
        delivery.wait().await.unwrap();
    }
}

/// The records from `offset` on, with those of aborted transactions, as a share group gets them.
async fn read(cluster: &Cluster, topic: &str, offset: i64) -> Vec<ConsumedRecord> {
    let at = partition(topic);
    let options = ConsumerOptions { wait_max: Duration::from_millis(10), ..ConsumerOptions::default() };
    let mut consumer = Consumer::new(&cluster.client(), options);
    consumer.assign(at.clone(), Position::Offset(Offset(offset)));
    let mut records = Vec::new();
    let complete = wait_for("the end of the topic", PATIENCE, async || {
        records.extend(consumer.poll(Duration::from_millis(20)).await.unwrap());
        let end = consumer.high_watermark(&at).filter(|end| consumer.position(&at) >= Some(*end));
        end.ok_or_else(|| "more to read".to_owned())
    });
    complete.await.unwrap();
    records
}

fn job(number: i64) -> OwnedRecord {
    OwnedRecord {
        timestamp: setup::now(),
        key: Some(format!("key {number}").into()),
        value: Some(number.to_string().into()),
        headers: vec![("trace".into(), Some(number.to_string().into())), ("empty".into(), None)],
    }
}

fn number_of(record: &ConsumedRecord) -> i64 {
    str::from_utf8(record.value.as_ref().unwrap()).unwrap().trim().parse().unwrap()
}

/// A record of the dead-letter topic that no broker has written. It has no copy.
fn letter(group: &str, topic: &str, offset: i64) -> OwnedRecord {
    let offset = offset.to_string();
    let headers = [("group", group), ("topic", topic), ("partition", "0"), ("offset", &offset)];
    let headers =
        headers.map(|(name, value)| (format!("__dlq.errors.{name}").into(), Some(value.to_owned().into())));
    OwnedRecord { timestamp: setup::now(), key: None, value: None, headers: headers.into() }
}

/// The group `name` rejects all `jobs` of the topic `name`, and copies them to `dlq.NAME`.
async fn reject_all(cluster: &Cluster, name: &str, jobs: Vec<OwnedRecord>) {
    let letters = format!("dlq.{name}");
    create_topic(&cluster.admin(), &letters, 1, &[(ACCEPTS_LETTERS, "true")]).await;
    let settings = [
        ("errors.deadletterqueue.topic.name", letters.as_str()),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    set(cluster, ConfigResource::Group(name.to_owned()), &settings).await;
    create_queue(cluster, name, 1).await;
    let count = jobs.len();
    produce(cluster, name, jobs).await;
    let mut member = ShareMember::join(&cluster.client(), name, "member", name).await.unwrap();
    let last = i64::try_from(count).unwrap() - 1;
    assert_eq!(member.acquire().await.unwrap(), [(0, last, 1)]);
    member.send(&member.request(0, &[(0, last, &[REJECT])])).await.unwrap();
    until_letters(cluster, &letters, count).await;
}

pub(crate) async fn records_come_back_as_they_were_or_as_their_copies(cluster: &Cluster) {
    let mut jobs: Vec<_> = (0..6).map(job).collect();
    jobs[0] = OwnedRecord { key: None, value: None, ..job(0) };
    jobs[4].value = Some(format!("{:2000}", 4).into());
    reject_all(cluster, "mail", jobs.clone()).await;
    create_topic(&cluster.admin(), "unread", 1, &[]).await;
    produce(cluster, "unread", [job(0)]).await;
    // The topic also gets a second letter of one record, a letter of another group, one about a topic that the
    // group does not read, and a record that is no letter.
    let strays =
        [letter("mail", "mail", 3), letter("other", "mail", 99), letter("mail", "unread", 0), job(0)];
    produce(cluster, "dlq.mail", strays).await;
    cluster.admin().delete_records(&partition("mail"), Some(Offset(2))).await.unwrap();
    let limit = async |bytes| {
        set(cluster, ConfigResource::Topic("mail".to_owned()), &[("max.message.bytes", bytes)]).await;
    };
    limit("1000").await;

    let (code, _, error) = klamm(cluster, "group replay mail --record mail-0:2,mail-0:99").await;
    assert!(code == 2 && error.contains("no dead letter for mail-0:99"), "{error}");
    let (code, printed, _) = klamm(cluster, "group replay mail --record mail-0:2").await;
    assert_eq!((code, printed.as_str()), (0, "1 sent, 0 sent before, 0 not sent\n"));
    let (_, listed, foreseen) = klamm(cluster, "group replay mail --dry-run").await;
    assert!(foreseen.contains("mail-0:1 would not be sent: its topic does not have it"), "{foreseen}");
    let listed: Vec<_> = listed.lines().skip(1).map(|line| line.split(' ').next().unwrap()).collect();
    assert_eq!(listed, ["mail-0:0", "mail-0:1", "mail-0:3", "mail-0:4", "mail-0:5", "unread-0:0"]);
    let (code, printed, _) = klamm(cluster, "group replay mail --record mail-0:1").await;
    assert!(code == 1 && printed.contains("mail-0:1 is not sent: its topic does not have it"), "{printed}");
    let (code, printed, _) = klamm(cluster, "group replay mail --allow-copies").await;
    for part in [
        "mail-0:0 is not sent: the record is deleted",
        "mail-0:4 is not sent: the topic refuses it with MESSAGE_TOO_LARGE",
        "unread-0:0 is not sent: the group does not read",
        "3 sent, 1 sent before, 3 not sent",
    ] {
        assert!(code == 1 && printed.contains(part), "{part}: {printed}");
    }
    limit("10000").await;
    let (_, printed, _) = klamm(cluster, "group replay mail").await;
    assert!(printed.ends_with("1 sent, 4 sent before, 2 not sent\n"), "{printed}");

    // Only the copy of this record is left.
    jobs[1].headers.clear();
    let expected = [2, 1, 3, 5, 4].map(|index| &jobs[index]).map(|job| (&job.key, &job.value, &job.headers));
    let found = read(cluster, "mail", 6).await;
    assert_eq!(
        Vec::from_iter(found.iter().map(|record| (&record.key, &record.value, &record.headers))),
        expected
    );
    assert_eq!(read(cluster, "unread", 0).await.len(), 1);
}

pub(crate) async fn only_committed_records_are_sent_unless_more_is_allowed(cluster: &Cluster) {
    reject_all(cluster, "pay", vec![job(0)]).await;
    let mut producer =
        TransactionalProducer::start(cluster.client(), "pay", Generation::Newer).await.unwrap();
    producer.send(&partition("pay"), "key", Some("1")).await.unwrap();
    producer.end(false).await.unwrap();
    producer.send(&partition("pay"), "key", Some("3")).await.unwrap();
    let forged = OwnedRecord { value: Some("99".into()), ..letter("pay", "pay", 99) };
    produce(cluster, "dlq.pay", [letter("pay", "pay", 1), letter("pay", "pay", 3), forged]).await;

    let (code, printed, _) = klamm(cluster, "group replay pay").await;
    for part in [
        "pay-0:1 is not sent: its transaction was aborted",
        "pay-0:3 is not sent: it is in or behind an open transaction",
        "pay-0:99 is not sent: its topic does not have it",
        "1 sent, 0 sent before, 3 not sent",
    ] {
        assert!(code == 1 && printed.contains(part), "{part}: {printed}");
    }
    // A killed run has left an intent for the aborted record. That does not allow the next one to send it.
    let topic_id = cluster.client().topic("pay").await.unwrap().topic_id;
    let intent = format!("claim 999999 pay-0 {topic_id} 5 1@{}", setup::now().0);
    let entry = OwnedRecord { key: Some("pay".into()), ..OwnedRecord::of_value(setup::now(), intent.into()) };
    produce(cluster, "dlq.pay.replays", [entry]).await;
    for (options, counts) in
        [("", "0 sent, 1 sent before, 3"), (" --allow-aborted", "1 sent, 1 sent before, 2")]
    {
        let (_, printed, _) = klamm(cluster, &format!("group replay pay{options}")).await;
        assert!(printed.contains(counts), "{options}: {printed}");
    }
    assert_eq!(Vec::from_iter(read(cluster, "pay", 4).await.iter().map(number_of)), [0, 1]);
    producer.end(false).await.unwrap();
}

/// Opens a replay of one record, and drops it after so many polls. Returns the outcome if it got that far.
async fn replay_one(cluster: &Cluster, offset: i64, mut polls: i64) -> Option<Outcome> {
    let mut replay = Replay::open(&cluster.admin(), "chores").await.unwrap();
    replay.choose(&[RecordAddress { partition: partition("chores"), offset: Offset(offset) }]).unwrap();
    let mut running = Box::pin(async {
        loop {
            if let Some((_, outcome)) = replay.step(setup::now()).await.unwrap().unwrap().pop() {
                return outcome;
            }
        }
    });
    poll_fn(|context| {
        polls -= 1;
        if polls < 0 { Poll::Ready(None) } else { running.as_mut().poll(context).map(Some) }
    })
    .await
}

pub(crate) async fn no_record_is_sent_twice_by_runs_that_are_killed_or_race(cluster: &Cluster) {
    const JOBS: i64 = 400;
    reject_all(cluster, "chores", (0..JOBS).map(job).collect()).await;
    assert_eq!(replay_one(cluster, 0, i64::MAX).await, Some(Outcome::Sent));
    // Each run is killed one step later than the one before it, and the next run finishes its work.
    let mut offset = 1;
    while replay_one(cluster, offset, offset).await.is_none() {
        let outcome = replay_one(cluster, offset, i64::MAX).await.unwrap();
        assert_eq!(outcome.problem(), None);
        offset += 1;
    }

    // A killed run has left an open intent, and its batch is in the partition. A leader may have forgotten
    // that producer, so the batch must be found and not sent again.
    let last = JOBS - 1;
    produce(cluster, "chores", [job(last)]).await;
    let written = read(cluster, "chores", JOBS).await.pop().unwrap();
    let topic_id = cluster.client().topic("chores").await.unwrap().topic_id;
    let intent = format!("claim {} chores-0 {topic_id} {JOBS} {last}@0", written.producer_id.0);
    let entry =
        OwnedRecord { key: Some("chores".into()), ..OwnedRecord::of_value(setup::now(), intent.into()) };
    produce(cluster, "dlq.chores.replays", [entry]).await;
    assert_eq!(replay_one(cluster, last, i64::MAX).await, Some(Outcome::SentBefore));

    // Both runs have read the journal before either of them writes an intent.
    let admin = cluster.admin();
    let first = Replay::open(&admin, "chores").await.unwrap();
    let second = Replay::open(&admin, "chores").await.unwrap();
    let finish = async |mut replay: Replay| while replay.step(setup::now()).await.unwrap().is_some() {};
    tokio::join!(finish(first), finish(second));
    let mut sent: Vec<_> = read(cluster, "chores", JOBS).await.iter().map(number_of).collect();
    sent.sort_unstable();
    assert_eq!(sent, Vec::from_iter(0..JOBS));
}

pub(crate) async fn a_missing_permission_is_named(cluster: &Cluster) {
    reject_all(cluster, "locked", vec![job(0)]).await;
    for (operation, resource) in [
        ("DescribeConfigs", "group/locked"),
        ("Describe", "group/locked"),
        ("Read", "topic/dlq.locked"),
        ("All", "topic/locked"),
        ("Read", "topic/locked"),
        ("Write", "topic/dlq.locked.replays"),
        ("Read", "topic/dlq.locked.replays"),
        ("Write", "topic/locked"),
    ] {
        for change in ["allow * All".to_owned(), format!("deny * {operation}")] {
            assert_eq!(klamm(cluster, &format!("acl {change} --on {resource}")).await.0, 0);
        }
        let (code, printed, errors) = klamm(cluster, "group replay locked").await;
        let is_named = match operation {
            "All" => printed.contains("locked-0:0 is not sent: not authorized"),
            _ => errors.contains(&format!("needs the permission {operation} on {resource}\n")),
        };
        assert!(code == 1 && is_named, "{operation} on {resource}: {printed}{errors}");
        assert_eq!(klamm(cluster, &format!("acl remove * --on {resource}")).await.0, 0);
    }
    assert_eq!(klamm(cluster, "group replay locked").await.1, "1 sent, 0 sent before, 0 not sent\n");
}

pub(crate) async fn a_dead_letter_topic_that_cannot_work_is_accepted_with_a_warning(cluster: &Cluster) {
    let admin = cluster.admin();
    create_topic(&admin, "dlq.closed", 1, &[]).await;
    create_topic(&admin, "dlq.compacted", 1, &[(ACCEPTS_LETTERS, "true"), ("cleanup.policy", "compact")])
        .await;
    create_topic(&admin, "dlq.good", 1, &[(ACCEPTS_LETTERS, "true")]).await;
    for (topic, warning) in [
        ("dlq.a/b", Some("is not a legal name")),
        ("letters", Some("does not begin with \"dlq.\"")),
        ("dlq.absent", Some("`klamm topic create dlq.absent")),
        ("dlq.closed", Some("does not accept dead letters")),
        ("dlq.compacted", Some("is compacted")),
        ("dlq.good", None),
        ("", None),
    ] {
        let line = format!("config set group/warned errors.deadletterqueue.topic.name={topic}");
        let (code, _, errors) = klamm(cluster, &line).await;
        assert_eq!(code, 0, "{topic}: {errors}");
        assert!(warning.map_or(errors.is_empty(), |warning| errors.contains(warning)), "{topic}: {errors}");
    }
    mistakes_are_named(cluster).await;
    // Users of Kafka's tools find the warning in the broker's log.
    let logged = wait_for("the warning", PATIENCE, async || {
        let log = std::fs::read_to_string(cluster.home(1).join("log")).unwrap();
        if log.contains("the topic dlq.closed does not accept dead letters") { Ok(()) } else { Err(log) }
    });
    logged.await.unwrap();
}

/// The group `warned` does not exist yet, and has no dead-letter topic.
async fn mistakes_are_named(cluster: &Cluster) {
    create_topic(&cluster.admin(), "backlog", 1, &[]).await;
    produce(cluster, "backlog", [job(0)]).await;
    for (line, expected_code, part) in [
        ("group replay warned", 1, "the group warned does not exist"),
        ("topic consume backlog --share warned", 0, "is new to backlog, and begins at its end"),
        ("config set group/warned share.auto.offset.reset=earliest", 0, "has no start offset yet"),
        ("topic consume backlog --share warned --from beginning", 2, "klamm group reset-offsets"),
        ("config set group/warned share.record.lock.duration.ms=600000", 1, "group.share.max.record.lock"),
        ("group replay warned", 1, "the group warned has no dead-letter topic"),
        ("config set group/warned errors.deadletterqueue.topic.name=dlq.absent", 0, "warning"),
        ("group replay warned", 1, "the dead-letter topic dlq.absent does not exist"),
        ("why group/warned", 1, "dead-letter-topic-unusable"),
        ("group reset-offsets plain --topic backlog --to-latest --execute", 0, "backlog"),
        ("group replay plain", 1, "is a classic group"),
    ] {
        let (code, printed, errors) = klamm(cluster, line).await;
        let text = printed + &errors;
        assert!(code == expected_code && text.contains(part), "{line}: {code}: {text}");
    }
}

//! The share consumers of librdkafka and franz-go against three nodes. The scenarios run side by side, each with a topic
//! and a group of its own, and each member is a process.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::process::Stdio;
use std::time::Duration;

use klamm_client::{
    ConfigOperation, ConfigResource, GroupDescription, OwnedRecord, Producer, ProducerOptions,
};
use klamm_protocol::messages::DescribeShareGroupOffsetsRequest;
use klamm_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::setup;
use klamm_tests::setup::bootstrap;
use klamm_tests::skip;
use klamm_tests::tools::{GoProgram, PythonEnvironment, workspace};
use klamm_types::{PartitionId, TopicName, TopicPartition};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};

use crate::queues::dead_letters::{LIMIT_MESSAGE, REJECTED_MESSAGE, create_topic, read_letters};
use crate::queues::{PATIENCE, create_queue, nodes};

const LOCK: &str = "share.record.lock.duration.ms";

#[tokio::test]
async fn librdkafka_and_franz_go_work_through_queues() {
    let test = "librdkafka_and_franz_go_work_through_queues";
    let packages: Vec<_> = include_str!("../../interop/requirements.txt").lines().collect();
    let python = spawn_blocking(move || PythonEnvironment::with("clients", &packages)).await.unwrap();
    let source = workspace().join("tests/clients/go-groups");
    let go = spawn_blocking(move || GoProgram::build("go-groups", &source)).await.unwrap();
    let librdkafka = skip::unless(&format!("{test} (librdkafka)"), python).map(Client::Librdkafka);
    let franz_go = skip::unless(&format!("{test} (franz-go)"), go).map(Client::FranzGo);
    let spec = nodes(3)
        .with_long_timeouts()
        .with("group.share.min.record.lock.duration.ms", "1000")
        .with("group.share.record.lock.duration.ms", "60000")
        .with("group.share.assignment.interval.ms", "0")
        .with("group.share.min.heartbeat.interval.ms", "500")
        .with("group.share.heartbeat.interval.ms", "500");
    let cluster = Cluster::start(&spec).await.unwrap();
    tokio::join!(run_scenarios(&cluster, librdkafka), run_scenarios(&cluster, franz_go));
}

async fn run_scenarios(cluster: &Cluster, client: Option<Client>) {
    let Some(client) = &client else { return };
    let queue = |scenario: &str| Queue { cluster, client, name: format!("{}-{scenario}", client.name()) };
    tokio::join!(
        Box::pin(accept(queue("accept"))),
        Box::pin(release_and_reject(queue("release"))),
        Box::pin(renew(queue("renew"))),
        Box::pin(expiry(queue("expiry"))),
        Box::pin(crash(queue("crash"))),
        Box::pin(poison(queue("poison"))),
        Box::pin(crowd(queue("crowd"))),
        Box::pin(scattered(queue("scattered"))),
        Box::pin(slow_jobs(queue("slow"))),
    );
}

async fn accept(queue: Queue<'_>) {
    queue.create(3, &[]).await;
    for partition in 0..3 {
        queue.produce(partition, partition * 300..(partition + 1) * 300).await;
    }
    let mut member = queue.member();
    let mut seen = Vec::new();
    while seen.len() < 900 {
        let records = member.next().await;
        member.confirm(&vec!["accept"; records.len()]).await;
        seen.extend(records);
    }
    seen.sort_unstable();
    assert_eq!(seen, Vec::from_iter((0..900).map(|value| (value, 1))), "{}", queue.name);
    queue.until_finished(&[]).await;
}

async fn release_and_reject(queue: Queue<'_>) {
    queue.create(1, &[]).await;
    queue.produce(0, 0..3).await;
    let mut member = queue.member();
    member.expect(&[(0, 1), (1, 1), (2, 1)]).await;
    member.confirm(&["release", "reject", "accept"]).await;
    member.expect(&[(0, 2)]).await;
    member.confirm(&["accept"]).await;
    queue.until_finished(&[(1, 1, REJECTED_MESSAGE)]).await;
}

/// A member that renews keeps its record for longer than a lock, while another one asks for it.
async fn renew(queue: Queue<'_>) {
    queue.create(1, &[(LOCK, "10000")]).await;
    let mut holder = queue.member();
    if matches!(queue.client, Client::Librdkafka(_)) {
        assert_eq!(holder.ask("types").await, "accept release reject", "test its renewals, if it has them");
        return;
    }
    queue.produce(0, 0..1).await;
    holder.expect(&[(0, 1)]).await;
    let mut rival = queue.member();
    let end = Instant::now() + Duration::from_secs(15);
    while Instant::now() < end {
        holder.confirm(&["renew"]).await;
        assert_eq!(rival.ask("poll").await, "", "{}", queue.name);
    }
    holder.confirm(&["accept"]).await;
    queue.until_finished(&[]).await;
}

async fn expiry(queue: Queue<'_>) {
    queue.create(1, &[(LOCK, "10000")]).await;
    queue.produce(0, 0..1).await;
    let mut slow = queue.member();
    slow.expect(&[(0, 1)]).await;
    let mut rival = queue.member();
    rival.expect(&[(0, 2)]).await;
    let late = slow.ask("accept").await;
    assert!(late.starts_with("INVALID_RECORD_STATE"), "{}: {late}", queue.name);
    rival.confirm(&["accept"]).await;
    queue.until_finished(&[]).await;
}

/// The record of a process that dies comes again long before its lock or its session would expire.
async fn crash(queue: Queue<'_>) {
    queue.create(1, &[]).await;
    queue.produce(0, 0..1).await;
    let mut victim = queue.member();
    victim.expect(&[(0, 1)]).await;
    victim.process.kill().await.unwrap();
    let died = Instant::now();
    let mut successor = queue.member();
    successor.expect(&[(0, 2)]).await;
    assert!(died.elapsed() < Duration::from_secs(30), "{}", queue.name);
    successor.confirm(&["accept"]).await;
    queue.until_finished(&[]).await;
}

/// Each poll that has record 5 fails as a whole. Only that record becomes a dead letter.
async fn poison(queue: Queue<'_>) {
    queue.create(1, &[]).await;
    queue.produce(0, 0..8).await;
    let mut member = queue.member();
    let mut accepted = BTreeSet::new();
    let mut counts = Vec::new();
    while accepted.len() < 7 || counts.len() < 5 {
        let records = member.next().await;
        let poison = records.iter().find(|(value, _)| *value == 5);
        member.confirm(&vec![if poison.is_some() { "release" } else { "accept" }; records.len()]).await;
        match poison {
            Some((_, count)) => counts.push(*count),
            None => accepted.extend(records.iter().map(|(value, _)| *value)),
        }
    }
    assert_eq!(counts, [1, 2, 3, 4, 5], "{}", queue.name);
    queue.until_finished(&[(5, 5, LIMIT_MESSAGE)]).await;
}

/// Four members hold records of one partition at the same time.
async fn crowd(queue: Queue<'_>) {
    queue.create(1, &[]).await;
    let mut members = [(); 4].map(|()| queue.member());
    for (value, member) in (0..).zip(&mut members) {
        queue.produce(0, value..value + 1).await;
        member.expect(&[(value, 1)]).await;
    }
    for member in members.iter_mut().rev() {
        member.confirm(&["accept"]).await;
    }
    queue.until_finished(&[]).await;
}

/// Most records of each batch wait, so the broker sends trimmed batches.
async fn scattered(queue: Queue<'_>) {
    queue.create(1, &[("klamm.share.delivery.delay.max.ms", "3600000")]).await;
    let is_due = |value: &i32| value % 7 == 3;
    let later = (setup::now().0 + 3_600_000).to_string();
    for first in [0, 20, 40] {
        let records = (first..first + 20).map(|value| {
            let mut record = job(value);
            record.headers.push(("klamm-deliver-at".into(), (!is_due(&value)).then(|| later.clone().into())));
            record
        });
        queue.send(0, records).await;
    }
    let expected: Vec<_> = (0..60).filter(is_due).map(|value| (value, 1)).collect();
    let mut member = queue.member();
    let mut seen = Vec::new();
    while seen.len() < expected.len() {
        let records = member.next().await;
        member.confirm(&vec!["accept"; records.len()]).await;
        seen.extend(records);
    }
    assert_eq!(seen, expected, "{}", queue.name);
}

/// Three workers with their client's default limits share the jobs of one batch, in one of three partitions.
/// One alone would need longer than its locks last.
async fn slow_jobs(queue: Queue<'_>) {
    const JOBS: i32 = 100;
    const JOB_TIME: Duration = Duration::from_millis(200);
    queue.create(3, &[("klamm.share.member.max.record.locks", "2"), (LOCK, "15000")]).await;
    let mut members = [(); 3].map(|()| queue.member_with(&["defaults"]));
    for member in &mut members {
        assert_eq!(member.poll().await, []);
    }
    queue.until_assigned(members.len(), 3).await;
    queue.produce(0, 0..JOBS).await;
    let done = Cell::new(0);
    let deadline = Instant::now() + 2 * PATIENCE;
    let work = async |mut member: Member| {
        let mut jobs = Vec::new();
        while done.get() < JOBS {
            assert!(Instant::now() < deadline, "{}: only {} jobs are done", queue.name, done.get());
            let records = member.poll().await;
            for _ in &records {
                tokio::time::sleep(JOB_TIME).await;
                done.set(done.get() + 1);
            }
            if !records.is_empty() {
                member.confirm(&vec!["accept"; records.len()]).await;
            }
            jobs.extend(records);
        }
        jobs
    };
    let [first, second, third] = members.map(work);
    let shares: [_; 3] = tokio::join!(first, second, third).into();
    assert!(shares.iter().all(|jobs| jobs.len() >= 20), "{}: {shares:?}", queue.name);
    let mut all = shares.concat();
    all.sort_unstable();
    assert_eq!(all, Vec::from_iter((0..JOBS).map(|value| (value, 1))), "{}", queue.name);
    queue.until_finished(&[]).await;
}

fn job(value: i32) -> OwnedRecord {
    OwnedRecord::of_value(setup::now(), value.to_string().into())
}

enum Client {
    Librdkafka(PythonEnvironment),
    FranzGo(GoProgram),
}

impl Client {
    fn name(&self) -> &'static str {
        match self {
            Self::Librdkafka(_) => "librdkafka",
            Self::FranzGo(_) => "franz-go",
        }
    }

    fn driver(&self) -> Command {
        let (command, argument) = match self {
            Self::Librdkafka(python) => {
                (python.command(), workspace().join("tests/clients/python/share_driver.py"))
            }
            Self::FranzGo(program) => (program.command(), "share".into()),
        };
        let mut command = Command::from(command);
        command.arg(argument);
        command
    }
}

/// A topic, a group of the same name, and its dead-letter topic.
struct Queue<'a> {
    cluster: &'a Cluster,
    client: &'a Client,
    name: String,
}

impl Queue<'_> {
    fn letters(&self) -> String {
        format!("dlq.{}", self.name)
    }

    async fn create(&self, partitions: i32, settings: &[(&str, &str)]) {
        let admin = self.cluster.admin();
        let letters = self.letters();
        create_topic(&admin, &letters, 1, &[("errors.deadletterqueue.group.enable", "true")]).await;
        let named = [("errors.deadletterqueue.topic.name", letters.as_str())];
        let changes: Vec<_> = (settings.iter().chain(&named))
            .map(|(name, value)| ((*name).to_owned(), ConfigOperation::Set((*value).to_owned())))
            .collect();
        admin.alter_configs(&ConfigResource::Group(self.name.clone()), &changes).await.unwrap();
        create_queue(self.cluster, &self.name, partitions).await;
    }

    async fn produce(&self, partition: i32, values: std::ops::Range<i32>) {
        self.send(partition, values.map(job)).await;
    }

    async fn send(&self, partition: i32, records: impl Iterator<Item = OwnedRecord>) {
        let at = TopicPartition::new(TopicName::new(&self.name).unwrap(), PartitionId(partition));
        let options = ProducerOptions { linger: Duration::from_millis(50), ..ProducerOptions::default() };
        let producer = Producer::new(self.cluster.client(), options);
        let mut deliveries = Vec::new();
        for record in records {
            deliveries.push(producer.send(&at, record).await.unwrap());
        }
        for delivery in deliveries {
            delivery.wait().await.unwrap();
        }
    }

    /// Waits until so many members have so many partitions each.
    async fn until_assigned(&self, members: usize, partitions: usize) {
        let admin = self.cluster.admin();
        let assigned = wait_for(&self.name, PATIENCE, async || {
            let group =
                GroupDescription::of_any_kind(&admin, &self.name).await.map_err(|error| error.to_string())?;
            let count = group.members.iter().filter(|member| member.partitions.len() == partitions).count();
            if count == members { Ok(()) } else { Err(format!("{group:?}")) }
        });
        assigned.await.unwrap();
    }

    fn member(&self) -> Member {
        self.member_with(&[])
    }

    fn member_with(&self, options: &[&str]) -> Member {
        let mut command = self.client.driver();
        command.arg(bootstrap(self.cluster)).arg(&self.name).args(options).kill_on_drop(true);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let commands = process.stdin.take().unwrap();
        let answers = BufReader::new(process.stdout.take().unwrap()).lines();
        Member { group: self.name.clone(), process, commands, answers }
    }

    /// Waits until no partition has a lag, and then compares the offset, the count and the message of each dead letter.
    async fn until_finished(&self, expected: &[(i64, i16, &str)]) {
        let client = self.cluster.client();
        let coordinator = self.cluster.admin().group_coordinator(&self.name).await.unwrap();
        let coordinator = client.broker(coordinator).await.unwrap();
        let group = DescribeShareGroupOffsetsRequestGroup { group_id: self.name.clone(), topics: None };
        let request = DescribeShareGroupOffsetsRequest { groups: vec![group] };
        let finished = wait_for(&self.name, PATIENCE, async || {
            let response = coordinator.call(&request).await.map_err(|error| error.to_string())?;
            let partitions = response.groups[0].topics.iter().flat_map(|topic| &topic.partitions);
            let lags: BTreeSet<i64> = partitions.map(|partition| partition.lag).collect();
            if lags == BTreeSet::from([0]) { Ok(()) } else { Err(format!("{response:?}")) }
        });
        finished.await.unwrap();
        let letters = read_letters(&client, &self.letters()).await;
        let found = letters.iter().map(|letter| (letter.place.1, letter.count, letter.message.as_str()));
        assert_eq!(Vec::from_iter(found), expected, "{}", self.name);
    }
}

/// A running driver, which is killed when this is dropped.
struct Member {
    group: String,
    process: Child,
    commands: ChildStdin,
    answers: Lines<BufReader<ChildStdout>>,
}

impl Member {
    async fn ask(&mut self, command: &str) -> String {
        self.commands.write_all(format!("{command}\n").as_bytes()).await.unwrap();
        let answer = timeout(PATIENCE, self.answers.next_line()).await;
        let answer = answer.unwrap_or_else(|_| panic!("{}: no answer to {command}", self.group));
        answer.unwrap().unwrap_or_else(|| panic!("{}: the driver has ended", self.group))
    }

    /// The value and the delivery count of each record of one poll.
    async fn poll(&mut self) -> Vec<(i32, i16)> {
        let line = self.ask("poll").await;
        let records = line.split_whitespace().map(|record| record.split_once('#').unwrap());
        records.map(|(value, count)| (value.parse().unwrap(), count.parse().unwrap())).collect()
    }

    /// The records of the next poll that has any.
    async fn next(&mut self) -> Vec<(i32, i16)> {
        let what = format!("records for {}", self.group);
        let polled = wait_for(&what, PATIENCE, async || {
            Some(self.poll().await).filter(|records| !records.is_empty()).ok_or_else(|| "none".to_owned())
        });
        polled.await.unwrap()
    }

    async fn expect(&mut self, records: &[(i32, i16)]) {
        assert_eq!(self.next().await, records, "{}", self.group);
    }

    /// Acknowledges each record of the last poll, which must succeed.
    async fn confirm(&mut self, types: &[&str]) {
        assert_eq!(self.ask(&types.join(" ")).await, "ok", "{}", self.group);
    }
}

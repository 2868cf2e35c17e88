//! Measures the pages of `klamm console` for a large cluster, its memory, and its effect on a producer.

use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use klamm_client::{Admin, ClientOptions, NewTopic, OwnedRecord, Producer, ProducerOptions};
use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::http::Response;
use klamm_tests::node_process::binary;
use klamm_types::{Offset, PartitionId, Timestamp, TopicName, TopicPartition};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::console::browser::is_loading;

use super::browser::Browser;
use super::connect::mock::{LOGIN, Worker};
use super::mirrors;
use super::scale::{PAGES, groups, partition_count, topics, topics_of_group, value};

/// The pages that the mock of `scale.rs` cannot serve, or that have no text to wait for.
const MORE_PAGES: [&str; 28] = [
    "/cluster?range=24h",
    "/topics/wide/history",
    "/topics/wide/settings",
    "/topics/wide?field=value&how=contains&text=anna&field=key&how=is&text=none&match=any",
    "/topics/wide/empty?to=latest",
    "/topics/topic-00000/export?format=csv",
    "/deleted-topics",
    "/mirrors",
    "/mirrors?name=999",
    "/group/delete?id=all",
    "/broker/setting?id=1&name=max.connections&value=9999&preview",
    "/access/acl",
    "/access/acl/remove",
    "/access/user",
    "/access/user/delete?user=anna",
    "/access/quota",
    "/schemas",
    "/schema?subject=wide-value",
    "/new-schema?subject=wide-value",
    "/schema/level?level=FULL&preview",
    "/schema/delete?subject=wide-value",
    "/connect",
    "/connect/plugins",
    "/connector?name=archive",
    "/connector/edit?name=archive",
    "/connector/action?name=archive&do=delete",
    "/new-connector?plugin=com.example.FileConnector",
    // It counts the records that the change would delete in every topic.
    "/broker/setting?id=1&name=log.retention.ms&value=9999999999&preview",
];
/// The time within which each page is to be served.
const PAGE_TIME_MAX: Duration = Duration::from_millis(200);
/// The pages that stay open beside the producer.
const OPEN_PAGES: [&str; 5] = ["/topics", "/cluster", "/groups", "/group?id=all", "/topics/wide/history"];
/// How often the producer runs with and without a new console, in turns.
const ROUNDS: usize = 2;

struct Size {
    /// Without the topic `wide`.
    topics: usize,
    /// The duration of a phase with or without open pages. Long enough for all loads of a console.
    phase: Duration,
}

impl Size {
    /// A debug build gets a small cluster, which only shows that the measurement works.
    fn chosen() -> Self {
        if binary().unwrap().parent().is_some_and(|dir| dir.ends_with("debug")) {
            Self { topics: 100, phase: Duration::from_secs(2) }
        } else {
            Self { topics: 10_000, phase: Duration::from_secs(15) }
        }
    }

    fn limit(&self, topics: impl IntoIterator<Item = String>) -> Vec<String> {
        let is_kept = |(index, name): &(usize, String)| *index < self.topics || name == "wide";
        topics.into_iter().enumerate().filter(is_kept).map(|(_, name)| name).collect()
    }
}

/// A process of `klamm console` that has not loaded anything yet.
struct ConsoleProcess {
    browser: Browser,
    process: Child,
}

impl ConsoleProcess {
    async fn start(cluster: &Cluster, worker: SocketAddr) -> Self {
        let mut command = Command::new(binary().unwrap());
        command
            .args(["console", "--listen", "127.0.0.1:0", "--bootstrap-server"])
            .arg(cluster.endpoint(1).to_string())
            .arg(format!("--connect=http://{LOGIN}@{worker}"));
        let mut process = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let line = BufReader::new(process.stdout.take().unwrap()).lines().next_line().await.unwrap().unwrap();
        Self { browser: Browser::at(line.rsplit('/').next().unwrap().parse().unwrap()), process }
    }

    async fn time(&self, path: &str) -> (Duration, Response) {
        let start = Instant::now();
        let page = self.browser.get_once(path).await;
        (start.elapsed(), page)
    }

    /// Its resident memory, the peak of that, and the processor time that it has used.
    fn usage(&self) -> String {
        let read =
            |file| std::fs::read_to_string(format!("/proc/{}/{file}", self.process.id().unwrap())).unwrap();
        let status = read("status");
        let mebibytes = |name| {
            let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap();
            line.split_whitespace().next().unwrap().parse::<u64>().unwrap() / 1024
        };
        // These two fields have the time in user mode and in the kernel, in hundredths of a second.
        let ticks: u64 =
            read("stat").split(' ').skip(13).take(2).map(|ticks| ticks.parse::<u64>().unwrap()).sum();
        let time = Duration::from_millis(10 * ticks);
        format!(
            "{} MiB resident, {} MiB at most, {time:.1?} of a processor",
            mebibytes("VmRSS:"),
            mebibytes("VmHWM:")
        )
    }

    /// The latencies of the producer while [`OPEN_PAGES`] are open.
    async fn beside(&self, producer: &Producer, phase: Duration) -> Vec<Duration> {
        let refresh = async {
            // The script requests a page every second while parts of it are loading.
            let mut ticks = tokio::time::interval(Duration::from_secs(1) / OPEN_PAGES.len() as u32);
            for path in OPEN_PAGES.iter().cycle() {
                ticks.tick().await;
                self.time(path).await;
            }
        };
        tokio::select! {
            times = latencies(producer, phase) => times,
            () = refresh => unreachable!("the pages are refreshed for ever"),
        }
    }

    async fn stop(mut self) {
        self.process.kill().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement: run it with KLAMM_BIN set to a release build, and --nocapture"]
async fn measure_pages_of_a_large_cluster() {
    let size = Size::chosen();
    let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() }
        .with("log.retention.ms", "-1")
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with("super.users", "User:ANONYMOUS")
        .with_registry();
    let cluster = Cluster::start(&spec).await.unwrap();
    let limit = Duration::from_secs(120);
    let options =
        ClientOptions { request_timeout: limit, operation_timeout: limit, ..ClientOptions::default() };
    let admin = Admin::new(klamm_client::Cluster::new(cluster.bootstrap(), options));
    let producer = Producer::new(admin.cluster().clone(), ProducerOptions::default());
    let start = Instant::now();
    fill(&admin, &producer, &size).await;
    println!("{} topics were created in {:.1?}", size.topics + 1, start.elapsed());
    settle(&producer, size.phase / 6).await;
    let worker = Worker::start(None).await.address;

    let mut console = ConsoleProcess::start(&cluster, worker).await;
    let start = Instant::now();
    console.browser.read_token().await;
    let schema = [("subject", "wide-value"), ("kind", "AVRO"), ("schema", "\"int\"")];
    assert_eq!(
        super::forms::Session::open(&console.browser).change("/new-schema", &schema).await.status,
        303
    );
    let failed = measure_pages(&console).await;
    println!("the console after all pages, at {:.0?}: {}", start.elapsed(), console.usage());
    let beside = console.beside(&producer, 2 * size.phase).await;
    println!("the console with five open pages, at {:.0?}: {}", start.elapsed(), console.usage());
    console.stop().await;
    println!("producer beside that console: {}", summary(beside));
    measure_new_consoles(&cluster, worker, &producer, size.phase).await;
    assert!(failed.is_empty(), "these pages have shown an error: {failed:#?}");
}

/// Waits until the node has finished the work that follows the creation of the logs: for three windows in a row, the
/// producer's p99 must stay below five times its median.
async fn settle(producer: &Producer, window: Duration) {
    // The files of the new logs would otherwise be written back during the measurement, and delay the producer's syncs.
    assert!(Command::new("sync").status().await.unwrap().success());
    let (start, mut quiet) = (Instant::now(), 0);
    while quiet < 3 {
        let mut times = latencies(producer, window).await;
        quiet = if percentile(&mut times, 99) < 5 * percentile(&mut times, 50) { quiet + 1 } else { 0 };
        if start.elapsed() > 16 * window {
            println!("the cluster has NOT settled in {:.0?}: {}", start.elapsed(), summary(times));
            return;
        }
    }
    println!("the cluster has settled in {:.0?}", start.elapsed());
}

/// The console is new, so the pages compete with its first round of samples and with their own loads. Returns the
/// pages that have shown an error.
async fn measure_pages(console: &ConsoleProcess) -> Vec<String> {
    println!("| page | first | complete after | median after it | slowest | bytes |");
    println!("|---|---|---|---|---|---|");
    let mut failed = Vec::new();
    let mut slow = Vec::new();
    for path in PAGES.iter().map(|(path, _)| *path).chain(MORE_PAGES) {
        let start = Instant::now();
        let (first, mut page) = console.time(path).await;
        let mut slowest = first;
        while is_loading(&page) {
            assert!(start.elapsed() < Duration::from_secs(180), "{path}: {page:?}");
            sleep(Duration::from_millis(300)).await;
            let time;
            (time, page) = console.time(path).await;
            slowest = slowest.max(time);
        }
        let complete = start.elapsed();
        let mut times = Vec::new();
        // A slow page is repeated less often, so that it does not hold up the measurement.
        while times.len() < 11 && times.iter().sum::<Duration>() < 3 * PAGE_TIME_MAX {
            times.push(console.time(path).await.0);
        }
        slowest = slowest.max(percentile(&mut times, 100));
        let median = percentile(&mut times, 50);
        println!(
            "| `{path}` | {first:.1?} | {complete:.1?} | {median:.1?} | {slowest:.1?} | {} |",
            page.body.len()
        );
        slow.extend((slowest > PAGE_TIME_MAX).then_some(path));
        // A page that is not found, or a change that is refused, has another status below 500.
        failed.extend((page.status >= 500).then(|| format!("{path}: {page:?}")));
        if page.status != 200 {
            println!("| its status is {} |", page.status);
        }
    }
    println!("pages that have once taken more than {PAGE_TIME_MAX:?}: {slow:?}");
    failed
}

/// A new console is the worst case for a producer: it loads everything during the phase.
async fn measure_new_consoles(cluster: &Cluster, worker: SocketAddr, producer: &Producer, phase: Duration) {
    let mut without = Vec::new();
    let mut with = Vec::new();
    for round in 1..=ROUNDS {
        let alone = latencies(producer, phase).await;
        let console = ConsoleProcess::start(cluster, worker).await;
        let beside = console.beside(producer, phase).await;
        console.stop().await;
        println!(
            "round {round}: alone {}; beside a new console {}",
            summary(alone.clone()),
            summary(beside.clone())
        );
        without.extend(alone);
        with.extend(beside);
    }
    println!("producer alone: {}", summary(without));
    println!("producer beside a new console: {}", summary(with));
}

async fn fill(admin: &Admin, producer: &Producer, size: &Size) {
    // Every tenth topic is a mirror.
    let topic = |name: String| NewTopic {
        partitions: Some(partition_count(&name)),
        configs: if name.ends_with('9') { mirrors::settings() } else { Vec::new() },
        name,
        ..NewTopic::default()
    };
    for chunk in size.limit(topics()).into_iter().map(topic).collect::<Vec<_>>().chunks(500) {
        for (_, result) in admin.create_topics(chunk, false).await.unwrap() {
            result.unwrap();
        }
    }
    let mut deliveries = Vec::new();
    for at in partitions("topic-00000").chain(partitions("wide").take(500)) {
        for number in 0..20 {
            deliveries.push(producer.send(&at, record(number)).await.unwrap());
        }
    }
    for delivery in deliveries {
        delivery.wait().await.unwrap();
    }
    for group in groups() {
        for chunk in size.limit(topics_of_group(&group)).chunks(200) {
            let offsets =
                chunk.iter().flat_map(|topic| partitions(topic)).map(|at| (at, Offset(0))).collect();
            for (_, result) in admin.alter_committed_offsets(&group, &offsets).await.unwrap() {
                result.unwrap();
            }
        }
    }
}

fn partitions(topic: &str) -> impl Iterator<Item = TopicPartition> {
    let name = TopicName::new(topic).unwrap();
    (0..partition_count(topic)).map(move |number| TopicPartition::new(name.clone(), PartitionId(number)))
}

fn record(timestamp: i64) -> OwnedRecord {
    OwnedRecord { timestamp: Timestamp(timestamp), key: None, value: Some(value()), headers: Vec::new() }
}

/// Sends 200 records a second with `acks=all`, without waiting for earlier ones. Measures from when each was due.
async fn latencies(producer: &Producer, duration: Duration) -> Vec<Duration> {
    let at = partitions("topic-00001").next().unwrap();
    let (end, mut deliveries) = (Instant::now() + duration, JoinSet::new());
    let mut ticks = tokio::time::interval(Duration::from_millis(5));
    while Instant::now() < end {
        let due = ticks.tick().await;
        let delivery = producer.send(&at, record(0)).await.unwrap();
        deliveries.spawn(async move {
            delivery.wait().await.unwrap();
            due.elapsed()
        });
    }
    deliveries.join_all().await
}

fn percentile(times: &mut [Duration], percent: usize) -> Duration {
    times.sort_unstable();
    times[(times.len() - 1) * percent / 100]
}

fn summary(mut times: Vec<Duration>) -> String {
    let [p50, p99, max] = [50, 99, 100].map(|percent| percentile(&mut times, percent));
    format!("p50 {p50:.1?}, p99 {p99:.1?}, max {max:.1?} of {}", times.len())
}

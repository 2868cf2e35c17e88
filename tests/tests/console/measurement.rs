//! Measures the pages of `klamm console` for a large cluster, and their effect on a producer.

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

use crate::browser::is_loading;

use super::browser::Browser;
use super::scale::{PAGES, groups, partition_count, topics, topics_of_group, value};

/// The pages that stay open beside the producer.
const OPEN_PAGES: [&str; 5] = ["/topics", "/cluster", "/groups", "/group?id=all", "/topics/wide/partitions"];
/// How often the producer runs with and without open pages, in turns.
const ROUNDS: usize = 4;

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
            Self { topics: 10_000, phase: Duration::from_secs(30) }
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
    async fn start(cluster: &Cluster) -> Self {
        let mut command = Command::new(binary().unwrap());
        command
            .args(["console", "--listen", "127.0.0.1:0", "--bootstrap-server"])
            .arg(cluster.endpoint(1).to_string());
        let mut process = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let line = BufReader::new(process.stdout.take().unwrap()).lines().next_line().await.unwrap().unwrap();
        Self { browser: Browser::at(line.rsplit('/').next().unwrap().parse().unwrap()), process }
    }

    async fn time(&self, path: &str) -> (Duration, Response) {
        let start = Instant::now();
        let page = self.browser.get_once(path).await;
        assert!(page.status < 400 || path == "/topics/missing", "{path}: {page:?}");
        (start.elapsed(), page)
    }

    async fn stop(mut self) {
        self.process.kill().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement: run it with KLAMM_BIN set to a release build, and --nocapture"]
async fn measure_pages_of_a_large_cluster() {
    let size = Size::chosen();
    let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() }.with("log.retention.ms", "-1");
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
    measure_pages(&cluster).await;
    measure_producer(&cluster, &producer, size.phase).await;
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
        if start.elapsed() > 24 * window {
            println!("the cluster has NOT settled in {:.0?}: {}", start.elapsed(), summary(times));
            return;
        }
    }
    println!("the cluster has settled in {:.0?}", start.elapsed());
}

/// Each page gets a new console, so that its first request finds nothing cached and no connection open.
async fn measure_pages(cluster: &Cluster) {
    println!("| page | first | complete after | slowest until then | median of 21 after it | bytes |");
    println!("|---|---|---|---|---|---|");
    for (path, _) in PAGES {
        let (console, mut times) = (ConsoleProcess::start(cluster).await, Vec::new());
        let start = Instant::now();
        let (first, mut page) = console.time(path).await;
        let (mut slowest, mut bytes) = (first, page.body.len());
        while is_loading(&page) {
            assert!(start.elapsed() < Duration::from_secs(180), "{path}: {page:?}");
            sleep(Duration::from_millis(300)).await;
            let time;
            (time, page) = console.time(path).await;
            (slowest, bytes) = (slowest.max(time), bytes.max(page.body.len()));
        }
        let complete = start.elapsed();
        for _ in 0..21 {
            times.push(console.time(path).await.0);
        }
        let median = percentile(&mut times, 50);
        println!("| `{path}` | {first:.1?} | {complete:.1?} | {slowest:.1?} | {median:.1?} | {bytes} |");
        console.stop().await;
    }
}

/// Each phase with open pages has a new console, which is the worst case: it loads everything during the phase.
async fn measure_producer(cluster: &Cluster, producer: &Producer, phase: Duration) {
    let (mut without, mut with, mut pages) = (Vec::new(), Vec::new(), Vec::new());
    for round in 1..=ROUNDS {
        let alone = latencies(producer, phase).await;
        let console = ConsoleProcess::start(cluster).await;
        let mut beside = Vec::new();
        let refresh = async {
            // The script requests a page every second while parts of it are loading.
            let mut ticks = tokio::time::interval(Duration::from_secs(1) / OPEN_PAGES.len() as u32);
            for path in OPEN_PAGES.iter().cycle() {
                ticks.tick().await;
                pages.push(console.time(path).await.0);
            }
        };
        tokio::select! {
            times = latencies(producer, phase) => beside.extend(times),
            () = refresh => {}
        }
        console.stop().await;
        println!(
            "round {round}: alone {}; with open pages {}",
            summary(alone.clone()),
            summary(beside.clone())
        );
        without.extend(alone);
        with.extend(beside);
    }
    println!("producer alone: {}", summary(without));
    println!("producer with five open pages: {}", summary(with));
    println!("the open pages meanwhile: {}", summary(pages));
}

async fn fill(admin: &Admin, producer: &Producer, size: &Size) {
    let topic =
        |name: String| NewTopic { partitions: Some(partition_count(&name)), name, ..NewTopic::default() };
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

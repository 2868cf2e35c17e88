//! Measures the pages of `klamm console` for a large cluster, and their effect on a producer.

use std::process::Stdio;
use std::time::Duration;

use klamm_client::{Admin, ClientOptions, NewTopic, OwnedRecord, Producer, ProducerOptions};
use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::node_process::binary;
use klamm_types::{Offset, PartitionId, Timestamp, TopicName, TopicPartition};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use super::browser::Browser;
use super::scale::{PAGES, groups, partition_count, topics, topics_of_group, value};

/// The pages that stay open beside the producer.
const OPEN_PAGES: [&str; 5] = ["/topics", "/cluster", "/groups", "/group?id=all", "/topics/wide/partitions"];
/// Long enough for every cached value to be loaded again.
const OPEN_TIME: Duration = Duration::from_secs(38);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement: run it with KLAMM_BIN set to a release build, and --nocapture"]
async fn measure_pages_of_a_large_cluster() {
    let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() }.with("log.retention.ms", "-1");
    let cluster = Cluster::start(&spec).await.unwrap();
    let limit = Duration::from_secs(120);
    let options =
        ClientOptions { request_timeout: limit, operation_timeout: limit, ..ClientOptions::default() };
    let admin = Admin::new(klamm_client::Cluster::new(cluster.bootstrap(), options));
    let producer = Producer::new(admin.cluster().clone(), ProducerOptions::default());
    let start = Instant::now();
    fill(&admin, &producer).await;
    println!("the cluster was filled in {:.1?}", start.elapsed());
    println!("producer alone: {}", latencies(&producer, Duration::from_secs(12)).await);

    let mut command = Command::new(binary().unwrap());
    command.args([
        "console",
        "--listen",
        "127.0.0.1:0",
        "--bootstrap-server",
        &cluster.endpoint(1).to_string(),
    ]);
    let mut console = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let line = BufReader::new(console.stdout.take().unwrap()).lines().next_line().await.unwrap().unwrap();
    let browser = Browser::at(line.rsplit('/').next().unwrap().parse().unwrap());
    measure_pages(&browser).await;

    let mut pages = Vec::new();
    let refresh = async {
        for path in OPEN_PAGES.iter().cycle() {
            let start = Instant::now();
            assert_eq!(browser.get(path).await.status, 200, "{path}");
            pages.push(start.elapsed());
            sleep(Duration::from_secs(3) / OPEN_PAGES.len() as u32).await;
        }
    };
    tokio::select! {
        text = latencies(&producer, OPEN_TIME) => println!("producer with five open pages: {text}"),
        () = refresh => {}
    }
    println!("the open pages meanwhile: {}", summary(pages));
}

async fn measure_pages(browser: &Browser) {
    println!("| page | first | median of the next 9 | slowest of them | bytes |\n|---|---|---|---|---|");
    for (path, text) in PAGES {
        let (mut times, mut bytes) = (Vec::new(), 0);
        for _ in 0..10 {
            let start = Instant::now();
            bytes = browser.see(path, text).await.len().max(bytes);
            times.push(start.elapsed());
        }
        times[1..].sort_unstable();
        println!("| `{path}` | {:.1?} | {:.1?} | {:.1?} | {bytes} |", times[0], times[5], times[9]);
    }
}

async fn fill(admin: &Admin, producer: &Producer) {
    let topic =
        |name: String| NewTopic { partitions: Some(partition_count(&name)), name, ..NewTopic::default() };
    for chunk in topics().map(topic).collect::<Vec<_>>().chunks(500) {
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
        for chunk in topics_of_group(&group).chunks(200) {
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

/// Sends 200 records a second with `acks=all`. A record that waits for the one before it counts that time too.
async fn latencies(producer: &Producer, duration: Duration) -> String {
    let at = partitions("topic-00001").next().unwrap();
    let (end, mut times) = (Instant::now() + duration, Vec::new());
    let mut ticks = tokio::time::interval(Duration::from_millis(5));
    while Instant::now() < end {
        let due = ticks.tick().await;
        producer.send(&at, record(0)).await.unwrap().wait().await.unwrap();
        times.push(due.elapsed());
    }
    summary(times)
}

fn summary(mut times: Vec<Duration>) -> String {
    times.sort_unstable();
    let [p50, p99, max] = [50, 99, 100].map(|percent| times[(times.len() - 1) * percent / 100]);
    format!("p50 {p50:.1?}, p99 {p99:.1?}, max {max:.1?} of {}", times.len())
}

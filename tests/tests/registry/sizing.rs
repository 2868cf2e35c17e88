//! What a registry with 100,000 schemas needs: time to start, memory, and time for a look-up. For an optimised build,
//! named by `KLAMM_BIN`, on an idle machine.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use klamm_tests::cluster::Cluster;
use serde_json::json;
use tokio::time::Instant;

use crate::registry::harness::{Api, Standalone, create_topic, metric, one_node, produce};

const SCHEMAS: usize = 100_000;
const VERSIONS_PER_SUBJECT: usize = 10;
const LOOK_UPS: usize = 100_000;
const CONNECTIONS: usize = 50;
/// The unit of the times in `/proc/PID/stat`.
const TICK: Duration = Duration::from_millis(10);

/// The record of a schema with a dozen fields, which has about 900 bytes.
fn record(index: usize) -> (String, Option<String>) {
    let subject = format!("topic-{}-value", index / VERSIONS_PER_SUBJECT);
    let version = index % VERSIONS_PER_SUBJECT + 1;
    let field =
        |number| format!(r#"{{"name":"field_{index}_{number}","type":["null","string"],"default":null}}"#);
    let fields = (0..12).map(field).collect::<Vec<_>>().join(",");
    let schema =
        format!(r#"{{"type":"record","name":"Event","namespace":"com.example.shop","fields":[{fields}]}}"#);
    let key = format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":{version},"magic":1}}"#);
    let value =
        json!({"subject": subject, "version": version, "id": index + 1, "schema": schema, "deleted": false});
    (key, Some(value.to_string()))
}

/// Without the pages of the program's file.
fn resident_bytes(registry: &Standalone) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", registry.process.id())).unwrap();
    let kib = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    kib.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10
}

/// User and system time of all threads.
fn processor_time(registry: &Standalone) -> Duration {
    let stat = fs::read_to_string(format!("/proc/{}/stat", registry.process.id())).unwrap();
    let times = stat.rsplit_once(") ").unwrap().1.split(' ').skip(11).take(2);
    TICK * times.map(|ticks| ticks.parse::<u32>().unwrap()).sum::<u32>()
}

/// Successive indexes lead to ids from all over the registry.
fn path(index: usize) -> String {
    format!("/schemas/ids/{}", index * 7_919 % SCHEMAS + 1)
}

/// Looks up ids one after the other. Returns the time of each.
fn look_up(api: &Api, count: usize) -> Vec<Duration> {
    let connection = api.connect();
    let mut times = Vec::with_capacity(count);
    for path in (0..count).map(path) {
        let sent = Instant::now();
        assert_eq!(connection.0.send_blocking("GET", &path, "").unwrap().status, 200);
        times.push(sent.elapsed());
    }
    times
}

/// Keeps the registry busy, with one request at a time on each connection. It does not parse the bodies: a registry
/// that waits for a slower client spends its time on falling asleep.
fn saturate(api: &Api) {
    let connect = |_| BufReader::new(TcpStream::connect(api.address.to_string()).unwrap());
    let mut connections: Vec<_> = (0..CONNECTIONS).map(connect).collect();
    for first in (0..LOOK_UPS).step_by(CONNECTIONS) {
        for (index, connection) in (first..).zip(&mut connections) {
            let request = format!("GET {} HTTP/1.1\r\nHost: localhost\r\n\r\n", path(index));
            connection.get_mut().write_all(request.as_bytes()).unwrap();
        }
        for connection in &mut connections {
            let mut head = connection.lines().map(Result::unwrap).take_while(|line| !line.is_empty());
            assert_eq!(head.next().unwrap(), "HTTP/1.1 200 OK");
            let length = head.filter_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).last();
            connection.read_exact(&mut vec![0; length.unwrap()]).unwrap();
        }
    }
}

#[tokio::test]
#[ignore = "a measurement, for an optimised build on an idle machine"]
async fn a_hundred_thousand_schemas_start_quickly_and_are_looked_up_fast() {
    let cluster = Cluster::start(&one_node()).await.unwrap();
    create_topic(&cluster.admin(), &[("cleanup.policy", "compact")]).await;
    produce(&cluster.client(), (0..SCHEMAS).map(record)).await;

    let spawned = Instant::now();
    let registry = Standalone::start(&cluster.bootstrap(), &[]);
    registry.api.wait_ready().await;
    registry.api.get(&format!("/schemas/ids/{SCHEMAS}")).await.ok();
    let start = spawned.elapsed();
    println!("start: {start:.2?}, with {:.2?} of processor time", processor_time(&registry));

    let mut times = look_up(&registry.api, LOOK_UPS / 5);
    times.sort_unstable();
    let p99 = times[times.len() * 99 / 100];
    println!("a look-up by id: median {:.0?}, p99 {p99:.0?}", times[times.len() / 2]);

    // The client shares the machine, so the registry's processor time says what one core can do.
    let before = processor_time(&registry);
    let began = Instant::now();
    saturate(&registry.api);
    let rate = LOOK_UPS as f64 / (processor_time(&registry) - before).as_secs_f64();
    println!("{rate:.0} look-ups in a second of one core; {LOOK_UPS} took {:.2?}", began.elapsed());

    // The first registration compares the schema with those that are stored.
    let began = Instant::now();
    let known: serde_json::Value = serde_json::from_str(&record(0).1.unwrap()).unwrap();
    assert_eq!(registry.api.register("again", &json!({"schema": known["schema"]})).await.ok()["id"], 1);
    println!("the first registration: {:.0?}", began.elapsed());

    assert_eq!(metric(&registry.admin, "schemas").await, SCHEMAS as u64);
    let text = metric(&registry.admin, "schema_bytes").await;
    let memory = resident_bytes(&registry);
    println!("memory: {} MB for {} MB of text", memory / 1_000_000, text / 1_000_000);
    assert!(start < Duration::from_secs(2) && memory <= 3 * text);
    assert!(p99 < Duration::from_millis(1) && rate >= 20_000.0);
}

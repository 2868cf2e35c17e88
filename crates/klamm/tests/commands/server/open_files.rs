//! A node whose file descriptors are used up by idle connections.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::process::Stdio;

use klamm_tests::process::Process;
use klamm_tests::single_node::{SingleNode, get};

use crate::fixture::{klamm, klamm_after, topic, wait_for};

/// More partitions than the node can keep files open for.
const PARTITIONS: usize = 100;

/// Deletes the topic `other` with version 1 of `DeleteTopics`, on a connection that is already open.
fn delete_other(connection: &mut TcpStream) {
    let header = [0, 20, 0, 1, 0, 0, 0, 7, 0, 0];
    let topics = [&[0, 0, 0, 1, 0, 5][..], b"other"].concat();
    let request = [&header[..], &topics, &60_000_i32.to_be_bytes()].concat();
    connection.write_all(&u32::try_from(request.len()).unwrap().to_be_bytes()).unwrap();
    connection.write_all(&request).unwrap();
    // The length, the correlation id, the throttle time, the topics and an error code.
    let mut response = vec![0; 12 + topics.len() + 2];
    connection.read_exact(&mut response).unwrap();
    assert_eq!(response[12..], [&topics[..], &[0, 0]].concat());
}

#[test]
fn idle_connections_leave_descriptors_for_the_logs() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let limited = klamm_after("ulimit -n 256");
    let node = SingleNode::start(limited, &data, &[]).unwrap();
    assert!(topic(&node.bootstrap(), &["create", "t", "-p", &PARTITIONS.to_string()]).status.success());
    assert!(topic(&node.bootstrap(), &["create", "other", "-p", "1"]).status.success());
    assert!(topic(&node.bootstrap(), &["produce", "other", "--value", "record"]).status.success());
    let mut admin = TcpStream::connect((Ipv4Addr::LOCALHOST, node.client_port)).unwrap();
    let mut producer = klamm();
    producer.args(["topic", "produce", "t", "--fields", "key,value", "--separator", ":"]);
    producer.args(["--bootstrap-server", &node.bootstrap()]);
    let mut producer = Process::spawn(producer.stdin(Stdio::piped())).unwrap();
    let mut input = producer.stdin.take().unwrap();
    let metric = |name: &str| {
        let metrics = get(node.admin_port, "/metrics");
        metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<usize>().ok()).unwrap()
    };
    writeln!(input, "first:record").unwrap();
    wait_for("the first record", || metric("klamm_broker_records_in_total") == 2);

    let flood = |port| (0..300).map(move |_| TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap());
    let idle: Vec<_> = flood(node.client_port).chain(flood(node.controller_port)).collect();
    wait_for("a refusal", || node.logged().contains("too few file descriptors are left"));
    delete_other(&mut admin);
    wait_for("the removal of the log", || !data.join("other-0").exists());
    // The first flush of a partition creates files and syncs directories.
    (0..10 * PARTITIONS).for_each(|key| writeln!(input, "{key}:record").unwrap());
    drop(input);
    assert!(producer.wait().unwrap().success(), "{}", node.logged());
    assert_eq!(metric("klamm_broker_offline_log_dirs"), 0);

    drop(idle);
    wait_for("a new connection", || topic(&node.bootstrap(), &["delete", "t", "--yes"]).status.success());
    assert!(!node.logged().contains("ERROR"), "{}", node.logged());
    assert_eq!(node.stop(), Some(0));
}

//! What happens to clients that have to wait for others.

use std::time::Duration;

use klamm_kafka_api::SocketServerConfig;
use klamm_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use klamm_protocol::messages::{MetadataRequest, MetadataResponse, ProduceRequest, ProduceResponse};

use crate::harness::{Client, TestServer, config, eventually, produce, request, script};

/// A server whose memory is held by two large requests, until the gate `hold` opens.
fn full_server() -> (TestServer, [Client; 2]) {
    let test = TestServer::start(config());
    let holders = [1, 2].map(|count| {
        let mut holder = test.connect();
        holder.send(&produce(1, Some("hold"), 950 << 10));
        eventually("the request is held", || test.stage.entered().len() == count);
        holder
    });
    (test, holders)
}

fn until_waited(test: &TestServer, time: Duration) {
    eventually("the client has waited", || test.server.wait_times().memory > time);
}

#[test]
fn a_small_request_passes_and_a_client_that_has_waited_is_throttled() {
    let (test, _holders) = full_server();
    let mut waiting = test.connect();
    waiting.send(&produce(1, None, 80 << 10));
    until_waited(&test, Duration::from_secs(2));
    let mut quiet = test.connect();
    quiet.send(&produce(1, None, 20 << 10));
    assert_eq!(quiet.answer::<ProduceResponse>(9, 5).throttle_time_ms, 0);
    test.stage.open("hold");
    assert!(waiting.answer::<ProduceResponse>(9, 5).throttle_time_ms > 0);
    waiting.send(&produce(1, None, 80 << 10));
    assert_eq!(waiting.answer::<ProduceResponse>(9, 5).throttle_time_ms, 0);
    let named = test.server.take_usage().into_iter().find(|(name, _)| &*name.client_id == "tests").unwrap();
    assert_eq!(named.0.user.as_deref(), Some("ANONYMOUS"));
    assert!(named.1.bytes_in > 80 << 10, "{named:?}");
}

#[test]
fn the_write_of_a_client_that_has_given_up_is_dropped_unless_it_expects_no_response() {
    for (acks, handled, abandoned) in [(-1, 2, 1), (0, 3, 0)] {
        let (test, holders) = full_server();
        test.connect().send(&produce(acks, None, 80 << 10));
        until_waited(&test, Duration::from_secs(1));
        test.stage.open("hold");
        drop(holders);
        test.assert_nothing_left();
        assert_eq!((test.stage.entered().len(), test.counts().closed_abandoned), (handled, abandoned));
    }
}

#[test]
fn large_requests_are_admitted_whole_and_hold_up_no_ordinary_one() {
    let config =
        SocketServerConfig { request_bytes_max: 4 << 20, request_read_timeout_ms: 3_600_000, ..config() };
    let test = TestServer::start(SocketServerConfig {
        queued_request_bytes_max: config.queued_request_bytes_min(),
        ..config
    });
    let request = produce(1, None, 3 << 20);
    let [mut first, mut second, mut ordinary] = [(); 3].map(|()| test.connect());
    first.send(&request[..10_000]);
    eventually("the first is admitted", || test.server.memory().used == request.len() as u64);
    second.send(&request[..10_000]);
    until_waited(&test, Duration::ZERO);
    assert_eq!(test.server.memory().used, request.len() as u64);
    ordinary.send(&produce(1, None, 1 << 20));
    assert!(ordinary.frame().is_some());
    for client in [&mut first, &mut second] {
        client.send(&request[10_000..]);
        assert!(client.frame().is_some());
    }
}

#[test]
fn a_request_borrows_from_the_other_pool_while_slow_senders_fill_its_own() {
    let config =
        SocketServerConfig { request_bytes_max: 8 << 20, request_read_timeout_ms: 3_600_000, ..config() };
    let config = SocketServerConfig { queued_request_bytes_max: config.queued_request_bytes_min(), ..config };
    for (senders, len, next_len) in [(1, 7 << 20, 3 << 20), (7, 1_000 << 10, 1_000 << 10)] {
        let test = TestServer::start(config.clone());
        let request = produce(1, None, len);
        let mut slow: Vec<_> = (0..senders).map(|_| test.connect()).collect();
        slow.iter_mut().for_each(|client| client.send(&request[..10_000]));
        eventually("all are admitted", || test.server.memory().used == senders * request.len() as u64);
        let mut next = test.connect();
        next.send(&produce(1, Some("hold"), next_len));
        eventually("it has borrowed", || test.stage.entered().len() == 1);
        // A second large request can borrow only after the first.
        let mut last = test.connect();
        let request = produce(1, None, next_len);
        last.send(&request[..10_000]);
        if senders == 1 {
            until_waited(&test, Duration::ZERO);
        }
        test.stage.open("hold");
        last.send(&request[10_000..]);
        assert!(next.frame().is_some() && last.frame().is_some());
    }
}

#[test]
fn an_oversized_produce_request_is_answered_without_being_held() {
    for (request_bytes_max, len) in [(1 << 20, 5 << 20), (4_096, 4_100)] {
        let test = TestServer::start(SocketServerConfig { request_bytes_max, ..config() });
        let mut client = test.connect();
        client.send(
            &[produce(1, None, 3_000), produce(1, None, 3_000), produce(1, None, len), script("now", 6)]
                .concat(),
        );
        for _ in 0..3 {
            client.answer::<ProduceResponse>(9, 5);
        }
        client.scripted_answer(6);
        assert!(test.server.memory().used_peak < request_bytes_max as u64 + (256 << 10));
    }
}

#[test]
fn all_batches_of_an_oversized_produce_request_are_handled_and_get_one_response() {
    let test = TestServer::start(config());
    let sizes = [900_000, 10, 1_000_000, 700_000];
    let batch = |(index, size): (i32, usize)| PartitionProduceData {
        index,
        records: Some(bytes::Bytes::from(vec![7; size]).into()),
    };
    let topic = |name: &str| TopicProduceData {
        name: name.to_owned(),
        partition_data: (0..).zip(sizes).map(batch).collect(),
        ..TopicProduceData::default()
    };
    let mut client = test.connect();
    for (version, acks) in [(9, 0), (3, 1), (12, -1)] {
        let body = ProduceRequest { acks, topic_data: vec![topic("a"), topic("b")], ..Default::default() };
        client.send(&[request(version, 5, &body), script("now", 6)].concat());
        if acks != 0 {
            let topics = client.answer::<ProduceResponse>(version, 5).responses;
            assert_eq!(Vec::from_iter(topics.iter().map(|topic| topic.name.as_str())), ["a", "b"]);
            for topic in topics {
                let lengths =
                    topic.partition_responses.iter().map(|one| (one.index, one.base_offset as usize));
                assert!(lengths.eq((0..).zip(sizes)));
            }
        }
        client.scripted_answer(6);
    }
    // Each request also has a last piece, without a batch.
    let handled = test.stage.entered().iter().filter(|name| *name == "produce").count();
    assert_eq!(handled, 3 * (2 * sizes.len() + 1));
    assert!(test.server.memory().used_peak < 3 << 20);
    drop(client);
    test.assert_nothing_left();
}

#[test]
fn large_responses_are_made_only_as_fast_as_clients_read_them() {
    let config = SocketServerConfig { response_memory_bytes: 256 << 10, socket_memory_bytes: 0, ..config() };
    let test = TestServer::start(config);
    let [mut first, mut second] = [test.connect(), test.connect()];
    first.send(&[script("large:3000000", 1), script("next", 4)].concat());
    eventually("the first response is made", || test.counts().responses_sent == 1);
    second.send(&request(12, 2, &MetadataRequest { topics: None, ..MetadataRequest::default() }));
    until_waited(&test, Duration::ZERO);
    let mut named = test.connect();
    named.send(&script("now", 3));
    named.scripted_answer(3);
    assert_eq!(test.stage.entered(), ["large:3000000", "now"]);
    assert_eq!(first.answer::<MetadataResponse>(12, 1).brokers.len(), 100);
    assert_eq!([second.scripted_answer(2), first.scripted_answer(4)], ["", "next"]);
}

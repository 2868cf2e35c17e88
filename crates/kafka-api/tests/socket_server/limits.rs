//! The limits for clients: memory, connections and time.

use std::thread;
use std::time::Duration;

use klamm_kafka_api::SocketServerConfig;
use klamm_protocol::messages::MetadataResponse;

use crate::harness::{Client, TestServer, api_versions, config, eventually, produce, script};

#[test]
fn many_large_requests_share_the_memory_and_all_get_through() {
    let test = TestServer::start(config());
    let request = produce(1, None, 900 << 10);
    let (head, tail) = request.split_at(request.len() / 2);
    let mut clients: Vec<_> = (0..40).map(|_| test.connect()).collect();
    // The first halves take 18 MiB, and the budget is 12 MiB.
    thread::scope(|scope| {
        for client in &mut clients {
            scope.spawn(|| {
                client.send(head);
                eventually("the budget is spent", || test.counts().memory_waits > 0);
                client.send(tail);
                assert!(client.frame().is_some());
            });
        }
    });
    let memory = test.server.memory();
    assert!(memory.used_peak <= memory.limit, "{memory:?}");
    drop(clients);
    test.assert_serves();
    test.assert_nothing_left();
}

#[test]
fn halves_of_requests_spend_the_memory_and_are_finished_one_by_one() {
    let test = TestServer::start(config());
    let request = produce(1, None, 900 << 10);
    let half = request.len() / 2;
    let mut clients: Vec<_> = (0..30).map(|_| test.connect()).collect();
    for client in &mut clients {
        client.stream.set_nonblocking(true).unwrap();
    }
    // Each client sends its first half, as far as the server accepts it, before any client sends its second half.
    let mut sent = vec![0; clients.len()];
    push_until(&mut clients, &request, &mut sent, half);
    push_until(&mut clients, &request, &mut sent, request.len());
    for client in &mut clients {
        client.stream.set_nonblocking(false).unwrap();
        assert!(client.frame().is_some());
    }
    let memory = test.server.memory();
    assert!(memory.used_peak <= memory.limit, "{memory:?}");
    drop(clients);
    test.assert_nothing_left();
}

#[test]
fn a_request_that_trickles_in_loses_its_memory_to_a_waiting_one() {
    let config =
        SocketServerConfig { request_bytes_max: 32 << 20, request_read_timeout_ms: 6_000, ..config() };
    let test = TestServer::start(SocketServerConfig {
        queued_request_bytes_max: config.queued_request_bytes_min(),
        ..config
    });
    let request = produce(1, None, 30 << 20);
    let [mut slow, mut next] = [test.connect(), test.connect()];
    let mut pieces = request.chunks(2 << 10).take(1_000);
    pieces.by_ref().take(6).for_each(|piece| slow.send(piece));
    eventually("it is admitted", || test.server.memory().used_peak >= 30 << 20);
    let waiting = produce(1, None, 5 << 20);
    let sender = thread::spawn(move || {
        next.send(&waiting);
        next.frame()
    });
    // 40 KiB a second is enough for the read timeout, but not for a sixth of it.
    let is_cut_off = pieces.any(|piece| {
        thread::sleep(Duration::from_millis(50));
        !slow.try_send(piece)
    });
    assert!(is_cut_off && sender.join().unwrap().is_some());
    test.assert_nothing_left();
}

/// Sends to all clients in turn until each has sent `end` bytes of the request. Before the last part, it also stops
/// when no socket accepts more.
fn push_until(clients: &mut [Client], request: &[u8], sent: &mut [usize], end: usize) {
    use std::io::Write;
    let is_last = end == request.len();
    let mut idle_rounds = 0;
    while sent.iter().any(|sent| *sent < end) && (is_last || idle_rounds < 200) {
        let mut moved = false;
        for (client, sent) in clients.iter_mut().zip(sent.iter_mut()) {
            if let Ok(count) = client.stream.write(&request[*sent..end.max(*sent)]) {
                *sent += count;
                moved |= count > 0;
            }
        }
        idle_rounds = if moved { 0 } else { idle_rounds + 1 };
        thread::yield_now();
    }
}

#[test]
fn a_connection_has_so_many_requests_in_flight_and_no_more() {
    let test = TestServer::start(SocketServerConfig { requests_in_flight_max: 3, ..config() });
    let mut client = test.connect();
    let requests: Vec<_> = (0..8).map(|id| script("wait:a", id)).collect();
    client.send(&requests.concat());
    eventually("three are in flight", || test.stage.entered().len() == 3);
    test.assert_serves();
    assert_eq!(test.stage.entered().len(), 3);
    test.stage.open("a");
    for id in 0..8 {
        client.scripted_answer(id);
    }
}

#[test]
fn pending_requests_that_release_their_buffers_use_no_memory() {
    let test = TestServer::start(config());
    let mut clients: Vec<_> = (0..100).map(|_| test.connect()).collect();
    for client in &mut clients {
        client.send(&script("wait:a", 1));
    }
    eventually("all are pending", || test.stage.entered().len() == 100);
    eventually("their buffers are given back", || test.server.memory().used == 0);
    test.stage.open("a");
    for client in &mut clients {
        client.scripted_answer(1);
    }
}

#[test]
fn idle_connections_are_closed_unless_they_have_a_pending_request() {
    let test = TestServer::start(SocketServerConfig { connections_idle_max_ms: 150, ..config() });
    let (mut pending, mut idle, mut used) = (test.connect(), test.connect(), test.connect());
    pending.send(&script("wait:a", 1));
    eventually("one is pending", || test.stage.entered().len() == 1);
    used.send(&script("now", 1));
    used.scripted_answer(1);
    idle.assert_closed();
    used.assert_closed();
    // Several idle times pass for the connection with a pending request, since each of these connections lasts for one.
    for _ in 0..3 {
        test.connect().assert_closed();
    }
    eventually("five were closed", || test.counts().closed_idle == 5);
    test.stage.open("a");
    assert_eq!(pending.scripted_answer(1), "wait:a");
    pending.assert_closed();
    test.assert_serves();
    test.assert_nothing_left();
}

#[test]
fn an_unlimited_idle_time_closes_no_connection() {
    let never = i64::MAX.unsigned_abs();
    let test = TestServer::start(SocketServerConfig { connections_idle_max_ms: never, ..config() });
    let mut client = test.connect();
    for id in 0..3 {
        client.send(&script("now", id));
        client.scripted_answer(id);
    }
    test.assert_serves();
}

#[test]
fn slow_readers_are_cut_off_and_what_waits_for_them_is_bounded() {
    let test = TestServer::start(SocketServerConfig {
        response_write_timeout_ms: 300,
        responses_queued_bytes_max: 1 << 20,
        ..config()
    });
    let mut clients: Vec<_> = (0..10).map(|_| test.connect()).collect();
    let requests: Vec<_> = (0..60).map(|id| script("large:3000000", id)).collect();
    for client in &mut clients {
        client.send(&requests.concat());
    }
    eventually("all are cut off", || test.counts().closed_slow_reader == 10);
    // The kernel buffers some megabytes. The handlers must not produce much more than that.
    let entered = test.stage.entered().len();
    assert!(entered < 10 * 12, "{entered} responses of 3 MB were encoded for clients that do not read");
    test.assert_serves();
    test.assert_nothing_left();
}

#[test]
fn a_reader_that_goes_on_reading_gets_answers_of_any_size() {
    let test = TestServer::start(SocketServerConfig { responses_queued_bytes_max: 1 << 20, ..config() });
    let mut client = test.connect();
    let requests: Vec<_> = (0..20).map(|id| script("large:6000000", id)).collect();
    client.send(&requests.concat());
    for id in 0..20 {
        assert_eq!(client.answer::<MetadataResponse>(12, id).brokers.len(), 200);
    }
}

#[test]
fn a_connection_beyond_the_limit_waits_for_another_to_close() {
    let test = TestServer::start(SocketServerConfig { connections_max: 5, ..config() });
    // An idle listener takes no slot.
    let other = test.add_listener();
    let mut clients: Vec<_> = (0..5).map(|_| test.connect()).collect();
    for client in &mut clients {
        client.send(&script("now", 1));
        client.scripted_answer(1);
    }
    // The kernel completes this connection, but the server does not accept it yet.
    let mut waiting = Client::connect(other.address());
    waiting.send(&script("now", 9));
    clients[0].send(&script("now", 2));
    clients[0].scripted_answer(2);
    assert_eq!(test.counts().connections_opened, 5);
    drop(clients.pop());
    assert_eq!(waiting.scripted_answer(9), "now");
    drop((clients, waiting));
    test.assert_serves();
    test.assert_nothing_left();
}

#[test]
fn connections_of_one_address_are_limited() {
    let test = TestServer::start(SocketServerConfig { connections_per_ip_max: 2, ..config() });
    let mut clients = [test.connect(), test.connect()];
    for client in &mut clients {
        client.send(&script("now", 1));
        client.scripted_answer(1);
    }
    for _ in 0..10 {
        test.connect().assert_closed();
    }
    assert_eq!(test.counts().connections_refused_per_ip, 10);
    let [first, _second] = clients;
    drop(first);
    eventually("a place is free again", || test.counts().connections_closed == 1);
    test.assert_serves();
}

#[test]
fn a_thousand_idle_and_a_thousand_short_connections_are_accepted() {
    // With a short backlog, the kernel makes clients wait for seconds, which is not tested here.
    let test = TestServer::start(SocketServerConfig { listen_backlog: 4_096, ..config() });
    test.assert_serves();
    let mut idle: Vec<_> = (0..1_000).map(|_| test.connect()).collect();
    eventually("all are open", || test.counts().connections_opened == 1_001);
    for _ in 0..1_000 {
        drop(test.connect());
    }
    test.assert_serves();
    let last = idle.last_mut().unwrap();
    last.send(&api_versions(0, 1));
    assert!(last.frame().is_some());
    eventually("idle connections hold no memory", || test.server.memory().used == 0);
    drop(idle);
    test.assert_nothing_left();
}

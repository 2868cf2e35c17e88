//! Malformed and unsupported requests.

use std::time::Duration;

use klamm_kafka_api::SocketServerConfig;
use klamm_protocol::messages::{ApiVersionsResponse, MetadataResponse};
use klamm_protocol::{ApiKey, ErrorCode};

use crate::harness::{
    Client, TestServer, api_versions, code, config, eventually, framed, header, produce, request, script,
};

/// Sends each input on a new connection, which must be closed without a response and without a call to a handler.
/// Valid requests on other connections must succeed before and after.
#[track_caller]
fn assert_all_refused(inputs: &[Vec<u8>]) {
    let test = TestServer::start(config());
    test.assert_serves();
    for (index, input) in inputs.iter().enumerate() {
        let before = test.counts();
        let mut client = test.connect();
        // The server may close the connection before a long input is sent completely.
        client.try_send(input);
        client.assert_closed();
        eventually("the refusal is counted", || test.counts().closed_refused == before.closed_refused + 1);
        assert_eq!(test.counts().requests_received, before.requests_received, "input {index}");
        test.assert_serves();
    }
    test.assert_nothing_left();
}

#[test]
fn sizes_too_small_for_a_header_close_the_connection() {
    let sizes = 0..8_u8;
    assert_all_refused(&sizes.map(|len| framed(&vec![0; usize::from(len)])).collect::<Vec<_>>());
}

#[test]
fn negative_sizes_close_the_connection() {
    let sizes = [-1, i32::MIN, -2];
    assert_all_refused(&sizes.map(|len: i32| [len.to_be_bytes(), [0; 4]].concat()));
}

#[test]
fn sizes_beyond_the_limit_close_the_connection() {
    let limit = i32::try_from(config().request_bytes_max).unwrap();
    assert_all_refused(&[limit + 1, i32::MAX].map(|len: i32| [len.to_be_bytes(), [0; 4]].concat()));
}

#[test]
fn a_declared_size_reserves_no_memory_and_an_unfinished_request_times_out() {
    let test = TestServer::start(SocketServerConfig { request_read_timeout_ms: 300, ..config() });
    test.assert_serves();
    let before = test.server.memory().used_peak;
    let declared = i32::try_from(config().request_bytes_max).unwrap().to_be_bytes();
    let mut clients: Vec<_> = (0..20).map(|_| test.connect()).collect();
    for client in &mut clients {
        client.send(&[declared, [0, 18, 0, 0]].concat());
    }
    for client in &mut clients {
        client.assert_closed();
    }
    eventually("all were reaped", || test.counts().closed_slow_request == 20);
    let granted = test.server.memory().used_peak - before;
    assert!(granted <= 20 * (128 << 10), "{granted} bytes for 20 clients that sent 8 bytes each");
    test.assert_serves();
    test.assert_nothing_left();
}

#[test]
fn other_protocols_close_the_connection() {
    let tls = [0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3, 9, 9, 9, 9, 9];
    let inputs: [&[u8]; 3] = [b"GET / HTTP/1.1\r\nHost: kafka\r\n\r\n", &tls, b"SSH-2.0-OpenSSH_9.6\r\n"];
    assert_all_refused(&inputs.map(<[u8]>::to_vec));
}

#[test]
fn a_request_that_arrives_too_slowly_times_out() {
    let test = TestServer::start(SocketServerConfig { request_read_timeout_ms: 300, ..config() });
    test.assert_serves();
    let mut client = test.connect();
    client.send(&1000_i32.to_be_bytes());
    // Bytes arrive continuously, so a timeout between two of them would never expire.
    let mut sent = 0;
    while client.try_send(&[0]) {
        sent += 1;
        assert!(sent < 900, "the drip is never cut off");
        std::thread::sleep(Duration::from_millis(10));
    }
    assert!(sent > 5, "cut off after {sent} bytes");
    eventually("the drip was cut off", || test.counts().closed_slow_request == 1);
    test.assert_serves();
    test.assert_nothing_left();
}

#[test]
fn requests_are_read_however_the_stream_is_split() {
    let test = TestServer::start(config());
    let (first, second) = (script("a", 1), api_versions(3, 2));
    let glued = [first, second].concat();
    let expect = |client: &mut Client| {
        assert_eq!(client.scripted_answer(1), "a");
        assert_eq!(client.answer::<ApiVersionsResponse>(3, 2).error_code, 0);
    };
    test.assert_serves();
    let mut client = test.connect();
    client.send(&glued);
    expect(&mut client);
    for cut in 1..glued.len() {
        let arrived = test.counts().bytes_in;
        let (head, tail) = glued.split_at(cut);
        client.send(head);
        eventually("the first part has arrived", || test.counts().bytes_in == arrived + head.len() as u64);
        client.send(tail);
        expect(&mut client);
    }
    for byte in &glued {
        client.send(&[*byte]);
    }
    expect(&mut client);
    drop(client);
    test.assert_serves();
    test.assert_nothing_left();
}

#[test]
fn trailing_bytes_are_ignored() {
    let test = TestServer::start(config());
    let mut client = test.connect();
    for trailing in [1, 3, 5_000] {
        let longer = [script("a", 1).split_off(4), vec![0xff; trailing]].concat();
        client.send(&[framed(&longer), script("b", 2)].concat());
        assert_eq!(client.scripted_answer(1), "a");
        assert_eq!(client.scripted_answer(2), "b");
    }
}

#[test]
fn a_truncated_request_closes_the_connection_after_earlier_responses() {
    let mut body = script("b", 2).split_off(4);
    body.pop();
    assert_all_refused(&[framed(&body)]);

    let test = TestServer::start(config());
    test.assert_serves();
    let mut client = test.connect();
    client.send(&[script("a", 1), framed(&body), script("c", 3)].concat());
    assert_eq!(client.scripted_answer(1), "a");
    client.assert_closed();
    assert_eq!(test.stage.entered(), ["a"]);
    test.assert_serves();
}

#[test]
fn unknown_apis_close_the_connection() {
    let codes = [-1, 4, 7, 95, 1_000, i16::MAX, i16::MIN];
    assert_all_refused(&codes.map(|code| framed(&header(code, 0, 1, Some(b"x")))));
}

#[test]
fn apis_without_a_handler_close_the_connection() {
    assert_all_refused(&[framed(&[header(code(ApiKey::LeaveGroup), 0, 1, None), vec![0; 4]].concat())]);
}

#[test]
fn unsupported_versions_close_the_connection_except_for_api_versions() {
    let keys = [ApiKey::Metadata, ApiKey::Produce];
    let inputs = keys.iter().flat_map(|key| [-1, i16::MIN, 14, i16::MAX].map(|version| (*key, version)));
    let mut inputs: Vec<_> =
        inputs.map(|(key, version)| framed(&header(code(key), version, 1, None))).collect();
    // These are advertised by ApiVersions, but rejected.
    inputs.extend([0, 1, 2].map(|version| framed(&header(code(ApiKey::Produce), version, 1, None))));
    assert_all_refused(&inputs);
}

#[test]
fn unsupported_versions_of_api_versions_are_answered_in_version_0() {
    let test = TestServer::start(config());
    test.assert_serves();
    let mut client = test.connect();
    for version in [6, 99, i16::MAX, -1, i16::MIN] {
        // A newer client, with a flexible header and unknown fields.
        let body = [header(18, version, 77, Some(b"future")), vec![0, 1, 2, 3, 4, 5]].concat();
        client.send(&framed(&body));
        let answer = client.frame().unwrap();
        let code = (ErrorCode::UnsupportedVersion as i16).to_be_bytes();
        let expected = [&77_i32.to_be_bytes()[..], &code, &[0, 0, 0, 1, 0, 18, 0, 0, 0, 5]].concat();
        assert_eq!(answer, expected, "version {version}");
    }
    client.send(&api_versions(0, 78));
    assert_eq!(client.answer::<ApiVersionsResponse>(0, 78).error_code, 0);
    drop(client);
    test.assert_serves();
    test.assert_nothing_left();
}

#[test]
fn a_header_of_the_wrong_version_closes_the_connection() {
    let flexible_with_old_header = [header(18, 3, 1, None), b"\x06kafka\x044.3\0".to_vec()].concat();
    let old_with_flexible_header = [header(3, 1, 1, None), vec![0], vec![0xff; 4]].concat();
    assert_all_refused(&[framed(&flexible_with_old_header), framed(&old_with_flexible_header)]);
}

#[test]
fn client_ids_may_be_null_long_or_in_another_encoding() {
    let test = TestServer::start(config());
    test.assert_serves();
    let mut client = test.connect();
    let long = [b'c'; 32_767];
    for client_id in [None, Some(&b""[..]), Some(&long[..]), Some(&b"m\xfcller"[..])] {
        client.send(&framed(&header(18, 0, 6, client_id)));
        assert_eq!(client.answer::<ApiVersionsResponse>(0, 6).error_code, 0);
    }
    test.assert_serves();
}

#[test]
fn any_correlation_id_is_returned() {
    let test = TestServer::start(config());
    test.assert_serves();
    let mut client = test.connect();
    let ids = [0, 0, -1, i32::MIN, i32::MAX, 7, 7];
    client.send(&ids.map(|id| script("x", id)).concat());
    for id in ids {
        client.scripted_answer(id);
    }
    test.assert_serves();
}

/// `count` empty tagged fields with ascending tags.
fn tagged(count: u32) -> Vec<u8> {
    let varint = |value: u32| match value {
        0..=0x7f => vec![value as u8],
        _ => vec![(value & 0x7f) as u8 | 0x80, (value >> 7) as u8],
    };
    let fields = (0..count).flat_map(|tag| [varint(tag + 100), vec![0]].concat());
    [varint(count), fields.collect()].concat()
}

#[test]
fn too_many_tagged_fields_in_the_header_close_the_connection() {
    let body = b"\x06kafka\x044.3\0";
    let with_tags = |tags: Vec<u8>| framed(&[header(18, 3, 1, None), tags, body.to_vec()].concat());
    let declared_only = [header(18, 3, 1, None), vec![0xff, 0xff, 0xff, 0xff, 0x0f], body.to_vec()].concat();
    assert_all_refused(&[with_tags(tagged(65)), with_tags(tagged(10_000)), framed(&declared_only)]);

    let test = TestServer::start(config());
    test.assert_serves();
    let mut client = test.connect();
    client.send(&with_tags(tagged(64)));
    assert_eq!(client.answer::<ApiVersionsResponse>(3, 1).error_code, 0);
    test.assert_serves();
}

#[test]
fn too_many_elements_close_the_connection() {
    // Topics of one character each. The limits on elements and memory must apply before these are allocated.
    let count = 200_000_u32;
    let topics = b"\0\x01t".repeat(count as usize);
    let many = [header(3, 0, 1, None), count.to_be_bytes().to_vec(), topics].concat();
    let lying = [header(3, 0, 1, None), i32::MAX.to_be_bytes().to_vec(), vec![0; 100]].concat();
    assert_all_refused(&[framed(&many), framed(&lying)]);
}

#[test]
fn produce_of_every_version_that_is_served_gets_through() {
    let test = TestServer::start(config());
    let mut client = test.connect();
    client.send(&produce(1, None, 1000));
    assert!(client.frame().is_some());
    let metadata = klamm_protocol::messages::MetadataRequest::default();
    for version in 0..=13 {
        client.send(&request(version, 3, &metadata));
        client.answer::<MetadataResponse>(version, 3);
    }
}

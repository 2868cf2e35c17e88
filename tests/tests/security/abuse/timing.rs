//! Measurements: the time of a response does not show a secret, or whether a user, token or topic exists.

use std::hint::black_box;
use std::time::Duration;

use klamm_client::Secret;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::metadata_request::MetadataRequestTopic;
use klamm_protocol::messages::{CreateDelegationTokenRequest, MetadataRequest};
use klamm_types::SplitMix64;
use tokio::time::Instant;

use crate::security::abuse::hostile::{FAILED, sasl};
use crate::security::node::{Node, PASSWORD};
use crate::security::pki::Pki;

const SAMPLES: usize = 10_000;

/// Samples the cases in random order, and checks that the ranges between their first and last deciles overlap.
async fn assert_alike<T>(what: &str, cases: [(&str, T); 2], mut time: impl AsyncFnMut(&T) -> Duration) {
    let (mut times, mut chance) = ([Vec::new(), Vec::new()], SplitMix64::new(21));
    for _ in 0..SAMPLES {
        let case = chance.index(2);
        times[case].push(time(&cases[case].1).await);
    }
    let [one, other] = times.map(|mut times| {
        times.sort();
        [10, 25, 50, 75, 90].map(|percent| times[times.len() * percent / 100])
    });
    println!("{what}, percentiles 10, 25, 50, 75, 90:\n  {one:?} {}\n  {other:?} {}", cases[0].0, cases[1].0);
    assert!(one[0] <= other[4] && other[0] <= one[4], "{what}");
}

#[ignore = "a measurement"]
#[tokio::test]
async fn secrets_are_compared_in_constant_time() {
    let guess = [7; 1_024];
    let differing_at = |at: usize| {
        let mut secret = guess;
        secret[at] = 0;
        Secret::new(secret)
    };
    for other in [("the last byte differs", differing_at(1_023)), ("the length differs", Secret::new([7]))] {
        let time = async |secret: &Secret| {
            let started = Instant::now();
            assert!(!black_box(secret).is(black_box(&guess)));
            started.elapsed()
        };
        assert_alike("a comparison", [("the first byte differs", differing_at(0)), other], time).await;
    }
}

#[ignore = "a measurement"]
#[tokio::test]
async fn unknown_users_tokens_and_topics_take_as_long_as_others() {
    let more = [
        // The delay would hide any difference.
        ("connection.failed.authentication.delay.ms", "0"),
        ("klamm.max.login.failure.rate.per.ip", "2147483647"),
        ("delegation.token.secret.key", "key"),
    ];
    let node = Node::start(Pki::new(), &more).await.with_alice().await;
    let mut alice = sasl(&node).await;
    assert_eq!(alice.try_plain("alice", PASSWORD).await, Some(0));
    let token = alice.call(3, &CreateDelegationTokenRequest::default()).await.token_id;
    let wrong = "x".repeat(PASSWORD.len());
    let absent = "A".repeat(token.len());
    for (what, mechanism, messages, expected) in [
        ("a wrong password", "PLAIN", ["alice", "carol"].map(|user| format!("\0{user}\0{wrong}")), FAILED),
        ("a SCRAM challenge", "SCRAM-SHA-256", ["alice", "carol"].map(|user| format!("n,,n={user},r=r")), 0),
        (
            "the challenge of a token",
            "SCRAM-SHA-256",
            [token, absent].map(|id| format!("n,,n={id},r=r,tokenauth=true")),
            0,
        ),
    ] {
        let time = async |message: &&String| {
            let mut socket = sasl(&node).await;
            socket.handshake(1, mechanism).await;
            let started = Instant::now();
            assert_eq!(socket.authenticate(message.as_bytes()).await.error_code, expected);
            started.elapsed()
        };
        assert_alike(what, [("exists", &messages[0]), ("does not exist", &messages[1])], time).await;
    }
    let time = async |name: &&str| {
        let topic = MetadataRequestTopic { name: Some((*name).to_owned()), ..Default::default() };
        let request = MetadataRequest { topics: Some(vec![topic]), ..MetadataRequest::default() };
        let started = Instant::now();
        let response = alice.call(12, &request).await;
        assert_eq!(response.topics[0].error_code, ErrorCode::TopicAuthorizationFailed.code());
        started.elapsed()
    };
    assert_alike("Metadata of a denied topic", [("exists", "hidden"), ("does not exist", "absent")], time)
        .await;
}

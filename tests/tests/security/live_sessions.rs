//! What an authenticated connection may still do: with crafted batches, a cancelled token, and a renewed certificate.

use std::num::NonZeroU32;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use klamm_client::{Connection, Secret, SecurityAdmin};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use klamm_protocol::messages::{
    CreateDelegationTokenRequest, ExpireDelegationTokenRequest, MetadataRequest, ProduceRequest,
    SaslAuthenticateResponse,
};
use klamm_record::{BatchBuilder, Compression, NewRecord};
use klamm_security::scram::{ScramMechanism, salted_password};
use klamm_tests::cluster::wait_for;
use klamm_tests::workload::read_all;
use klamm_types::{ProducerEpoch, ProducerId, Timestamp, TopicPartition};
use sha2::{Digest as _, Sha256};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::security::PATIENCE;
use crate::security::abuse::hostile::{FAILED, sasl};
use crate::security::node::{Node, PASSWORD, login};
use crate::security::socket::Socket;

fn plain_batch() -> BatchBuilder {
    BatchBuilder::new(Compression::NONE)
}

/// Writes one record to partition 0, and returns the error code.
async fn produce(connection: &Connection, topic: &str, id: Option<&str>, mut batch: BatchBuilder) -> i16 {
    batch.append(&NewRecord::new(Timestamp(1_700_000_000_000), None, Some(b"value"))).unwrap();
    let records = Some(Bytes::from(batch.build().unwrap()).into());
    let partition_data = vec![PartitionProduceData { index: 0, records }];
    let request = ProduceRequest {
        transactional_id: id.map(str::to_owned),
        acks: -1,
        timeout_ms: 120_000,
        topic_data: vec![TopicProduceData { name: topic.to_owned(), partition_data, ..Default::default() }],
        ..Default::default()
    };
    // The last version with topic names.
    let response = connection.start(&request, 12, PATIENCE).await.unwrap().wait().await.unwrap();
    response.responses[0].partition_responses[0].error_code
}

async fn records_in(node: &Node, topic: &str) -> usize {
    let partition = TopicPartition::parse_dir_name(&format!("{topic}-0")).unwrap();
    read_all(node.admin().cluster(), [partition].into_iter()).await.unwrap().values().map(Vec::len).sum()
}

/// Alice may write to `own`, and has no transactional id (CVE-2018-17196).
pub(crate) async fn crafted_batches_are_denied(node: &Node) {
    let alice = node.connect("SSL", node.tls(Some("alice"))).await.unwrap();
    let before = records_in(node, "own").await;
    let with_id = || plain_batch().producer(ProducerId(4_711), ProducerEpoch(0), 0);
    for (topic, id, batch, expected) in [
        ("hidden", None, with_id(), ErrorCode::TopicAuthorizationFailed),
        ("own", None, with_id().transactional(), ErrorCode::TransactionalIdAuthorizationFailed),
        ("own", Some("foreign"), with_id().transactional(), ErrorCode::TransactionalIdAuthorizationFailed),
        ("own", Some("foreign"), with_id(), ErrorCode::TransactionalIdAuthorizationFailed),
        ("own", None, with_id().control(), ErrorCode::InvalidRecord),
        // Write on the topic includes idempotent writes (KIP-679).
        ("own", None, with_id(), ErrorCode::None),
    ] {
        assert_eq!(produce(&alice, topic, id, batch).await, expected.code(), "{topic} {id:?} {expected:?}");
    }
    assert_eq!((records_in(node, "own").await, records_in(node, "hidden").await), (before + 1, 0));
}

/// RFC 2104, for keys of at most one block.
fn hmac(key: &[u8], message: &[u8]) -> Vec<u8> {
    let padded = |pad: u8| (0..64).map(|at| key.get(at).unwrap_or(&0) ^ pad).collect::<Vec<_>>();
    let inner = Sha256::digest([&padded(0x36), message].concat());
    Sha256::digest([&padded(0x5c), &inner[..]].concat()).to_vec()
}

/// Logs in by SCRAM-SHA-256. Our client cannot, since it sends no extensions.
async fn scram(socket: &mut Socket, user: &str, password: &str, extension: &str) -> SaslAuthenticateResponse {
    assert_eq!(socket.handshake(1, "SCRAM-SHA-256").await, 0);
    let first = format!("n={user},r=nonce{extension}");
    let challenge = socket.authenticate(format!("n,,{first}").as_bytes()).await.auth_bytes;
    let challenge = std::str::from_utf8(&challenge).unwrap();
    let [nonce, salt, iterations] = challenge.split(',').collect::<Vec<_>>()[..] else {
        panic!("{challenge}")
    };
    let (salt, iterations) =
        (BASE64.decode(&salt[2..]).unwrap(), iterations[2..].parse::<NonZeroU32>().unwrap());
    let key = hmac(
        &salted_password(ScramMechanism::Sha256, &Secret::new(password), &salt, iterations),
        b"Client Key",
    );
    let last = format!("c=biws,{nonce}");
    let signature = hmac(&Sha256::digest(&key), format!("{first},{challenge},{last}").as_bytes());
    let proof: Vec<u8> = key.iter().zip(signature).map(|(key, signature)| key ^ signature).collect();
    socket.authenticate(format!("{last},p={}", BASE64.encode(proof)).as_bytes()).await
}

pub(crate) async fn a_session_ends_with_its_token(node: &Node) {
    SecurityAdmin::new(&node.admin()).set_password("bob", &Secret::new(PASSWORD)).await.unwrap();
    let alice = node.connect("SASL_PLAINTEXT", login("PLAIN", "alice", PASSWORD)).await.unwrap();
    let all = MetadataRequest { topics: None, ..MetadataRequest::default() };
    // The first period removes the token. The second lets it expire, and it stays in the metadata.
    for expiry_time_period_ms in [-1, 1] {
        let token = alice.call(&CreateDelegationTokenRequest::default()).await.unwrap();
        let log_in = async || {
            let mut socket = sasl(node).await;
            let response =
                scram(&mut socket, &token.token_id, &BASE64.encode(&token.hmac), ",tokenauth=true").await;
            (socket, response)
        };
        let (mut session, response) = log_in().await;
        assert!((1..=86_400_000).contains(&response.session_lifetime_ms), "{response:?}");
        assert_eq!(session.call(12, &all).await.topics.len(), 1, "the token has the rights of alice");
        let next = session.call(3, &CreateDelegationTokenRequest::default()).await;
        assert_eq!(next.error_code, ErrorCode::DelegationTokenRequestNotAllowed.code());

        let (mut renewed, _) = log_in().await;
        let response = scram(&mut renewed, "bob", PASSWORD, "").await;
        assert!(response.error_message.unwrap().contains("cannot change its user"));
        renewed.assert_closed("a second login as another user").await;

        let expire = ExpireDelegationTokenRequest { hmac: token.hmac.clone(), expiry_time_period_ms };
        assert_eq!(alice.call(&expire).await.unwrap().error_code, 0);
        let ended = wait_for("the end of the token's session", PATIENCE, async || {
            session.try_call(12, &all).await.map_or(Ok(()), |_| Err("served".to_owned()))
        });
        ended.await.unwrap();
        assert_eq!(log_in().await.1.error_code, FAILED);
    }
}

/// Sends are not retried, so a single failure fails the test.
pub(crate) async fn no_send_fails_while_the_certificate_is_renewed(node: &Arc<Node>) {
    let before = records_in(node, "own").await;
    let (mut producers, stop) = (JoinSet::new(), CancellationToken::new());
    for reconnects in [false, true] {
        let (node, stop) = (node.clone(), stop.clone());
        // A new configuration for each connection, so that no session is resumed.
        let mut connection = node.connect("SSL", node.tls(Some("alice"))).await.unwrap();
        producers.spawn(async move {
            let (mut sent, mut is_last) = (0, false);
            while !is_last {
                is_last = stop.is_cancelled();
                if reconnects {
                    connection = node.connect("SSL", node.tls(Some("alice"))).await.unwrap();
                }
                assert_eq!(produce(&connection, "own", None, plain_batch()).await, 0);
                sent += 1;
            }
            sent
        });
    }
    let show = format!("openssl s_client -connect {} -cert alice -key alice", node.endpoint("SSL"));
    for _ in 0..2 {
        node.pki.issue_node("node", &["127.0.0.1"]);
        let store = std::fs::read_to_string(node.pki.path("node")).unwrap();
        let certificate = &store[store.find("-----BEGIN CERTIFICATE").unwrap()..];
        let renewed = wait_for("the new certificate", PATIENCE, async || {
            let is_served = String::from_utf8_lossy(&node.pki.shell(&show).stdout).contains(certificate);
            if is_served { Ok(()) } else { Err("the old one is served".to_owned()) }
        });
        renewed.await.unwrap();
    }
    stop.cancel();
    let sent: usize = producers.join_all().await.into_iter().sum();
    assert_eq!(records_in(node, "own").await, before + sent);
}

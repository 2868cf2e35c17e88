//! Invalid certificates, handshakes, logins and ACLs are refused, and other clients are served as before.

use std::sync::Arc;

use klamm_client::{ClientSecurity, SecurityAdmin};
use klamm_protocol::messages::create_acls_request::AclCreation;
use klamm_protocol::messages::metadata_request::MetadataRequestTopic;
use klamm_protocol::messages::{CreateAclsRequest, MetadataRequest};
use klamm_protocol::{ApiKey, ErrorCode};
use klamm_tests::cluster::wait_for;
use tokio::io::AsyncWriteExt as _;

use crate::security::abuse::floods;
use crate::security::node::{Node, PASSWORD, login};
use crate::security::pki::Pki;
use crate::security::socket::Socket;
use crate::security::{PATIENCE, live_sessions};

pub(crate) const FAILED: i16 = ErrorCode::SaslAuthenticationFailed.code();
const ILLEGAL_STATE: i16 = ErrorCode::IllegalSaslState.code();

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_input_is_refused_and_others_are_served() {
    // Longer than the patience of this test, so that no timeout closes what should be closed at once.
    let more = [("klamm.connection.read.timeout.ms", "3600000"), ("delegation.token.secret.key", "key")];
    let node = Arc::new(Node::start(Pki::new(), &more).await.with_alice().await);
    only_valid_certificates_are_accepted(&node).await;
    only_modern_tls_is_served(&node);
    odd_tls_records_are_served_or_refused(&node).await;
    only_a_login_may_come_first(&node).await;
    steps_of_a_login_must_come_in_order(&node).await;
    malformed_logins_fail(&node).await;
    unknown_users_and_topics_look_like_others(&node).await;
    invalid_acls_are_refused(&node).await;
    live_sessions::crafted_batches_are_denied(&node).await;
    live_sessions::a_session_ends_with_its_token(&node).await;
    live_sessions::no_send_fails_while_the_certificate_is_renewed(&node).await;
    floods::send_all(&node).await;
    a_deleted_user_loses_its_connection(&node).await;
    assert!(!node.log().contains("panicked"));
}

#[tokio::test]
async fn a_client_that_does_not_log_in_is_disconnected() {
    let node = Node::start(Pki::new(), &[("klamm.connection.read.timeout.ms", "500")]).await;
    Socket::open(&node.endpoint("SASL_PLAINTEXT")).await.assert_closed("silence").await;
}

pub(crate) async fn sasl(node: &Node) -> Socket {
    Socket::open(&node.endpoint("SASL_PLAINTEXT")).await
}

async fn only_valid_certificates_are_accepted(node: &Node) {
    for listener in ["SSL", "OPTIONAL"] {
        assert_eq!(node.topics(listener, node.tls(Some("alice"))).await.unwrap(), ["own"]);
        for (certificate, reason) in [
            ("expired", "expired"),
            ("future", "not valid yet"),
            ("foreign", "no trusted authority"),
            ("server-only", "extended key usage"),
            ("revoked", "is revoked"),
        ] {
            assert!(node.topics(listener, node.tls(Some(certificate))).await.is_err(), "{certificate}");
            node.wait_for_line(&["login_failed", reason, &format!("\"{listener}\"")]).await;
        }
    }
    // All of these came from one address.
    for reason in ["expired on Jan", "not valid yet", "no trusted authority", "is revoked"] {
        node.wait_for_line(&["TLS could not begin", reason]).await;
    }
    node.wait_for_line(&["TLS could not begin", "failed: the certificate", "CN=alice", "is revoked"]).await;
    assert!(node.topics("SSL", node.tls(None)).await.is_err());
    assert_eq!(node.topics("OPTIONAL", node.tls(None)).await.unwrap(), ["hidden", "own"], "anonymous");
}

fn only_modern_tls_is_served(node: &Node) {
    for (offer, is_served) in [
        ("-tls1_3", true),
        ("-tls1_2", true),
        ("-tls1_1 -cipher ALL:@SECLEVEL=0", false),
        ("-tls1 -cipher ALL:@SECLEVEL=0", false),
        ("-tls1_2 -cipher eNULL:aNULL:SHA1:@SECLEVEL=0", false),
    ] {
        let output =
            node.pki.shell(&format!("openssl s_client -connect {} {offer}", node.endpoint("OPTIONAL")));
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(
            printed.contains("CONNECTED") && printed.contains("Compression: NONE"),
            "{offer}: {output:?}"
        );
        assert_eq!(!printed.contains("Cipher is (NONE)"), is_served, "{offer}: {printed}");
    }
}

async fn odd_tls_records_are_served_or_refused(node: &Node) {
    let mut config = Arc::unwrap_or_clone(node.tls(Some("alice")).tls.unwrap());
    config.max_fragment_size = Some(32);
    config.alpn_protocols = vec![b"unknown".to_vec()];
    let split = ClientSecurity { tls: Some(Arc::new(config)), login: None };
    assert_eq!(node.topics("SSL", split).await.unwrap(), ["own"]);
    for (case, bytes) in [
        ("a record above 16 KiB", [&[0x16, 3, 3, 0x40, 1][..], &[1; 0x4001]].concat()),
        ("a handshake message of 16 MiB", vec![0x16, 3, 3, 0, 4, 1, 0xff, 0xff, 0xff]),
        ("data before the handshake", vec![0x17, 3, 3, 0, 1, 0]),
    ] {
        let mut socket = Socket::open(&node.endpoint("SSL")).await;
        socket.write(&bytes).await;
        let rest = socket.rest(case).await;
        assert!(matches!(rest.first(), None | Some(0x15)), "{case} gets more than an alert: {rest:?}");
    }
    let mut socket = Socket::open(&node.endpoint("SSL")).await;
    socket.write(&[0x16, 3, 3, 1, 0, 1]).await;
    socket.0.shutdown().await.unwrap();
    socket.rest("an early close").await;
}

async fn only_a_login_may_come_first(node: &Node) {
    let served = node.connect("PLAINTEXT", ClientSecurity::default()).await.unwrap().served().to_vec();
    for (key, versions) in served {
        if !matches!(key, ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate) {
            let mut socket = sasl(node).await;
            socket.send(key, versions.max(), &[]).await;
            socket.assert_closed(&key.to_string()).await;
        }
    }
    let mut socket = sasl(node).await;
    // Unlike those above, this body is valid.
    socket.send(ApiKey::Metadata, 1, &[0xff; 4]).await;
    socket.assert_closed("Metadata").await;
    let mut socket = sasl(node).await;
    socket.write(&100_000_000_u32.to_be_bytes()).await;
    socket.assert_closed("a first request of 100 MB").await;
}

async fn steps_of_a_login_must_come_in_order(node: &Node) {
    let valid = format!("\0alice\0{PASSWORD}");
    let mut socket = sasl(node).await;
    assert_eq!([socket.handshake(1, "PLAIN").await, socket.handshake(1, "PLAIN").await], [0, ILLEGAL_STATE]);
    socket.assert_closed("two handshakes").await;
    let mut socket = sasl(node).await;
    assert_eq!(socket.handshake(1, "GSSAPI").await, ErrorCode::UnsupportedSaslMechanism.code());
    socket.assert_closed("an unknown mechanism").await;
    let mut socket = sasl(node).await;
    assert_eq!(socket.authenticate(valid.as_bytes()).await.error_code, ILLEGAL_STATE);
    socket.assert_closed("no handshake").await;

    // After version 0 of the handshake, messages come without a request header.
    let mut socket = sasl(node).await;
    assert_eq!(socket.handshake(0, "PLAIN").await, 0);
    socket.write_frame(valid.as_bytes()).await;
    assert!(socket.read_frame().await.unwrap().is_empty());
    assert_eq!(socket.authenticate(valid.as_bytes()).await.error_code, ILLEGAL_STATE);
    let all = MetadataRequest { topics: None, ..MetadataRequest::default() };
    assert_eq!(socket.call(12, &all).await.topics.len(), 1, "a stray request does not end a session");
    let mut socket = sasl(node).await;
    assert_eq!(socket.handshake(0, "PLAIN").await, 0);
    socket.write_frame(b"\0alice\0wrong").await;
    socket.assert_closed("a wrong password after version 0").await;
}

async fn malformed_logins_fail(node: &Node) {
    let as_another = format!("admin\0alice\0{PASSWORD}");
    let messages: [(&str, &[u8]); 8] = [
        ("PLAIN", b""),
        ("PLAIN", b"\0\0\0\0"),
        ("PLAIN", b"\0alice\0\xc0\xaf"),
        ("PLAIN", as_another.as_bytes()),
        ("SCRAM-SHA-256", b""),
        ("SCRAM-SHA-256", b"c=biws,r=nonce,p=AAAA"),
        ("SCRAM-SHA-512", b"n,a=admin,n=alice,r=nonce"),
        ("SCRAM-SHA-512", b"n,,n=\xff,r=nonce"),
    ];
    for (mechanism, message) in messages {
        let mut socket = sasl(node).await;
        assert_eq!(socket.handshake(1, mechanism).await, 0);
        assert_eq!(socket.authenticate(message).await.error_code, FAILED, "{message:?}");
        socket.assert_closed(mechanism).await;
    }
    let expired = login("OAUTHBEARER", "", &node.pki.token("alice", 1_000));
    assert!(node.topics("SASL_PLAINTEXT", expired).await.unwrap_err().contains("the token has expired"));
}

async fn unknown_users_and_topics_look_like_others(node: &Node) {
    for mechanism in ["PLAIN", "SCRAM-SHA-256"] {
        let error =
            async |user| node.topics("SASL_PLAINTEXT", login(mechanism, user, "wrong")).await.unwrap_err();
        assert_eq!(error("alice").await, error("unknown").await);
    }
    let challenge = async |user: &str| {
        let mut socket = sasl(node).await;
        socket.handshake(1, "SCRAM-SHA-256").await;
        let response = socket.authenticate(format!("n,,n={user},r=nonce").as_bytes()).await;
        let text = String::from_utf8(response.auth_bytes.to_vec()).unwrap();
        let [_nonce, salt, iterations] = text.split(',').collect::<Vec<_>>()[..] else { panic!("{text}") };
        (salt.to_owned(), iterations.to_owned())
    };
    let (real, decoy) = (challenge("alice").await, challenge("unknown").await);
    assert_eq!((decoy.0.len(), &decoy.1), (real.0.len(), &real.1));
    assert_eq!(decoy, challenge("unknown").await);

    let alice = node.connect("SSL", node.tls(Some("alice"))).await.unwrap();
    let answer = async |name: &str| {
        let topics = Some(vec![MetadataRequestTopic { name: Some(name.to_owned()), ..Default::default() }]);
        let response = alice.call(&MetadataRequest { topics, ..MetadataRequest::default() }).await.unwrap();
        assert_eq!(response.topics[0].error_code, ErrorCode::TopicAuthorizationFailed.code());
        format!("{response:?}").replace(name, "")
    };
    assert_eq!(answer("hidden").await, answer("absent").await);
}

async fn invalid_acls_are_refused(node: &Node) {
    let valid = AclCreation {
        resource_type: 2,
        resource_name: "t".to_owned(),
        resource_pattern_type: 3,
        principal: "User:bob".to_owned(),
        host: "*".to_owned(),
        operation: 3,
        permission_type: 3,
    };
    let mut creations = Vec::new();
    // Unknown, the "any" of filters, and numbers without a meaning.
    for code in [0, 1, -1, i8::MAX] {
        creations.push(AclCreation { resource_type: code, ..valid.clone() });
        creations.push(AclCreation { resource_pattern_type: code, ..valid.clone() });
        creations.push(AclCreation { operation: code, ..valid.clone() });
        creations.push(AclCreation { permission_type: code, ..valid.clone() });
    }
    for text in ["", "a/b", "User:a\0b"] {
        creations.push(AclCreation { principal: text.to_owned(), ..valid.clone() });
        creations.push(AclCreation { host: text.to_owned(), ..valid.clone() });
    }
    creations.push(AclCreation { resource_name: String::new(), ..valid.clone() });
    let mut expected = vec![ErrorCode::InvalidRequest.code(); creations.len()];
    creations.extend([valid.clone(), valid]);
    expected.extend([0, 0]);
    let mut socket = Socket::open(&node.endpoint("PLAINTEXT")).await;
    let response = socket.call(3, &CreateAclsRequest { creations }).await;
    assert_eq!(response.results.iter().map(|result| result.error_code).collect::<Vec<_>>(), expected);

    // No string of the protocol has 64 KiB, so this is no request.
    let body = [&[2, 2, 0x81, 0x80, 4][..], &[b'a'; 1 << 16], b"\x03\x07User:a\x02*\x03\x03\0\0"].concat();
    socket.send(ApiKey::CreateAcls, 3, &body).await;
    socket.assert_closed("a name of 64 KiB").await;
    assert_eq!(SecurityAdmin::new(&node.admin()).list_acls().await.unwrap().len(), 2);
}

async fn a_deleted_user_loses_its_connection(node: &Node) {
    let alice = node.connect("SASL_PLAINTEXT", login("SCRAM-SHA-512", "alice", PASSWORD)).await.unwrap();
    let is_served = async || alice.call(&MetadataRequest::default()).await.is_ok();
    assert!(is_served().await);
    SecurityAdmin::new(&node.admin()).delete_user("alice").await.unwrap();
    let deleted = tokio::time::Instant::now();
    let ended = wait_for("the end of the session", PATIENCE, async || {
        if is_served().await { Err("served".to_owned()) } else { Ok(()) }
    });
    ended.await.unwrap();
    println!("a deleted user is disconnected after {:?}", deleted.elapsed());
}

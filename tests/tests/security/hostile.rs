//! Invalid certificates, handshakes, logins and ACLs are refused, and other clients are served as before.

use std::sync::Arc;

use bytes::Bytes;
use klamm_client::{ClientSecurity, Endpoint, SecurityAdmin};
use klamm_protocol::messages::create_acls_request::AclCreation;
use klamm_protocol::messages::metadata_request::MetadataRequestTopic;
use klamm_protocol::messages::{
    CreateAclsRequest, MetadataRequest, SaslAuthenticateRequest, SaslAuthenticateResponse,
    SaslHandshakeRequest,
};
use klamm_protocol::{
    ApiKey, ApiMessage, ApiRequest, Budget, ErrorCode, Reader, RequestHead, Writer, decode_response_header,
};
use klamm_tests::cluster::wait_for;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::node::{Node, PASSWORD, login};
use crate::pki::Pki;
use crate::{PATIENCE, floods};

const FAILED: i16 = ErrorCode::SaslAuthenticationFailed.code();
const ILLEGAL_STATE: i16 = ErrorCode::IllegalSaslState.code();

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_input_is_refused_and_others_are_served() {
    // Longer than the patience of this test, so that no timeout closes what should be closed at once.
    let more = [("klamm.connection.read.timeout.ms", "3600000"), ("socket.listen.backlog.size", "4096")];
    let node = Arc::new(Node::start(Pki::new(), &more).await.with_alice().await);
    only_valid_certificates_are_accepted(&node).await;
    only_modern_tls_is_served(&node);
    odd_tls_records_are_served_or_refused(&node).await;
    only_a_login_may_come_first(&node).await;
    steps_of_a_login_must_come_in_order(&node).await;
    malformed_logins_fail(&node).await;
    unknown_users_and_topics_look_like_others(&node).await;
    invalid_acls_are_refused(&node).await;
    floods::send_all(&node).await;
    a_deleted_user_loses_its_connection(&node).await;
    assert!(!node.log().contains("panicked"));
}

#[tokio::test]
async fn a_client_that_does_not_log_in_is_disconnected() {
    let node = Node::start(Pki::new(), &[("klamm.connection.read.timeout.ms", "500")]).await;
    Socket::open(&node.endpoint("SASL_PLAINTEXT")).await.assert_closed("silence").await;
}

/// A connection without TLS that sends anything.
pub(crate) struct Socket(TcpStream);

impl Socket {
    pub(crate) async fn open(to: &Endpoint) -> Self {
        Self(TcpStream::connect((to.host.as_str(), to.port)).await.unwrap())
    }

    pub(crate) async fn write(&mut self, bytes: &[u8]) {
        // The node may close the connection before it has read everything.
        drop(self.0.write_all(bytes).await);
    }

    async fn write_frame(&mut self, bytes: &[u8]) {
        self.write(&[&u32::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat()).await;
    }

    async fn send(&mut self, key: ApiKey, version: i16, body: &[u8]) {
        let mut head = Writer::new();
        RequestHead { key, version, correlation_id: 7, client_id: None }.encode(&mut head).unwrap();
        self.write_frame(&[&head.finish().unwrap().into_bytes().unwrap(), body].concat()).await;
    }

    async fn read_frame(&mut self) -> Bytes {
        let mut frame = vec![0; timeout(PATIENCE, self.0.read_u32()).await.unwrap().unwrap() as usize];
        self.0.read_exact(&mut frame).await.unwrap();
        frame.into()
    }

    async fn call<R: ApiRequest>(&mut self, version: i16, request: &R) -> R::Response {
        let mut body = Writer::new();
        request.encode_into(version, &mut body).unwrap();
        self.send(R::KEY, version, &body.finish().unwrap().into_bytes().unwrap()).await;
        let frame = self.read_frame().await;
        let mut reader = Reader::shared(&frame, Budget::for_response(frame.len()));
        decode_response_header(R::KEY, version, &mut reader).unwrap();
        R::Response::decode_whole(version, reader).unwrap()
    }

    async fn handshake(&mut self, version: i16, mechanism: &str) -> i16 {
        self.call(version, &SaslHandshakeRequest { mechanism: mechanism.to_owned() }).await.error_code
    }

    async fn authenticate(&mut self, message: &[u8]) -> SaslAuthenticateResponse {
        self.call(1, &SaslAuthenticateRequest { auth_bytes: Bytes::copy_from_slice(message) }).await
    }

    /// Waits until the node has closed the connection, and returns what it has sent before.
    async fn rest(mut self, case: &str) -> Vec<u8> {
        let mut rest = Vec::new();
        // A reset closes it as well.
        drop(
            timeout(PATIENCE, self.0.read_to_end(&mut rest))
                .await
                .unwrap_or_else(|_| panic!("{case}: still open")),
        );
        rest
    }

    async fn assert_closed(self, case: &str) {
        assert!(self.rest(case).await.is_empty(), "{case} is answered");
    }
}

async fn sasl(node: &Node) -> Socket {
    Socket::open(&node.endpoint("SASL_PLAINTEXT")).await
}

async fn only_valid_certificates_are_accepted(node: &Node) {
    for listener in ["SSL", "OPTIONAL"] {
        assert_eq!(node.topics(listener, node.tls(Some("alice"))).await.unwrap(), ["own"]);
        for (certificate, reason) in [
            ("expired", "expired"),
            ("future", "not valid yet"),
            ("foreign", "UnknownIssuer"),
            ("server-only", "extended key usage"),
            ("revoked", "Revoked"),
        ] {
            assert!(node.topics(listener, node.tls(Some(certificate))).await.is_err(), "{certificate}");
            node.wait_for_line(&["login_failed", reason, &format!("\"{listener}\"")]).await;
        }
    }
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
    assert!(socket.read_frame().await.is_empty());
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
        let refusal =
            async |user| node.topics("SASL_PLAINTEXT", login(mechanism, user, "wrong")).await.unwrap_err();
        assert_eq!(refusal("alice").await, refusal("unknown").await);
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
    for text in ["", "User:", "User:a\0b"] {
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

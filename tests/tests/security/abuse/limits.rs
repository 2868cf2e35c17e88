//! The limits on failed logins and on the connections of a principal.

use klamm_client::ClientSecurity;
use klamm_protocol::messages::{ApiVersionsRequest, MetadataRequest};
use klamm_tests::cluster::wait_for;

use crate::security::abuse::hostile::{FAILED, sasl};
use crate::security::node::{Node, PASSWORD, login};
use crate::security::pki::Pki;
use crate::security::socket::Socket;
use crate::security::{PATIENCE, wait_for_counter};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logins_are_limited_by_address_and_by_principal() {
    let more = [
        ("klamm.max.connections.per.principal", "2"),
        ("klamm.max.login.failure.rate.per.ip", "1"),
        ("klamm.connection.read.timeout.ms", "3600000"),
        ("connection.failed.authentication.delay.ms", "0"),
    ];
    let node = Node::start(Pki::new(), &more).await.with_alice().await;
    let mut alice = a_principal_has_few_connections(&node).await;
    an_address_has_few_guesses(&node, &mut alice).await;
}

/// Returns the only connection that alice has left.
async fn a_principal_has_few_connections(node: &Node) -> Socket {
    let mut by_password = Socket::open_from(2, &node.endpoint("SASL_PLAINTEXT")).await;
    assert_eq!(by_password.try_plain("alice", PASSWORD).await, Some(0));
    let by_certificate = node.connect("SSL", node.tls(Some("alice"))).await.unwrap();
    assert_eq!(sasl(node).await.try_plain("alice", PASSWORD).await, None);
    assert!(node.connect("SSL", node.tls(Some("alice"))).await.is_err());
    wait_for_counter(&node.cluster, 1, "front_connections_refused_per_principal", 2).await;
    node.wait_for_line(&["alice", "klamm.max.connections.per.principal"]).await;

    let mut others = Vec::new();
    for _ in 0..3 {
        others.push(node.connect("PLAINTEXT", ClientSecurity::default()).await.unwrap());
    }
    let bob = login("OAUTHBEARER", "", &node.pki.token("bob", u32::MAX));
    others.push(node.connect("SASL_PLAINTEXT", bob).await.unwrap());
    drop(by_certificate);
    wait_for_login(node, 1).await;
    by_password
}

async fn wait_for_login(node: &Node, host: u8) {
    let admitted = wait_for("a login of alice", PATIENCE, async || {
        let mut socket = Socket::open_from(host, &node.endpoint("SASL_PLAINTEXT")).await;
        let code = socket.try_plain("alice", PASSWORD).await;
        if code == Some(0) { Ok(()) } else { Err(format!("{code:?}")) }
    });
    admitted.await.unwrap();
}

/// `alice` is connected from the address that guesses.
async fn an_address_has_few_guesses(node: &Node, alice: &mut Socket) {
    let endpoint = node.endpoint("SASL_PLAINTEXT");
    // Opened in advance, when the address is not blocked yet.
    let mut sockets = Vec::new();
    for _ in 0..200 {
        let mut socket = Socket::open_from(2, &endpoint).await;
        assert!(socket.try_call(0, &ApiVersionsRequest::default()).await.is_some());
        sockets.push(socket);
    }
    let mut codes = Vec::new();
    for mut socket in sockets {
        codes.push(socket.try_plain("alice", "wrong").await);
    }
    assert_eq!(codes[..10], [Some(FAILED); 10]);
    let checked = codes.iter().flatten().count();
    assert!(checked < 150, "{checked} of 200 passwords were checked");
    wait_for_counter(&node.cluster, 1, "front_logins_failed", checked).await;
    wait_for_counter(&node.cluster, 1, "front_connections_refused_failed_logins", 200 - checked).await;
    node.wait_for_line(&["127.0.0.2", "klamm.max.login.failure.rate.per.ip"]).await;

    assert_eq!(alice.call(12, &MetadataRequest::default()).await.brokers.len(), 1);
    assert_eq!(sasl(node).await.try_plain("alice", "wrong").await, Some(FAILED), "another address");
    wait_for_login(node, 2).await;
}

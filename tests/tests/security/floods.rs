//! Clients are served while many others fail to connect or to log in. Times are printed, not asserted.

use std::sync::Arc;
use std::time::Duration;

use klamm_client::ClientSecurity;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::hostile::Socket;
use crate::node::{Node, PASSWORD, login};

const STALLED: usize = 2_000;

pub(crate) async fn send_all(node: &Arc<Node>) {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    println!("without a flood, a new client is served in {:?}", served_in(node).await);
    // Half a ClientHello; and silence on the listener that must first tell clients from nodes.
    for (listener, bytes) in [("SASL_SSL", &[0x16, 3, 1, 1, 0, 1, 0, 0][..]), ("PLAINTEXT", &[])] {
        let mut stalled = Vec::new();
        for _ in 0..STALLED {
            let mut socket = Socket::open(&node.endpoint(listener)).await;
            socket.write(bytes).await;
            stalled.push(socket);
        }
        println!("beside {STALLED} stalled connections to {listener}: {:?}", served_in(node).await);
    }
    flood(node, "SASL_PLAINTEXT", login("PLAIN", "alice", "wrong"), false).await;
    // One configuration for all, so that its sessions are resumed.
    flood(node, "OPTIONAL", node.tls(None), true).await;
}

/// The time for a new client with TLS and a login, and for one without.
async fn served_in(node: &Node) -> Duration {
    let secured = ClientSecurity { tls: node.tls(None).tls, ..login("PLAIN", "alice", PASSWORD) };
    let started = Instant::now();
    assert_eq!(node.topics("SASL_SSL", secured).await.unwrap(), ["own"]);
    assert_eq!(node.topics("PLAINTEXT", ClientSecurity::default()).await.unwrap(), ["hidden", "own"]);
    started.elapsed()
}

/// Opens 1,000 connections as fast as the node allows.
async fn flood(node: &Arc<Node>, listener: &'static str, security: ClientSecurity, are_valid: bool) {
    // A failed login waits 100 ms for its response, so that rate needs many clients at a time.
    let clients = if are_valid { 4 } else { 250 };
    let (mut running, started) = (JoinSet::new(), Instant::now());
    for _ in 0..clients {
        let (node, security) = (node.clone(), security.clone());
        running.spawn(async move {
            for _ in 0..1_000 / clients {
                assert_eq!(node.connect(listener, security.clone()).await.is_ok(), are_valid);
            }
        });
    }
    let mut slowest = Duration::ZERO;
    while !running.is_empty() {
        slowest = slowest.max(served_in(node).await);
        std::iter::from_fn(|| running.try_join_next()).for_each(Result::unwrap);
    }
    let rate = 1_000.0 / started.elapsed().as_secs_f64();
    println!("beside {rate:.0} connections a second to {listener}: at most {slowest:?}");
}

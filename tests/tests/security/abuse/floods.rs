//! Clients are served while many others fail to connect or to log in. Times are printed, not asserted.

use std::sync::Arc;
use std::time::Duration;

use klamm_client::ClientSecurity;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::security::abuse::hostile::FAILED;
use crate::security::counter;
use crate::security::node::{Node, PASSWORD, login};
use crate::security::pki::Pki;
use crate::security::socket::Socket;

const STALLED: usize = 2_000;
/// A failed login waits 100 ms for its response, so the flood needs many clients at a time.
const GUESSING_CLIENTS: u16 = 400;
/// The time between two guesses of the flood: a little more than 1,000 a second, if the machine is fast enough.
const GUESS_INTERVAL: Duration = Duration::from_micros(930);
/// The pause between two good clients. Without it, their TLS handshakes would take a core from the flood.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

#[ignore = "a measurement"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_are_served_beside_1_000_bad_logins_a_second() {
    let node = Node::start(Pki::new(), &[]).await.with_alice().await;
    println!("without a flood, a new client is served in {:?}", served_in(&node).await);
    let cpu_seconds = async || counter(&node.cluster, 1, "process_cpu_seconds").await.unwrap();
    let before = cpu_seconds().await;
    let rate = guess_passwords(&node, 25).await;
    let micros = (cpu_seconds().await - before) * 1e6 / f64::from(25 * GUESSING_CLIENTS);
    println!("the node needs {micros:.0} us of processor time for each, including the good clients");
    assert!(rate >= 1_000.0, "this needs an idle machine");
}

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
    guess_passwords(node, 5).await;
    resume_sessions(node).await;
}

/// The time for a new client with TLS and a login, and for one without.
async fn served_in(node: &Node) -> Duration {
    let secured = ClientSecurity { tls: node.tls(None).tls, ..login("PLAIN", "alice", PASSWORD) };
    let started = Instant::now();
    assert_eq!(node.topics("SASL_SSL", secured).await.unwrap(), ["own"]);
    assert_eq!(node.topics("PLAINTEXT", ClientSecurity::default()).await.unwrap(), ["hidden", "own"]);
    started.elapsed()
}

/// Lets many clients fail to log in `each` times, and returns the failures per second.
///
/// They use 40 addresses, so that each stays within its limit of failures and every password is checked. They skip
/// ApiVersions: in a debug build processor time limits the rate, and that request would add half to it.
async fn guess_passwords(node: &Node, each: u16) -> f64 {
    let (mut running, started) = (JoinSet::new(), Instant::now());
    for client in 0..GUESSING_CLIENTS {
        let (host, endpoint) = (10 + u8::try_from(client % 40).unwrap(), node.endpoint("SASL_PLAINTEXT"));
        running.spawn(async move {
            for round in 0..each {
                tokio::time::sleep_until(
                    started + GUESS_INTERVAL * (round * GUESSING_CLIENTS + client).into(),
                )
                .await;
                let mut socket = Socket::open_from(host, &endpoint).await;
                assert_eq!(socket.try_plain("alice", "wrong").await, Some(FAILED));
            }
        });
    }
    serve_beside(node, running, GUESSING_CLIENTS * each, "failed logins").await
}

async fn resume_sessions(node: &Arc<Node>) {
    // One configuration for all, so that its sessions are resumed.
    let (mut running, security) = (JoinSet::new(), node.tls(None));
    for _ in 0..4 {
        let (node, security) = (node.clone(), security.clone());
        running.spawn(async move {
            for _ in 0..250 {
                node.connect("OPTIONAL", security.clone()).await.unwrap();
            }
        });
    }
    serve_beside(node, running, 1_000, "resumed TLS sessions").await;
}

/// Checks that new clients are served until `flood` has made its `count` connections. Returns their rate per second.
async fn serve_beside(node: &Node, flood: JoinSet<()>, count: u16, what: &str) -> f64 {
    let started = Instant::now();
    let flood = tokio::spawn(async move {
        flood.join_all().await;
        started.elapsed()
    });
    let (mut times, mut probes) = (Vec::new(), tokio::time::interval(PROBE_INTERVAL));
    probes.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while times.is_empty() || !flood.is_finished() {
        probes.tick().await;
        times.push(served_in(node).await);
    }
    times.sort();
    let rate = f64::from(count) / flood.await.unwrap().as_secs_f64();
    let (median, slowest) = (times[times.len() / 2], times[times.len() - 1]);
    println!("beside {rate:.0} {what} a second: a median of {median:?}, at most {slowest:?}");
    rate
}

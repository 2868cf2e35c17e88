//! Connections on which a client sends nothing for a while.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use klamm_tests::single_node::PATIENCE;

use crate::fixture::single_node;

/// Longer than a listener waits to tell another node from a client.
const SILENCE: Duration = Duration::from_secs(6);
/// ApiVersions of version 0, with the correlation id 7.
const API_VERSIONS: [u8; 14] = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 7, 0, 0];

#[test]
fn a_client_that_is_silent_at_first_is_served_and_has_tcp_keepalive() {
    let dir = tempfile::tempdir().unwrap();
    let node = single_node(&dir.path().join("data"));
    let mut client = TcpStream::connect(node.bootstrap()).unwrap();
    client.set_read_timeout(Some(SILENCE)).unwrap();
    assert_eq!(client.read(&mut [0]).map_err(|error| error.kind()), Err(ErrorKind::WouldBlock));
    #[cfg(target_os = "linux")]
    crate::fixture::wait_for("the keepalive timer", || server_has_keepalive_timer(&client));

    client.set_read_timeout(Some(PATIENCE)).unwrap();
    client.write_all(&API_VERSIONS).unwrap();
    let mut response = [0; 10];
    client.read_exact(&mut response).unwrap();
    assert_eq!(response[4..], [0, 0, 0, 7, 0, 0]);
}

#[cfg(target_os = "linux")]
fn server_has_keepalive_timer(client: &TcpStream) -> bool {
    let local = format!(":{:04X}", client.peer_addr().unwrap().port());
    let remote = format!(":{:04X}", client.local_addr().unwrap().port());
    std::fs::read_to_string("/proc/net/tcp").unwrap().lines().any(|line| {
        let fields: Vec<_> = line.split_whitespace().collect();
        fields[1].ends_with(&local) && fields[2].ends_with(&remote) && fields[5].starts_with("02:")
    })
}

//! Checks whether a process listens on an address.

use std::io::ErrorKind;
use std::time::Duration;

use klamm_resolver::Resolver;
use klamm_rpc::NodeAddress;
use tokio::net::TcpStream;

/// Pause between two probes of a node.
const PROBE_PAUSE: Duration = Duration::from_millis(10);
/// The round trip that is assumed for a link that has not been measured.
pub(crate) const ROUND_TRIP_MAX: Duration = Duration::from_millis(300);
/// Timeout of a probe on a short link. A timeout proves nothing.
const PROBE_TIMEOUT: Duration = Duration::from_millis(250);

/// Pauses between the probes of a node that still accepts connections, in milliseconds.
const DYING_PAUSES_MS: [u64; 4] = [10, 30, 60, 120];

/// The result of a probe.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Probe {
    /// The connection was accepted.
    Answered,
    /// The host is up but the port refuses connections, or there is no route to the host.
    Refused,
    /// No response, or the host name does not resolve. This happens when a container is removed together with
    /// its network.
    Silent,
    /// Any other result, which proves nothing.
    Unknown,
}

/// Tries once to connect to `address`, whose link has this `round_trip`.
pub(crate) async fn probe(address: &NodeAddress, round_trip: Duration) -> Probe {
    let connect = async {
        // An error here means that the name did not resolve.
        let Ok(found) = Resolver::system().resolve(&address.host, address.port).await else {
            return Probe::Silent;
        };
        match TcpStream::connect(&*found.sockets).await {
            Ok(_) => Probe::Answered,
            // The node may be running at a new address.
            Err(_) if !found.are_current() => Probe::Silent,
            Err(error) => match error.kind() {
                ErrorKind::ConnectionRefused | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => {
                    Probe::Refused
                }
                _ => Probe::Unknown,
            },
        }
    };
    tokio::time::timeout(PROBE_TIMEOUT + round_trip, connect).await.unwrap_or(Probe::Silent)
}

/// Probes all `addresses`. One accepted connection is enough for `Answered`, and one unclear result makes the
/// whole unclear.
pub(crate) async fn probe_any(addresses: &[NodeAddress], round_trip: Duration) -> Probe {
    let mut outcome = if addresses.is_empty() { Probe::Unknown } else { Probe::Refused };
    for address in addresses {
        match probe(address, round_trip).await {
            Probe::Answered => return Probe::Answered,
            Probe::Refused => {}
            Probe::Silent if outcome == Probe::Unknown => {}
            silent @ (Probe::Silent | Probe::Unknown) => outcome = silent,
        }
    }
    outcome
}

/// Like [`probe_any`], but retries after pauses while a connection is accepted. The kernel closes the sockets
/// of a dead process one by one: its listener may accept or reset connections for a moment after its streams
/// have ended.
pub(crate) async fn probe_dying(addresses: &[NodeAddress], round_trip: Duration) -> Probe {
    let mut outcome = probe_any(addresses, round_trip).await;
    for pause in DYING_PAUSES_MS {
        if matches!(outcome, Probe::Refused | Probe::Silent) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(pause)).await;
        outcome = probe_any(addresses, round_trip).await;
    }
    outcome
}

/// Whether two probes with a pause in between were both refused.
pub(crate) async fn is_refused_twice(address: &NodeAddress, round_trip: Duration) -> bool {
    if probe(address, round_trip).await != Probe::Refused {
        return false;
    }
    tokio::time::sleep(PROBE_PAUSE).await;
    probe(address, round_trip).await == Probe::Refused
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_listener_answers_and_a_closed_port_refuses() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = NodeAddress::new("127.0.0.1", listener.local_addr().unwrap().port());
        assert_eq!(probe(&address, ROUND_TRIP_MAX).await, Probe::Answered);
        assert!(!is_refused_twice(&address, ROUND_TRIP_MAX).await);
        let gone = {
            let other = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            NodeAddress::new("127.0.0.1", other.local_addr().unwrap().port())
        };
        assert_eq!(probe(&gone, ROUND_TRIP_MAX).await, Probe::Refused);
        assert!(is_refused_twice(&gone, ROUND_TRIP_MAX).await);
        assert_eq!(probe_any(&[gone.clone(), address.clone()], ROUND_TRIP_MAX).await, Probe::Answered);
        assert_eq!(probe_any(std::slice::from_ref(&gone), ROUND_TRIP_MAX).await, Probe::Refused);
        assert_eq!(probe_any(&[], ROUND_TRIP_MAX).await, Probe::Unknown, "no address proves nothing");
        let unreachable = NodeAddress::new("unreachable.invalid", 1);
        assert_eq!(probe_any(&[gone.clone(), unreachable.clone()], ROUND_TRIP_MAX).await, Probe::Silent);
        assert_eq!(probe_any(&[unreachable, address], ROUND_TRIP_MAX).await, Probe::Answered);
    }

    #[tokio::test]
    async fn a_listener_that_outlives_its_streams_a_little_is_found_out() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = NodeAddress::new("127.0.0.1", listener.local_addr().unwrap().port());
        let probed = probe_dying(std::slice::from_ref(&address), ROUND_TRIP_MAX);
        let dies = async {
            let answered = listener.accept().await;
            drop((answered, listener));
        };
        assert_eq!(tokio::join!(probed, dies).0, Probe::Refused);
        let lives = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = NodeAddress::new("127.0.0.1", lives.local_addr().unwrap().port());
        assert_eq!(probe_dying(&[address], ROUND_TRIP_MAX).await, Probe::Answered);
    }
}

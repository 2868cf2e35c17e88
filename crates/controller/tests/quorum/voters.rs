//! Changes of the voters at runtime.

use std::time::Duration;

use bytes::Bytes;
use klamm_controller::QuorumRole;
use klamm_metadata::MetadataImage;
use klamm_pb::controller::v1 as pb;
use klamm_rpc::stubs::controller::v1::quorum_client::QuorumClient;
use klamm_rpc::{Deadline, RpcError};
use klamm_types::{ErrorCode, QuorumId};

use crate::fixture::*;

const DIRECTORY: [u8; 16] = [4; 16];

impl Cluster {
    fn add_voter(&self, id: i32) -> Option<pb::RequestError> {
        self.add_voter_within(id, 20_000)
    }

    fn add_voter_within(&self, id: i32, timeout_ms: u32) -> Option<pb::RequestError> {
        let address = self.addresses[&id].clone();
        let request = pb::AddVoterRequest {
            caller: Some(caller(99)),
            timeout_ms,
            node_id: id,
            directory_id: Bytes::from_static(&DIRECTORY),
            host: address.host,
            port: u32::from(address.port),
        };
        let mut client = QuorumClient::new(self.channel(self.active()));
        self.calls.block_on(client.add_voter(request)).unwrap().into_inner().refusal
    }

    fn ask_for_voter_without_waiting(&self, id: i32) {
        let address = self.addresses[&id].clone();
        let request = pb::AddVoterRequest {
            caller: Some(caller(99)),
            timeout_ms: 2_000,
            node_id: id,
            directory_id: Bytes::from_static(&DIRECTORY),
            host: address.host,
            port: u32::from(address.port),
        };
        let mut client = QuorumClient::new(self.channel(self.active()));
        let deadline = Deadline::after(Duration::from_millis(500));
        let answer = self.calls.block_on(deadline.run(client.add_voter(deadline.request(request))));
        assert_eq!(answer.unwrap_err(), RpcError::TimedOut);
    }

    fn observing_controllers(&self) -> Vec<i32> {
        let observers = self.describe().observers;
        observers
            .iter()
            .filter(|observer| !observer.host.is_empty())
            .map(|observer| observer.node_id)
            .collect()
    }

    fn wait_until(&self, condition: impl Fn(&Self) -> bool) {
        let deadline = Deadline::after(PATIENCE);
        while !condition(self) {
            assert!(!deadline.is_over(), "it does not come");
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    fn remove_voter(&self, id: i32, directory_id: [u8; 16]) -> Option<pb::RequestError> {
        let request = pb::RemoveVoterRequest {
            caller: Some(caller(99)),
            timeout_ms: 20_000,
            node_id: id,
            directory_id: Bytes::copy_from_slice(&directory_id),
        };
        let mut client = QuorumClient::new(self.channel(self.active()));
        self.calls.block_on(client.remove_voter(request)).unwrap().into_inner().refusal
    }

    /// Waits until the node itself knows that it is a voter.
    fn wait_for_vote(&self, id: i32) {
        self.wait_for(id, |status| status.is_ready && status.role != QuorumRole::Observer);
    }

    /// Commits a change, and waits until these nodes have applied it.
    fn synchronize(&self, ids: &[i32]) {
        let offset = accepted(self.submit(append("m", "x")));
        for id in ids {
            self.wait_for(*id, |status| status.committed_end_offset > offset);
        }
    }

    fn voters(&self) -> Vec<i32> {
        self.describe().voters.iter().map(|voter| voter.node_id).collect()
    }
}

#[test]
fn a_node_joins_and_another_leaves_while_changes_go_on() {
    let mut cluster = Cluster::start(3);
    for number in 0..50 {
        accepted(cluster.submit(append("m", &number.to_string())));
    }
    cluster.prepare(4);
    cluster.start_node(4);
    assert_eq!(cluster.add_voter(4), None);
    assert_eq!(cluster.voters(), [1, 2, 3, 4]);
    let again = cluster.add_voter(4).unwrap();
    assert_eq!(again.code, i32::from(ErrorCode::DuplicateVoter));
    accepted(cluster.submit(append("m", "with four")));

    let wrong_disk = cluster.remove_voter(4, [9; 16]).unwrap();
    assert_eq!(wrong_disk.code, i32::from(ErrorCode::VoterNotFound));
    let active = cluster.active();
    let leaves = (1..=3).find(|id| *id != active).unwrap();
    assert_eq!(cluster.remove_voter(leaves, [0; 16]), None);
    cluster.kill(leaves);
    let expected: Vec<i32> = (1..=4).filter(|id| *id != leaves).collect();
    assert_eq!(cluster.voters(), expected);

    // The new voter counts: with one of the others down, it completes the majority.
    let other = (1..=3).find(|id| *id != active && *id != leaves).unwrap();
    cluster.kill(other);
    let offset = accepted(cluster.submit(append("m", "last")));
    let (image, _) = cluster.image(4, MetadataImage::empty(), offset);
    let list = value(&image, "m", "list").unwrap();
    assert!(list.starts_with("0,1,2,") && list.ends_with("49,with four,last"), "{list}");
}

#[test]
fn the_only_voter_names_its_successor_after_it_was_removed() {
    let mut cluster = Cluster::start(1);
    cluster.prepare(4);
    cluster.start_node(4);
    assert_eq!(cluster.add_voter(4), None);
    assert_eq!(cluster.remove_voter(1, [0; 16]), None);
    cluster.wait_for(4, |status| status.is_active);
    cluster.wait_for(1, |status| !status.is_active);
    let error = cluster.submit_to(1, set("m", "k", "v")).unwrap_err();
    let RpcError::NotActiveController { hint: Some(hint) } = error else { panic!("{error}") };
    assert_eq!(hint.address, cluster.addresses[&4]);
}

#[test]
fn a_node_replaces_a_voter_that_is_permanently_gone() {
    let mut cluster = Cluster::start(3);
    accepted(cluster.submit(set("m", "k", "1")));
    let active = cluster.active();
    let gone = (1..=3).find(|id| *id != active).unwrap();
    cluster.kill(gone);
    cluster.prepare(4);
    // No node listens there, so it could never vote.
    assert!(cluster.add_voter_within(4, 300).is_some());
    assert_eq!(cluster.voters(), [1, 2, 3]);
    // It must not stay a learner either, even if the caller does not wait for the response.
    assert_eq!(cluster.observing_controllers(), [0; 0]);
    cluster.ask_for_voter_without_waiting(4);
    cluster.wait_until(|cluster| cluster.observing_controllers() == [4]);
    cluster.wait_until(|cluster| cluster.observing_controllers().is_empty());
    cluster.start_node(4);
    assert_eq!(cluster.add_voter(4), None);
    assert_eq!(cluster.remove_voter(gone, [0; 16]), None);
    let offset = accepted(cluster.submit(set("m", "k", "2")));
    let (image, _) = cluster.image(4, MetadataImage::empty(), offset);
    assert_eq!(value(&image, "m", "k"), Some("2"));
}

#[test]
fn a_leader_that_is_removed_makes_way() {
    let cluster = Cluster::start(3);
    accepted(cluster.submit(set("m", "k", "1")));
    let removed = cluster.active();
    assert_eq!(cluster.remove_voter(removed, [0; 16]), None);
    cluster.wait_for(removed, |status| !status.is_active);
    let offset = accepted(cluster.submit(set("m", "k", "2")));
    assert_ne!(cluster.active(), removed);
    assert!(!cluster.voters().contains(&removed));
    let (image, _) = cluster.image(cluster.active(), MetadataImage::empty(), offset);
    assert_eq!(value(&image, "m", "k"), Some("2"));
}

#[test]
fn the_last_voter_stays() {
    let cluster = Cluster::start(1);
    cluster.active();
    let rejection = cluster.remove_voter(1, [0; 16]).unwrap();
    assert_eq!(rejection.code, i32::from(ErrorCode::InvalidRequest));
    accepted(cluster.submit(set("m", "k", "v")));
}

#[test]
fn controllers_join_by_themselves_once_for_each_start() {
    let mut cluster = Cluster::start(1);
    cluster.active();
    cluster.auto_join = true;
    // Node 8 belongs to another cluster, and node 9 to another quorum.
    cluster.adjust = |options| match options.node_id.0 {
        8 => options.cluster_id = "other".to_owned(),
        9 => assert!(options.quorum.bind(QuorumId([9; 16])).is_ok()),
        _ => {}
    };
    for id in [8, 9, 2, 3] {
        cluster.prepare(id);
        cluster.start_node(id);
    }
    cluster.wait_for_vote(2);
    cluster.wait_for_vote(3);
    cluster.synchronize(&[2, 3]);
    assert_eq!(cluster.voters(), [1, 2, 3]);

    // Node 3 is removed while it runs, so only node 4 joins.
    assert_eq!(cluster.remove_voter(3, [0; 16]), None);
    cluster.prepare(4);
    cluster.start_node(4);
    cluster.wait_for_vote(4);
    cluster.synchronize(&[2, 4]);
    assert_eq!(cluster.voters(), [1, 2, 4]);

    // Node 4 is removed while it is down, so its own log still lists it.
    cluster.kill(4);
    cluster.synchronize(&[2]);
    assert_eq!(cluster.remove_voter(4, [0; 16]), None);
    cluster.kill(3);
    for id in [3, 4] {
        cluster.start_node(id);
    }
    cluster.wait_for_vote(3);
    cluster.wait_for_vote(4);
    cluster.synchronize(&[2, 3, 4]);
    assert_eq!(cluster.voters(), [1, 2, 3, 4]);
    assert_eq!(cluster.observing_controllers(), [0; 0]);
}

#[test]
fn auto_join_replaces_no_voter_and_shortens_no_recovery() {
    let mut cluster = Cluster::start(3);
    cluster.synchronize(&[1, 2, 3]);
    cluster.auto_join = true;
    cluster.kill(2);
    cluster.kill(3);
    let copy = cluster.disks.insert(2, disk()).unwrap();
    cluster.start_node(2);
    let status =
        cluster.wait_for(2, |status| matches!(&status.awaited[..], [only] if only.starts_with("3@")));
    assert!(!status.knows_quorum && status.role == QuorumRole::Observer, "{status:?}");
    cluster.start_node(3);
    cluster.wait_for_vote(2);

    // The old disk runs as well, at another address.
    let original = cluster.nodes.remove(&2).unwrap();
    let address = cluster.addresses[&2].clone();
    cluster.prepare(2);
    cluster.disks.insert(2, copy);
    cluster.start_node(2);
    cluster.wait_for(2, |status| status.knows_quorum);
    let _copy = cluster.nodes.insert(2, original);
    cluster.addresses.insert(2, address);
    cluster.prepare(4);
    cluster.start_node(4);
    cluster.wait_for_vote(4);
    cluster.synchronize(&[1, 2, 3, 4]);
    let ports: Vec<_> = cluster.describe().voters.iter().map(|voter| voter.port).collect();
    assert_eq!(ports, [1, 2, 3, 4].map(|id| u32::from(cluster.addresses[&id].port)));
}

#[test]
fn a_recovering_voter_stops_waiting_for_a_removed_one() {
    let mut cluster = Cluster::start(5);
    cluster.synchronize(&[1, 2, 3, 4, 5]);
    cluster.kill(4);
    cluster.kill(5);
    cluster.disks.insert(4, disk());
    cluster.start_node(4);
    cluster.wait_for(4, |status| matches!(&status.awaited[..], [only] if only.starts_with("5@")));
    cluster.synchronize(&[1, 2, 3]);
    assert_eq!(cluster.remove_voter(5, [0; 16]), None);
    cluster.wait_for(4, |status| status.awaited.is_empty() && status.knows_quorum);
    cluster.wait_for_vote(4);
}

//! Keeps a controller away from a quorum that its settings do not name (`settings-name-the-quorum`).
//!
//! The metadata log has the addresses of the voters, and Raft uses only those. So a copy of the disk would
//! join the original's quorum, whatever its settings say. But settings may also be merely outdated, since
//! voters are replaced without a change of them. To tell the two apart, a controller keeps the addresses of
//! its settings beside its log.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use futures_util::future::join_all;
use klamm_log::fs::{read_file, replace_file};
use klamm_resolver::Resolver;
use klamm_rpc::NodeAddress;
use openraft::storage::RaftLogStorageExt as _;

use crate::error::StartError;
use crate::options::{ControllerOptions, raft_id};
use crate::raft::{ControllerNode, Entry, EntryPayload, LogId, LogStore, Membership, SnapshotStore};
use crate::stopped::replay;

/// The file with the addresses in the settings of the last start.
const FILE: &str = "configured-controllers";
const FILE_BYTES_MAX: u64 = 1 << 16;

/// What a controller finds at a start with other addresses in its settings than at the last one.
#[derive(Clone, Debug)]
struct Start {
    this: u64,
    configured: Vec<NodeAddress>,
    /// The address of this node, if the settings give it as that of a voter.
    own: Option<NodeAddress>,
    /// Whether the last start has stored its addresses in `FILE`. Release 0.3.0 did not write that file.
    has_previous: bool,
    /// The controllers that this node would call.
    stored: BTreeMap<u64, NodeAddress>,
    has_other_brokers: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Decision {
    Start,
    /// The log names no other node, so there is no cluster to join by mistake. This node's address in the log
    /// is replaced by the given one.
    Move(NodeAddress),
    Refuse,
}

impl Start {
    fn decide(&self) -> Decision {
        let is_named = self.stored.values().any(|address| self.configured.contains(address));
        // Without the file or an own address, a mismatch proves nothing: bootstrap servers may be aliases, or
        // voters that have all been replaced since.
        let may_be_outdated = !self.has_previous && self.own.is_none();
        if self.stored.is_empty() || is_named || may_be_outdated {
            return Decision::Start;
        }
        let is_alone = !self.has_other_brokers && self.stored.keys().eq([&self.this]);
        let only = self.configured.first().filter(|_| self.configured.len() == 1);
        self.own.as_ref().or(only).filter(|_| is_alone).cloned().map_or(Decision::Refuse, Decision::Move)
    }

    /// Whether the settings only spell a stored address differently. On a cloned machine, the old and the new
    /// name of this node may both lead to itself, so its own address counts only if there is no other.
    async fn is_named_otherwise(&self) -> bool {
        let others = self.stored.iter().filter(|(id, _)| **id != self.this || self.stored.len() == 1);
        let stored = resolve(others.map(|(_, address)| address).collect()).await;
        !stored.is_disjoint(&resolve(self.configured.iter().collect()).await)
    }
}

/// Fails if the settings contradict the log. It must be called before Raft starts.
pub(crate) async fn check(
    options: &ControllerOptions,
    store: &mut LogStore,
    snapshots: &SnapshotStore,
) -> Result<(), StartError> {
    let configured = &options.bootstrap_servers.addresses;
    let path = options.log_dir.path().join(FILE);
    let bytes = read_file(&**options.log_dir.fs(), &path, FILE_BYTES_MAX).unwrap_or_default();
    let previous = NodeAddress::parse_list(String::from_utf8_lossy(&bytes).trim()).unwrap_or_default();
    if configured.is_empty() || previous == *configured {
        return Ok(());
    }
    if !previous.iter().any(|address| configured.contains(address)) {
        compare_with_log(options, !previous.is_empty(), store, snapshots).await?;
    }
    if let Err(error) = replace_file(&**options.log_dir.fs(), &path, (list(configured) + "\n").as_bytes()) {
        tracing::warn!(path = %path.display(), %error, "cannot store the addresses of the controllers");
    }
    Ok(())
}

async fn compare_with_log(
    options: &ControllerOptions,
    has_previous: bool,
    store: &mut LogStore,
    snapshots: &SnapshotStore,
) -> Result<(), StartError> {
    // If the log cannot be replayed, Raft fails at the same entry and reports the reason.
    let Ok((image, membership)) = replay(store, snapshots).await else { return Ok(()) };
    let this = raft_id(options.node_id.0);
    let configured = options.bootstrap_servers.addresses.clone();
    let own = options.voters.iter().find(|voter| voter.id == options.node_id);
    let own = own.map(|voter| voter.address.clone()).filter(|address| configured.contains(address));
    let stored = match &membership {
        Some(known) => {
            known.nodes().map(|(id, node)| (*id, NodeAddress::new(&node.host, node.port))).collect()
        }
        // The first voters may come from the disk too, if it was formatted with them.
        None => {
            let others = options.voters.iter().filter(|voter| voter.id != options.node_id);
            others.map(|voter| (raft_id(voter.id.0), voter.address.clone())).collect()
        }
    };
    let has_other_brokers = image.cluster.brokers().any(|broker| broker.id != options.node_id);
    let start = Start { this, configured, own, has_previous, stored, has_other_brokers };
    match start.decide() {
        Decision::Start => Ok(()),
        Decision::Move(address) => {
            let known = membership.as_ref().and_then(|known| known.get_node(&this));
            let known = known.cloned().unwrap_or_default();
            tracing::info!(%address, "the only node of this cluster has a new controller address");
            move_to(store, this, ControllerNode { host: address.host, port: address.port, ..known }).await
        }
        Decision::Refuse if start.is_named_otherwise().await => Ok(()),
        Decision::Refuse => Err(StartError::OtherAddresses {
            configured: list(&start.configured),
            stored: list(start.stored.values()),
        }),
    }
}

/// Appends the new membership of the only voter. No other log can have another entry at this index.
async fn move_to(store: &mut LogStore, this: u64, node: ControllerNode) -> Result<(), StartError> {
    let failed = |error: &dyn std::fmt::Display| StartError::Raft { reason: error.to_string() };
    let Some(last) = store.reader().last_log_id()? else { return Ok(()) };
    let membership = Membership::new(vec![BTreeSet::from([this])], BTreeMap::from([(this, node)]));
    let payload = EntryPayload::Membership(membership.map_err(|error| failed(&error))?);
    let entry = Entry { log_id: LogId { index: last.index + 1, ..last }, payload };
    store.blocking_append([entry]).await.map_err(|error| failed(&error))
}

/// A name that cannot be resolved adds nothing.
async fn resolve(addresses: Vec<&NodeAddress>) -> BTreeSet<SocketAddr> {
    let lookups =
        addresses.into_iter().map(|address| Resolver::system().resolve(&address.host, address.port));
    let found = join_all(lookups.collect::<Vec<_>>()).await;
    found.into_iter().flatten().flat_map(|addresses| addresses.sockets).collect()
}

fn list<'a>(addresses: impl IntoIterator<Item = &'a NodeAddress>) -> String {
    addresses.into_iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 1, with `controller.quorum.voters`. The ids count from 1 in both lists.
    fn start(configured: &str, stored: &str) -> Start {
        let configured = NodeAddress::parse_list(configured).unwrap();
        let stored = (1..).zip(NodeAddress::parse_list(stored).unwrap_or_default()).collect();
        let own = configured.first().cloned();
        Start { this: 1, configured, own, has_previous: true, stored, has_other_brokers: false }
    }

    #[test]
    fn a_controller_starts_only_if_its_settings_name_its_quorum_or_it_is_the_only_node() {
        let copy = start("x:1,y:1,z:1", "a:1,b:1,c:1");
        let single = start("x:1", "a:1");
        let moved = Decision::Move(NodeAddress::new("x", 1));
        for (start, expected) in [
            (start("a:1", ""), Decision::Start),
            (start("x:1,y:1,c:1", "a:1,b:1,c:1"), Decision::Start),
            (copy.clone(), Decision::Refuse),
            (start("x:1", "a:1,b:1,c:1"), Decision::Refuse),
            (Start { own: None, ..copy.clone() }, Decision::Refuse),
            (Start { has_previous: false, ..copy.clone() }, Decision::Refuse),
            (Start { has_previous: false, own: None, ..copy }, Decision::Start),
            (single.clone(), moved.clone()),
            (Start { own: None, ..single.clone() }, moved),
            (Start { own: None, ..start("x:1,y:1", "a:1") }, Decision::Refuse),
            (Start { has_other_brokers: true, ..single }, Decision::Refuse),
        ] {
            assert_eq!(start.decide(), expected, "{start:?}");
        }
    }

    #[tokio::test]
    async fn another_spelling_of_another_voter_names_the_quorum() {
        for (configured, stored, expected) in [
            ("localhost:1,localhost:2", "127.0.0.1:1,127.0.0.1:2", true),
            ("localhost:1,localhost:3", "127.0.0.1:1,127.0.0.1:2", false),
            ("localhost:1", "127.0.0.1:1", true),
        ] {
            assert_eq!(start(configured, stored).is_named_otherwise().await, expected, "{configured}");
        }
    }
}

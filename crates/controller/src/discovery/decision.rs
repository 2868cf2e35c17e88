//! Derives the voters from the responses of the bootstrap servers. A pure function.

use std::collections::{BTreeMap, BTreeSet};

use klamm_rpc::NodeAddress;

use crate::options::BootstrapServers;
use crate::raft::ControllerNode;

/// The response of one controller.
#[derive(Clone, Debug)]
pub(super) struct Identified {
    pub(super) id: u64,
    /// The voters in its log; empty if it has none.
    pub(super) voters: BTreeMap<u64, ControllerNode>,
    /// Its [`BootstrapServers::founders`].
    pub(super) founders: BTreeSet<String>,
}

/// Why the voters are still unknown.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("too few of them respond")]
    Silent,
    #[error("this controller only joins a quorum, and none of those that respond has one")]
    NoQuorum,
    #[error(
        "none of them has a quorum, and {address} has different settings; use one controller list on all"
    )]
    OtherSettings { address: NodeAddress },
    #[error("two of them are node {id}; list each controller once, and give each its own node.id")]
    Twice { id: u64 },
}

/// The voters for the node `this`. `responses` are in the order of the servers' addresses.
///
/// A list of bootstrap servers need not be complete. So the servers become founders only if all of them have
/// the same list and would found a quorum with it; otherwise two lists could lead to two quorums.
pub(super) fn decide<E>(
    this: u64,
    servers: &BootstrapServers,
    responses: &[Result<Identified, E>],
) -> Result<BTreeMap<u64, ControllerNode>, Obstacle> {
    let responded = || responses.iter().flatten();
    let known: BTreeMap<_, _> = responded().flat_map(|response| response.voters.clone()).collect();
    if !known.is_empty() {
        // A quorum without this node may have been created next to its own, and must not win by responding
        // first.
        let others = responded().filter(|response| response.id != this).count();
        let silent = responses.len() - responded().count();
        let is_trusted = known.contains_key(&this) || !servers.may_found || others > silent;
        return if is_trusted { Ok(known) } else { Err(Obstacle::Silent) };
    }
    if !servers.may_found {
        return Err(Obstacle::NoQuorum);
    }
    let mut founders = BTreeMap::new();
    for (address, response) in servers.addresses.iter().zip(responses) {
        let response = response.as_ref().map_err(|_| Obstacle::Silent)?;
        if response.founders != servers.founders() {
            return Err(Obstacle::OtherSettings { address: address.clone() });
        }
        // All founders must write the same first entry, so it has no directory ids.
        let node = ControllerNode { host: address.host.clone(), port: address.port, directory_id: [0; 16] };
        if founders.insert(response.id, node).is_some() {
            return Err(Obstacle::Twice { id: response.id });
        }
    }
    Ok(founders)
}

#[cfg(test)]
mod tests {
    use super::*;

    type Response = Result<Identified, ()>;

    fn servers(count: u16, may_found: bool) -> BootstrapServers {
        BootstrapServers {
            addresses: (1..=count).map(|port| NodeAddress::new("c", port)).collect(),
            may_found,
        }
    }

    fn blank(id: u64, its: &BootstrapServers) -> Response {
        Ok(Identified { id, voters: BTreeMap::new(), founders: its.founders() })
    }

    fn member(id: u64, voters: &[u64]) -> Response {
        let voters = voters.iter().map(|id| (*id, ControllerNode::default())).collect();
        Ok(Identified { id, voters, founders: BTreeSet::new() })
    }

    fn ids(this: u64, servers: &BootstrapServers, responses: &[Response]) -> Result<Vec<u64>, Obstacle> {
        decide(this, servers, responses).map(|voters| voters.into_keys().collect())
    }

    #[test]
    fn servers_are_founders_only_if_all_respond_with_the_same_list() {
        let three = servers(3, true);
        let with = |third| [blank(7, &three), blank(5, &three), third];
        let founders = decide(7, &three, &with(blank(9, &three))).unwrap();
        let ports: Vec<_> = founders.iter().map(|(id, node)| (*id, node.port)).collect();
        assert_eq!(ports, [(5, 2), (7, 1), (9, 3)]);

        assert_eq!(ids(7, &three, &with(Err(()))), Err(Obstacle::Silent));
        assert_eq!(ids(7, &three, &with(blank(5, &three))), Err(Obstacle::Twice { id: 5 }));
        for its in [servers(4, true), servers(3, false)] {
            let address = NodeAddress::new("c", 3);
            assert_eq!(ids(7, &three, &with(blank(9, &its))), Err(Obstacle::OtherSettings { address }));
        }
    }

    #[test]
    fn a_controller_that_only_joins_takes_the_first_quorum_and_creates_none() {
        let joining = servers(3, false);
        let all_blank = [1, 2, 3].map(|id| blank(id, &joining));
        assert_eq!(ids(2, &joining, &all_blank), Err(Obstacle::NoQuorum));
        assert_eq!(ids(2, &joining, &[member(1, &[1]), blank(2, &joining), Err(())]), Ok(vec![1]));
    }

    #[test]
    fn an_emptied_voter_does_not_take_a_quorum_without_it_from_a_minority() {
        let three = servers(3, true);
        let with = |first, third| [first, blank(2, &three), third];
        assert_eq!(ids(2, &three, &with(member(1, &[1, 2, 3]), Err(()))), Ok(vec![1, 2, 3]));
        assert_eq!(ids(2, &three, &with(member(1, &[1]), Err(()))), Err(Obstacle::Silent));
        // The recovery then asks all of them, and notices that there are two quorums.
        assert_eq!(ids(2, &three, &with(member(1, &[1]), member(3, &[2, 3]))), Ok(vec![1, 2, 3]));
    }
}

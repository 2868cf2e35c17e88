//! Chooses the controller to ask.

use klamm_rpc::{ControllerLocation, NodeAddress};

/// How many controllers are remembered; a quorum has three or five.
const NODES_MAX: usize = 16;

/// The known controllers, and which one is probably active.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Quorum {
    nodes: Vec<NodeAddress>,
    target: usize,
}

impl Quorum {
    /// The controllers at `nodes`. It is unknown which one is active. An empty list is replaced by an
    /// unreachable address.
    pub(super) fn new(mut nodes: Vec<NodeAddress>) -> Self {
        nodes.dedup();
        if nodes.is_empty() {
            nodes.push(NodeAddress::new("", 0));
        }
        Self { nodes, target: 0 }
    }

    /// The controller to ask.
    pub(super) fn target(&self) -> &NodeAddress {
        // The list is never empty, and the index is always taken modulo its length.
        &self.nodes[self.target]
    }

    /// The controller to ask, or the next one that is not among `avoided`. If all are avoided, returns the
    /// one that was added to `avoided` longest ago.
    pub(super) fn target_other_than(&self, avoided: &[NodeAddress]) -> &NodeAddress {
        let in_turn = self.nodes.iter().cycle().skip(self.target).take(self.nodes.len());
        let best = in_turn.min_by_key(|node| avoided.iter().rposition(|other| other == *node));
        best.unwrap_or_else(|| self.target())
    }

    pub(super) fn nodes(&self) -> &[NodeAddress] {
        &self.nodes
    }

    /// Records that `address` has responded as the active controller.
    pub(super) fn on_served(&mut self, address: &NodeAddress) {
        self.target = self.index_of(address);
    }

    /// Records that `asked` failed and possibly named the active controller. Returns whether another node was
    /// named. Does nothing if another caller has already switched because of the same failure.
    pub(super) fn on_failure(&mut self, asked: &NodeAddress, hint: Option<&ControllerLocation>) -> bool {
        if self.target() != asked {
            return true;
        }
        match hint {
            Some(location) if location.address != *asked => {
                self.target = self.index_of(&location.address);
                true
            }
            _ => {
                self.target = (self.target + 1) % self.nodes.len();
                false
            }
        }
    }

    pub(super) fn learn(&mut self, address: &NodeAddress) {
        if self.nodes.len() < NODES_MAX {
            self.index_of(address);
        }
    }

    fn index_of(&mut self, address: &NodeAddress) -> usize {
        if let Some(index) = self.nodes.iter().position(|node| node == address) {
            return index;
        }
        if self.nodes.len() >= NODES_MAX {
            // Remove the newest of the learned addresses. Configured ones stay.
            self.nodes.pop();
        }
        self.nodes.push(address.clone());
        self.nodes.len() - 1
    }
}

#[cfg(test)]
mod tests {
    use klamm_types::BrokerId;

    use super::*;

    fn node(number: u16) -> NodeAddress {
        NodeAddress::new("c", number)
    }

    fn hint(number: u16) -> ControllerLocation {
        ControllerLocation { node_id: BrokerId(number.into()), address: node(number) }
    }

    #[test]
    fn a_hint_does_not_lead_back_to_an_avoided_controller() {
        let mut quorum = Quorum::new(vec![node(1), node(2), node(3)]);
        quorum.on_failure(&node(1), Some(&hint(3)));
        assert_eq!(quorum.target_other_than(&[node(3)]), &node(1));
        assert_eq!(quorum.target_other_than(&[node(2)]), &node(3));
        assert_eq!(quorum.target_other_than(&[node(3), node(1)]), &node(2));
        assert_eq!(quorum.target_other_than(&[node(3), node(1), node(2), node(3)]), &node(1));
    }

    #[test]
    fn hints_are_followed_and_others_asked_in_turn() {
        let mut quorum = Quorum::new(vec![node(1), node(2), node(3)]);
        assert_eq!(quorum.target(), &node(1));
        assert!(!quorum.on_failure(&node(1), None));
        assert_eq!(quorum.target(), &node(2));
        assert!(quorum.on_failure(&node(2), Some(&hint(1))));
        assert_eq!(quorum.target(), &node(1));
        // A node that rejects the request and names itself does not know the active controller.
        assert!(!quorum.on_failure(&node(1), Some(&hint(1))));
        assert_eq!(quorum.target(), &node(2));
    }

    #[test]
    fn a_failure_that_others_have_met_before_moves_nothing() {
        let mut quorum = Quorum::new(vec![node(1), node(2), node(3)]);
        assert!(!quorum.on_failure(&node(1), None));
        assert!(quorum.on_failure(&node(1), None));
        assert_eq!(quorum.target(), &node(2));
    }

    #[test]
    fn unknown_controllers_are_learnt_up_to_a_limit() {
        let mut quorum = Quorum::new(vec![node(1)]);
        for number in 2..100 {
            let asked = quorum.target().clone();
            assert!(quorum.on_failure(&asked, Some(&hint(number))));
            assert_eq!(quorum.target(), &node(number));
        }
        assert_eq!(quorum.nodes.len(), NODES_MAX);
        let asked = quorum.target().clone();
        quorum.on_failure(&asked, None);
        assert_eq!(quorum.target(), &node(1));
    }

    #[test]
    fn without_controllers_the_address_is_unreachable() {
        let mut quorum = Quorum::new(Vec::new());
        let asked = quorum.target().clone();
        assert_eq!(asked.port, 0);
        assert!(!quorum.on_failure(&asked, None));
    }
}

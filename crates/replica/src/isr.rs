//! The in-sync set: the committed one, and at most one pending change (KIP-497).
//!
//! While a change is pending, the leader does not know whether the controller has applied it. So it waits for
//! all brokers that are in the set before or after the change: the **maximal** set. This guarantees that
//! every replica that the controller may elect has all committed records.
//!
//! ```text
//!              propose                         Accepted, or metadata with a higher partition epoch
//!  Committed ───────────▶ Pending{Sent} ──────────────────────────────────────────────▶ Committed
//!      ▲                   │  │   ▲ │ Fenced, InvalidUpdateVersion, Unknown, Invalid, NewLeaderElected
//!      │ IneligibleReplica │  │   │ └──────────────▶ Pending{AwaitingMetadata}
//!      │ to the only       │  │   │
//!      │ attempt           │  │   └─ resend the same ── Pending{RetryAt} ◀── Lost, NotController, StaleBrokerEpoch
//!      └───────────────────┘  │ IneligibleReplica after a lost attempt
//!                             └──▶ Pending{Withdraw}: propose the committed set under the same partition epoch
//! ```
//!
//! A lost attempt may still reach the controller, so the rejection of a later attempt does not prove that the
//! change is never applied: the ineligible replica may be eligible again when the lost attempt arrives. Only
//! another change under the same partition epoch rules that out. `Withdraw` proposes such a change.

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};

use klamm_types::{BrokerId, Timestamp};

use crate::effect::IsrProposal;
use crate::event::IsrError;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum IsrChange {
    /// Replicas join.
    Expand,
    /// Replicas leave.
    Shrink,
    /// The set stays the same. The accepted change invalidates an earlier proposal.
    Withdraw,
    /// The set stays the same. The leader confirms its log after an unclean election.
    ConfirmRecovery,
    /// The set stays the same. The leader has drained, and asks for the election of its successor.
    Transfer,
    /// The set stays the same. No replica outside it may be elected, because it lacks records with `acks=1`.
    ClearElr,
}

/// The state of a proposal's delivery.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Delivery {
    /// The proposal was sent, and has no response yet.
    Sent,
    /// The proposal was lost, or rejected by a node that could not decide. It is sent again at this time.
    RetryAt(Timestamp),
    /// The controller has decided. The metadata will show the result.
    AwaitingMetadata,
}

/// A pending change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PendingIsr {
    pub(crate) committed: BTreeSet<BrokerId>,
    pub(crate) maximal: BTreeSet<BrokerId>,
    pub(crate) change: IsrChange,
    pub(crate) proposal: IsrProposal,
    pub(crate) attempts: u32,
    pub(crate) delivery: Delivery,
}

/// The in-sync set as the leader sees it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum IsrState {
    /// No change is under way.
    Committed(BTreeSet<BrokerId>),
    /// One change is under way.
    Pending(PendingIsr),
}

/// What to do after a response to a proposal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ProposalOutcome {
    /// The change is not and will not be applied.
    RollBack,
    /// The change may still be applied: invalidate it.
    Withdraw,
    /// The controller has decided: wait for the metadata.
    AwaitMetadata,
    /// Wait for the metadata, and raise an alarm.
    AwaitMetadataAlarmed,
    /// The controller has not decided: send the same proposal again.
    Resend,
}

impl IsrState {
    /// The set in the metadata, as far as this leader knows.
    pub fn committed(&self) -> &BTreeSet<BrokerId> {
        match self {
            Self::Committed(members) => members,
            Self::Pending(pending) => &pending.committed,
        }
    }

    /// All brokers that are in the set before or after the pending change.
    pub fn maximal(&self) -> &BTreeSet<BrokerId> {
        match self {
            Self::Committed(members) => members,
            Self::Pending(pending) => &pending.maximal,
        }
    }

    /// The change under way.
    #[must_use]
    pub fn pending(&self) -> Option<&PendingIsr> {
        match self {
            Self::Committed(_) => None,
            Self::Pending(pending) => Some(pending),
        }
    }

    /// Starts a change.
    pub(crate) fn propose(&mut self, change: IsrChange, proposal: IsrProposal) {
        let proposed = proposal.members.iter().map(|member| member.broker);
        let maximal = self.maximal().iter().copied().chain(proposed).collect();
        if let Self::Pending(pending) = self {
            assert!(
                change == IsrChange::Withdraw,
                "one-isr-proposal: {change:?} proposed while {pending:?} is under way"
            );
        }
        let committed = self.committed().clone();
        let delivery = Delivery::Sent;
        *self = Self::Pending(PendingIsr { committed, maximal, change, proposal, attempts: 1, delivery });
    }
}

impl PendingIsr {
    pub fn change(&self) -> IsrChange {
        self.change
    }

    /// The proposal as sent.
    pub fn proposal(&self) -> &IsrProposal {
        &self.proposal
    }

    pub fn delivery(&self) -> Delivery {
        self.delivery
    }

    /// What to do after the controller rejected this proposal.
    pub(crate) fn classify(&self, rejection: IsrError) -> ProposalOutcome {
        match rejection {
            // An ineligible member of the committed set must have been removed from it since.
            IsrError::IneligibleReplica if self.change == IsrChange::Withdraw => {
                ProposalOutcome::AwaitMetadata
            }
            IsrError::IneligibleReplica if self.attempts == 1 => ProposalOutcome::RollBack,
            IsrError::IneligibleReplica => ProposalOutcome::Withdraw,
            IsrError::FencedLeaderEpoch
            | IsrError::InvalidUpdateVersion
            | IsrError::UnknownTopicOrPartition
            | IsrError::NewLeaderElected => ProposalOutcome::AwaitMetadata,
            IsrError::InvalidRequest => ProposalOutcome::AwaitMetadataAlarmed,
            IsrError::StaleBrokerEpoch | IsrError::NotController => ProposalOutcome::Resend,
        }
    }
}

/// Leaves out what only affects retry timing: the proposal's id, and how many attempts there were beyond one.
impl Hash for PendingIsr {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.committed.hash(state);
        self.maximal.hash(state);
        self.change.hash(state);
        let proposal = &self.proposal;
        (proposal.broker_epoch, proposal.leader_epoch, proposal.partition_epoch).hash(state);
        (&proposal.members, &proposal.drained).hash(state);
        (self.attempts > 1).hash(state);
        std::mem::discriminant(&self.delivery).hash(state);
    }
}

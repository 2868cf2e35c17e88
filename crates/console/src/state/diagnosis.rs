//! The findings of `klamm why`, and the planner's moves.

use std::sync::Arc;

use klamm_client::why::{Facts, Finding};
use klamm_client::{Admin, Plan, Reassignment};

use crate::failure::Failure;
use crate::html::text::now;
use crate::state::loader::Pace;
use crate::state::topic_list::Topics;

/// How many moves the page lists.
const MOVES_MAX: u32 = 20;

#[derive(Debug)]
pub(crate) struct Diagnosis {
    pub(crate) findings: Vec<Finding>,
    /// Whether findings may be missing because the user lacks a right. That is no fault of the cluster.
    pub(crate) is_denied: bool,
    /// `None` if the cluster has no planner, or it did not respond.
    pub(crate) plan: Option<Plan>,
    /// Only known while a replica is out of sync.
    pub(crate) reassignments: Vec<Reassignment>,
}

fn is_denial(finding: &Finding) -> bool {
    finding.code == "unseen"
        && finding.evidence.iter().any(|line| line.contains("CLUSTER_AUTHORIZATION_FAILED"))
}

impl Diagnosis {
    pub(crate) async fn load(admin: Admin, topics: Arc<Topics>, pace: Pace) -> Result<Self, Failure> {
        // The planner's forecast passes over all partitions.
        pace.count(topics.all.iter().map(|topic| topic.partitions.len()).sum());
        let facts = Facts::collect(&admin, topics.all.clone(), MOVES_MAX, now()).await?;
        let (denials, findings): (Vec<_>, Vec<_>) = facts.findings().into_iter().partition(is_denial);
        Ok(Self {
            findings,
            is_denied: !denials.is_empty(),
            plan: facts.plan.ok().flatten(),
            reassignments: facts.reassignments,
        })
    }
}

//! The settings of the active controller.

use std::sync::Arc;
use std::time::Duration;

use klamm_control::{ConfigSchema, ControlConfig};
use klamm_types::BrokerId;

#[derive(Clone)]
pub(crate) struct ActiveSettings {
    pub(crate) node_id: BrokerId,
    pub(crate) paths: crate::detection::Paths,
    pub(crate) control: ControlConfig,
    pub(crate) schema: Arc<dyn ConfigSchema + Send + Sync>,
    pub(crate) inter_broker_listener: Option<String>,
    pub(crate) leader_rebalance_enabled: bool,
    pub(crate) leader_rebalance_interval: Duration,
    pub(crate) leaderless_election_interval: Duration,
    /// How long a leader stays active without an acknowledgement by a quorum.
    pub(crate) lease: Duration,
}

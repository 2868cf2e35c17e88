//! The audit log of a node, which its roles share.

use klamm_config::{Key, keys};
use klamm_controller::ElectionObserver;
use klamm_security::audit::{AuditLog, ElectionEntry};
use klamm_types::{BrokerId, PartitionId, Timestamp, TopicName};

use crate::error::NodeError;
use crate::settings::node_config::NodeConfig;

const FILE: Key<Option<String>> = keys::KLAMM_AUDIT_LOG_FILE;

/// `None` if the settings name no file.
pub(crate) fn open(config: &NodeConfig) -> Result<Option<AuditLog>, NodeError> {
    let path = config.settings.get(FILE).filter(|path| !path.is_empty());
    let log = path.map(|path| AuditLog::open(path.into())).transpose();
    log.map_err(|error| NodeError::unfit(FILE.name(), format!("cannot be written: {error}")))
}

#[derive(Debug)]
pub(crate) struct ElectionAudit(pub(crate) AuditLog);

impl ElectionObserver for ElectionAudit {
    fn on_unclean_election(
        &self,
        topic: &TopicName,
        partition: PartitionId,
        leader: BrokerId,
        at: Timestamp,
    ) {
        self.0.record_election(&ElectionEntry {
            time_ms: at.0,
            topic: topic.as_str(),
            partition: partition.0,
            leader: leader.0,
        });
    }
}

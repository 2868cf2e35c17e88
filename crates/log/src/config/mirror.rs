//! The settings of a topic that mirrors another cluster. Only `klamm mirror` sets them, and they have no
//! defaults, so they are not in the table of definitions.

use std::sync::Arc;

use klamm_types::MirrorState;

use super::LogConfig;

/// Both fields are `None` unless the topic is or was a mirror, or recovers records.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MirrorConfig {
    /// `klamm.mirror.source` or `klamm.recovery.source`.
    pub source: Option<Arc<str>>,
    /// `klamm.mirror.state`.
    pub state: Option<MirrorState>,
}

impl MirrorConfig {
    /// Whether the topic only takes the records that `klamm tier recover` copies.
    pub fn is_recovery(&self) -> bool {
        self.source.is_some() && self.state.is_none()
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.state == Some(MirrorState::Stopped)
    }
}

impl LogConfig {
    /// Whether `retention.ms` and `retention.bytes` apply. A mirror keeps what its source keeps until it is
    /// stopped.
    pub fn has_retention(&self) -> bool {
        self.cleanup_policy.delete && self.mirror.state.is_none_or(|state| state == MirrorState::Stopped)
    }
}

//! Erases stray logs: with their topic, or when an operator asks for it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_log::{LogError, Stray};
use klamm_metadata::MetadataImage;
use klamm_types::TopicPartition;

use super::ReplicaManager;
use crate::blocking::run_blocking;

/// Why a stray log was not removed.
#[derive(Debug, thiserror::Error)]
pub enum StrayRemovalError {
    #[error("the broker has no such stray log")]
    Unknown,
    #[error("the broker is starting or stopping; try again when it is ready")]
    NotServing,
    #[error("{0} has no leader, so this log may be needed; resolve what `klamm why {0}` reports first")]
    Leaderless(TopicPartition),
    #[error(transparent)]
    Log(#[from] LogError),
}

impl ReplicaManager {
    /// Erases the strays of the topics that records have erased since the logs last followed the metadata. That
    /// includes the time for which this broker was down.
    pub(super) fn erase_strays_of_erased_topics(&self, image: &MetadataImage) {
        let earlier = self.followed_image.load();
        let now = self.context.clock.agreed().unwrap_or_else(|| self.context.clock.wall());
        for stray in self.logs().strays_of(|topic| image.erases_strays(topic, &earlier, now)) {
            if let Err(error) = self.erase_stray(&stray, "its topic was erased") {
                tracing::error!(path = %stray.path.display(), %error, "cannot delete stray log");
            }
        }
    }

    /// Durably deletes the stray log at `path`, or only checks that it may. No other path is accepted.
    pub async fn remove_stray(
        self: &Arc<Self>,
        path: PathBuf,
        validate_only: bool,
    ) -> Result<(), StrayRemovalError> {
        let manager = Arc::clone(self);
        let remove = move || -> Result<(), StrayRemovalError> {
            // New metadata may bring a stray back into service.
            let _applying = manager.applying.lock();
            let stray = manager.removable_stray(&path)?;
            if !validate_only {
                manager.erase_stray(&stray, "an administrator has asked for it")?;
            }
            Ok(())
        };
        run_blocking(remove).await.unwrap_or(Err(StrayRemovalError::NotServing))
    }

    pub fn strays(&self) -> Vec<Stray> {
        self.logs().strays()
    }

    fn removable_stray(&self, path: &Path) -> Result<Stray, StrayRemovalError> {
        if !self.is_caught_up() {
            return Err(StrayRemovalError::NotServing);
        }
        let stray =
            self.strays().into_iter().find(|stray| stray.path == path).ok_or(StrayRemovalError::Unknown)?;
        let image = self.image();
        if let Some((topic, at)) =
            stray.topic_id.and_then(|id| image.topics.topic(id)).zip(stray.partition.as_ref())
            && topic.partition(at.partition).is_some_and(|known| known.leader.is_none())
        {
            return Err(StrayRemovalError::Leaderless(TopicPartition::new(topic.name.clone(), at.partition)));
        }
        Ok(stray)
    }

    fn erase_stray(&self, stray: &Stray, reason: &str) -> Result<(), LogError> {
        self.logs().erase_stray(stray, self.context.clock.wall())?;
        tracing::info!(path = %stray.path.display(), bytes = stray.bytes, reason, "stray log deleted");
        Ok(())
    }
}

//! Deletes this broker's logs in the trash, oldest first, before a disk fills. It also reports logs that were
//! gone from the trash at the start.
//!
//! The controller learns of a loss before the logs are deleted, so that no undelete counts on them. Only if
//! the disk is already full are they deleted without a response of the controller.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_log::LogDir;
use klamm_metadata::{MetadataImage, topics_to_give_up};
use klamm_pb::controller::v1 as pb;
use klamm_pb::controller::v1::change_trash::Action;
use klamm_types::TopicId;

use super::client::{ControllerApi as _, ControllerClient, ControllerError};
use crate::ReplicaManager;
use crate::blocking::run_blocking;

/// How often the free space is checked while there are logs in the trash.
const INTERVAL: Duration = Duration::from_secs(1);
/// The timeout of a report, including the search for a controller.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether the controller has learned of the logs that were deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Reported {
    All,
    NotAll,
}

#[derive(Debug)]
pub(crate) struct TrashWatch {
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) client: ControllerClient,
}

impl TrashWatch {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let logs = &self.replicas.log_dirs().manager;
        // The registration under which the controller is known to have heard of all missing logs.
        let mut reported_in = None;
        loop {
            let epoch = Some(self.replicas.broker_epoch());
            if reported_in != epoch && self.replicas.is_caught_up() && self.report_missing().await {
                reported_in = epoch;
            }
            // A hung disk is skipped, since it would keep the other directories waiting.
            for (dir, _) in
                logs.directories().into_iter().filter(|(dir, _)| dir.check().is_ok() && !dir.is_avoided())
            {
                if self.make_room(dir).await == Reported::NotAll {
                    reported_in = None;
                }
            }
            tokio::time::sleep(INTERVAL).await;
            if reported_in == epoch && logs.trashed_topics().is_empty() {
                self.replicas.trash_changed().await;
            }
        }
    }

    /// Returns whether the controller knows of all missing logs.
    async fn report_missing(&self) -> bool {
        // The logs may be in a directory that is out of service, and the registration has said so.
        if !self.replicas.log_dirs().is_complete() {
            return true;
        }
        let replicas = Arc::clone(&self.replicas);
        let Ok(missing) = run_blocking(move || replicas.missing_from_trash()).await else { return false };
        for topic in missing {
            match self.report(&self.replicas.image(), topic, Action::LogsLostOn).await {
                Ok(()) => tracing::warn!(id = %topic, "logs of a deleted topic are missing from the trash"),
                Err(ControllerError::Rejected { .. }) => {}
                Err(_) => return false,
            }
        }
        true
    }

    async fn make_room(&self, dir: &Arc<LogDir>) -> Reported {
        let image = self.replicas.image();
        let sizes = self.replicas.trash_sizes(dir, &image);
        if sizes.is_empty() {
            return Reported::All;
        }
        let disk = Arc::clone(dir);
        let measure = move || (disk.fs().space(disk.path()), disk.missing_room().is_some());
        let Ok((Ok(Some(space)), is_full)) = run_blocking(measure).await else { return Reported::All };
        let mut has_controller = true;
        for topic in topics_to_give_up(space.total, space.available, &sizes) {
            if has_controller {
                match self.report(&image, topic, Action::LogsGivenUpOn).await {
                    Ok(()) => {}
                    // The topic has come back, or was erased.
                    Err(ControllerError::Rejected { .. }) => continue,
                    Err(_) => has_controller = false,
                }
            }
            if !has_controller && !is_full {
                return Reported::All;
            }
            self.give_up(topic).await;
        }
        if has_controller { Reported::All } else { Reported::NotAll }
    }

    /// Deletes the logs of `topic` and removes their files, so that the next check finds the space free.
    async fn give_up(&self, topic: TopicId) {
        let replicas = Arc::clone(&self.replicas);
        let remove = move || {
            let logs = &replicas.log_dirs().manager;
            replicas.give_up_trashed(topic);
            for (dir, _) in logs.directories().into_iter().filter(|(dir, _)| !dir.is_avoided()) {
                // The next tick repeats a removal that has failed, and logs the error.
                _ = logs.remove_due(dir, replicas.context.clock.wall(), &mut ());
            }
        };
        _ = run_blocking(remove).await;
    }

    async fn report(
        &self,
        image: &MetadataImage,
        topic: TopicId,
        action: fn(i32) -> Action,
    ) -> Result<(), ControllerError> {
        let Some(trashed) = image.trash.topic(topic) else { return Ok(()) };
        let change = pb::ChangeTrash {
            topic_id: Bytes::copy_from_slice(&topic.0),
            name: trashed.topic.name.to_string(),
            validate_only: false,
            action: Some(action(self.replicas.node_id().0)),
        };
        self.client.submit(pb::submit_request::Change::ChangeTrash(change), REQUEST_TIMEOUT).await.map(drop)
    }
}

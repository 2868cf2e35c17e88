//! Describes this broker's part of the trash: to the controller, which evicts empty topics first, and to a
//! client that wants to know whether a deletion can be undone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_log::LogDir;
use klamm_metadata::{MetadataImage, topics_to_give_up};
use klamm_types::{TopicId, TopicName};

use super::ReplicaManager;
use crate::blocking::run_blocking;

/// The room that one broker has for the logs of a topic in its trash.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TrashRoom {
    /// How full the fullest disk with records of the topic is, rounded up as by `df`.
    pub used_percent: u64,
    /// Whether the broker would erase the logs of the existing topic as soon as it is deleted.
    pub erases_at_once: bool,
}

impl ReplicaManager {
    /// The room for the existing and the deleted topics with these names, if the existing ones were deleted
    /// together. A name without records here is left out.
    pub async fn trash_room(
        self: &Arc<Self>,
        names: Vec<TopicName>,
    ) -> Option<BTreeMap<TopicName, TrashRoom>> {
        let manager = Arc::clone(self);
        let measure = move || {
            let image = manager.image();
            let mut rooms = BTreeMap::new();
            for (dir, state) in manager.logs().directories() {
                if state.is_ok() && !dir.is_avoided() {
                    manager.add_room_in(dir, &image, &names, &mut rooms);
                }
            }
            rooms
        };
        run_blocking(measure).await.ok()
    }

    /// The sizes of the deleted topics with records in `dir`, the oldest deletion first.
    pub(crate) fn trash_sizes(&self, dir: &LogDir, image: &MetadataImage) -> Vec<(TopicId, u64)> {
        let sizes = self.logs().trash_bytes(dir.path());
        let ids = image.trash.topics().map(|trashed| trashed.topic.id);
        ids.filter_map(|id| Some((id, *sizes.get(&id)?))).filter(|(_, bytes)| *bytes > 0).collect()
    }

    fn add_room_in(
        &self,
        dir: &LogDir,
        image: &MetadataImage,
        names: &[TopicName],
        rooms: &mut BTreeMap<TopicName, TrashRoom>,
    ) {
        let Ok(Some(space)) = dir.fs().space(dir.path()) else { return };
        let used_percent =
            space.total.saturating_sub(space.available).div_ceil(space.total.div_ceil(100).max(1));
        let mut wanted = BTreeSet::new();
        let existing = names.iter().filter(|name| wanted.insert(*name)).filter_map(|name| {
            let topic = image.topics.topic_by_name(name)?;
            let replicas = topic.partitions().filter_map(|(id, _)| self.partition(topic.id, id).ok());
            let here = replicas.filter(|replica| replica.log().log_dir().path() == dir.path());
            Some((topic.id, here.map(|replica| replica.log().size_bytes()).sum::<u64>()))
        });
        let mut sizes = self.trash_sizes(dir, image);
        sizes.extend(existing.filter(|(_, bytes)| *bytes > 0));
        let given_up = BTreeSet::from_iter(topics_to_give_up(space.total, space.available, &sizes));
        let topics = sizes.iter().filter_map(|(id, _)| image.live_or_trashed_topic(*id));
        for topic in topics.filter(|topic| wanted.contains(&topic.name)) {
            let room = rooms.entry(topic.name.clone()).or_default();
            room.used_percent = room.used_percent.max(used_percent);
            room.erases_at_once |= given_up.contains(&topic.id) && image.trash.topic(topic.id).is_none();
        }
    }

    /// The topics of a full trash that have records here, and those that are known to have none here.
    pub(crate) fn trash_contents(&self) -> (Vec<TopicId>, Vec<TopicId>) {
        let image = self.followed_image.load_full();
        if !image.trash.is_full() || !self.is_caught_up() {
            return (Vec::new(), Vec::new());
        }
        let has_records = |id: &TopicId| self.logs().trashed_logs(*id).iter().any(|log| log.bytes > 0);
        let (with_records, others) =
            image.trash.topics().map(|trashed| trashed.topic.id).partition(has_records);
        (with_records, if self.dirs.is_complete() { others } else { Vec::new() })
    }
}

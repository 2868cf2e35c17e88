//! What an undelete leaves in the metadata: the note of a topic that is back, and the pause of writes to a
//! topic that is about to be put aside. Both are settings of [`ConfigResource::Planner`].

use klamm_types::{LeaderEpoch, Timestamp, TopicId};

use crate::{ClusterStateKey, ConfigResource, MetadataImage, TopicImage};

/// The last return of a topic from the trash. A topic that is put aside passes through the trash too.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Undeletion {
    /// The controller's time, which is later than that of the topic's previous return.
    pub at: Timestamp,
    /// Whether another topic is known to have had its name meanwhile.
    pub name_was_reused: bool,
    /// The epoch with which all its partitions came back. Batches of lower epochs are from before the deletion.
    pub leader_epoch: LeaderEpoch,
    /// While this is set, no record is deleted for its age. The controller removes it at that time.
    pub retention_pause: Option<Timestamp>,
}

impl Undeletion {
    /// How long reads wait at most for the topic's groups to rejoin. This is the clients' default session timeout.
    pub const READ_PAUSE_MS_MAX: i64 = 45_000;

    /// Whether reads may still have to wait at `wall`, on a clock that may be behind the controller's.
    pub fn is_recent(self, wall: Timestamp) -> bool {
        wall.0.abs_diff(self.at.0) < Self::READ_PAUSE_MS_MAX.unsigned_abs()
    }

    pub(crate) fn value(self) -> String {
        let pause = self.retention_pause.map_or_else(|| "-".to_owned(), |end| end.0.to_string());
        format!("{} {} {} {pause}", self.at.0, self.name_was_reused, self.leader_epoch.0)
    }

    fn parse(value: &str) -> Option<Self> {
        let mut fields = value.split(' ');
        Some(Self {
            at: Timestamp(fields.next()?.parse().ok()?),
            name_was_reused: fields.next()?.parse().ok()?,
            leader_epoch: LeaderEpoch(fields.next()?.parse().ok()?),
            retention_pause: fields.next()?.parse().ok().map(Timestamp),
        })
    }
}

impl MetadataImage {
    pub fn undeletion(&self, topic: TopicId) -> Option<Undeletion> {
        // Most clusters have no such topic, and then no key is built.
        self.configs.state_names(ClusterStateKey::Undeleted).next()?;
        Undeletion::parse(
            self.configs.value(&ConfigResource::Planner, &ClusterStateKey::Undeleted.with(topic))?,
        )
    }

    pub fn undeletions(&self) -> impl Iterator<Item = (TopicId, Undeletion)> {
        let values = self.state_by_topic(ClusterStateKey::Undeleted);
        values.filter_map(|(topic, value)| Some((topic, Undeletion::parse(value)?)))
    }

    /// The last topic in the trash that had the name of `topic`, if `topic` is new and has not come back itself.
    pub fn deleted_namesake(&self, topic: &TopicImage) -> Option<&TopicImage> {
        let trashed = self.trash.topics().rfind(|trashed| trashed.topic.name == topic.name)?;
        self.undeletion(topic.id).is_none().then_some(&*trashed.topic)
    }

    /// When retention by time applies to the topic again, if an undelete has paused it.
    pub fn retention_pause(&self, topic: TopicId) -> Option<Timestamp> {
        self.undeletion(topic)?.retention_pause
    }

    /// The topics whose writes are paused, each with the time at which the controller ends that.
    pub fn write_pauses(&self) -> impl Iterator<Item = (TopicId, Timestamp)> {
        let values = self.state_by_topic(ClusterStateKey::WritePause);
        values.filter_map(|(topic, end)| Some((topic, Timestamp(end.parse().ok()?))))
    }

    /// Whether producers must wait, so that groups can finish the topic before it is put aside.
    pub fn pauses_writes(&self, topic: TopicId) -> bool {
        self.write_pauses().any(|(paused, _)| paused == topic)
    }

    fn state_by_topic(&self, kind: ClusterStateKey) -> impl Iterator<Item = (TopicId, &str)> {
        let stored = self.configs.of_planner(kind.text());
        stored.filter_map(move |(key, value)| Some((kind.name_in(key)?.parse().ok()?, value)))
    }
}

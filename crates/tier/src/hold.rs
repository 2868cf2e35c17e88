//! A *hold* keeps the leaders of a topic from deleting its dead objects while their records are recovered.
//!
//! It is the empty object `<topic id>/holds/<end>`. It ends by itself, so an abandoned recovery delays a
//! deletion only briefly.

use klamm_types::{Timestamp, TopicId};

use crate::store::{Store, StoreError};

const HOLD_MS_MIN: i64 = 30_000;
const HOLD_MS_MAX: i64 = 3_600_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Hold {
    topic: TopicId,
    end: Timestamp,
}

impl Hold {
    /// A hold for about the grace, or an hour if that is less. Its end is rounded up, so that renewals
    /// write few objects.
    pub fn new(topic: TopicId, now: Timestamp, grace_ms: i64) -> Self {
        let quarter = grace_ms.clamp(HOLD_MS_MIN, HOLD_MS_MAX) / 4;
        Self { topic, end: Timestamp((now.0 / quarter + 5) * quarter) }
    }

    pub fn key(self) -> String {
        format!("{}/holds/{}", self.topic, self.end.0)
    }

    pub fn parse(key: &str) -> Option<Self> {
        let (topic, end) = key.split_once("/holds/")?;
        Some(Self { topic: topic.parse().ok()?, end: Timestamp(end.parse().ok()?) })
    }

    /// A hold that ends in the far future was written with a wrong clock, and does not count.
    pub fn is_active(self, now: Timestamp) -> bool {
        (now..now.plus_millis(2 * HOLD_MS_MAX)).contains(&self.end)
    }

    pub async fn list(store: &Store, topic: TopicId) -> Result<Vec<Self>, StoreError> {
        let objects = store.list(&format!("{topic}/holds/")).await?;
        Ok(objects.iter().filter_map(|object| Self::parse(&object.key)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hold_lasts_an_hour_and_ends_by_itself() {
        let now = Timestamp(1_800_000_123_456);
        let hold = Hold::new(TopicId([7; 16]), now, 24 * HOLD_MS_MAX);
        assert_eq!(Hold::parse(&hold.key()), Some(hold));
        let active = [-1440, 0, 60, 76].map(|minutes| hold.is_active(now.plus_millis(minutes * 60_000)));
        assert_eq!(active, [false, true, true, false]);
    }
}

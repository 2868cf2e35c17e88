//! Topic names and the partitions they have.

use std::str::FromStr;
use std::sync::Arc;

use crate::PartitionId;

/// A topic's name: 1 to 249 characters of `[a-zA-Z0-9._-]`, but neither `.` nor `..`.
///
/// Such a name is safe as a part of a file name. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, derive_more::Display)]
pub struct TopicName(Arc<str>);

/// Why a text is not a [`TopicName`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TopicNameError {
    /// The text is empty.
    #[error("a topic name cannot be empty")]
    Empty,
    /// The text is `.` or `..`.
    #[error("a topic name cannot be '.' or '..'")]
    Dots,
    /// The text has this many characters, more than 249.
    #[error("a topic name has at most 249 characters, not {0}")]
    Length(usize),
    /// The text has this character, which is not of `[a-zA-Z0-9._-]`.
    #[error("a topic name is made of [a-zA-Z0-9._-], not '{}'", .0.escape_default())]
    Character(char),
}

impl TopicName {
    /// The most characters a name may have.
    pub const LEN_MAX: usize = 249;

    /// Checks `name` by Kafka's rules.
    pub fn new(name: &str) -> Result<Self, TopicNameError> {
        if name.is_empty() {
            return Err(TopicNameError::Empty);
        }
        if name == "." || name == ".." {
            return Err(TopicNameError::Dots);
        }
        let legal = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        if let Some(c) = name.chars().find(|c| !legal(c)) {
            return Err(TopicNameError::Character(c));
        }
        if name.len() > Self::LEN_MAX {
            return Err(TopicNameError::Length(name.len()));
        }
        Ok(Self(name.into()))
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for TopicName {
    type Err = TopicNameError;

    fn from_str(name: &str) -> Result<Self, TopicNameError> {
        Self::new(name)
    }
}

/// One partition of one topic. Its text form, `topic-partition`, names its directory on disk.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, derive_more::Display)]
#[display("{topic}-{partition}")]
pub struct TopicPartition {
    pub topic: TopicName,
    pub partition: PartitionId,
}

impl TopicPartition {
    pub fn new(topic: TopicName, partition: PartitionId) -> Self {
        Self { topic, partition }
    }

    /// Parses a directory name, `topic-partition`. `None` if it is not one: the number must be in canonical form (no
    /// sign, no leading zero), so that two directories never belong to the same partition.
    pub fn parse_dir_name(name: &str) -> Option<Self> {
        let (topic, number) = name.rsplit_once('-')?;
        let partition: i32 = number.parse().ok()?;
        let canonical = partition >= 0 && partition.to_string() == number;
        let topic = TopicName::new(topic).ok()?;
        canonical.then(|| Self::new(topic, PartitionId(partition)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_kafkas_rules() {
        for good in ["a", "orders", "__consumer_offsets", "a.b-c_D9", "...", &"x".repeat(249)] {
            assert_eq!(TopicName::new(good).map(|n| n.to_string()), Ok(good.to_owned()));
        }
        assert_eq!(TopicName::new(""), Err(TopicNameError::Empty));
        assert_eq!(TopicName::new(".."), Err(TopicNameError::Dots));
        assert_eq!(TopicName::new("a/b"), Err(TopicNameError::Character('/')));
        assert_eq!(TopicName::new("caf\u{e9}"), Err(TopicNameError::Character('\u{e9}')));
        assert_eq!(TopicName::new(&"x".repeat(250)), Err(TopicNameError::Length(250)));
    }

    #[test]
    fn a_directory_name_is_canonical() {
        let dir = TopicPartition::parse_dir_name("my-topic-12").unwrap();
        assert_eq!((dir.topic.as_str(), dir.partition), ("my-topic", PartitionId(12)));
        assert_eq!(dir.to_string(), "my-topic-12");
        for bad in ["topic", "topic-", "topic-01", "topic-+1", "-1", "t/x-1", "t-99999999999"] {
            assert_eq!(TopicPartition::parse_dir_name(bad), None, "{bad}");
        }
    }
}

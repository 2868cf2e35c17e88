//! The settings that decide whether a topic can take the dead letters of a share group. Brokers apply these
//! rules before each write, and tools apply them to warn early.

use klamm_types::TopicName;

/// The group's setting that names its dead-letter topic.
pub const GROUP_TOPIC: &str = "errors.deadletterqueue.topic.name";
/// The group's setting that gives a letter the key and value of its record.
pub const GROUP_COPIES: &str = "errors.deadletterqueue.copy.record.enable";
/// The topic's setting that accepts dead letters.
pub const TOPIC_ENABLE: &str = "errors.deadletterqueue.group.enable";
/// The broker's setting with which the names of dead-letter topics must begin.
pub const BROKER_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
/// The broker's setting that creates a missing dead-letter topic.
pub const BROKER_CREATES: &str = "errors.deadletterqueue.auto.create.topics.enable";

/// Why a topic gets no dead letters until an operator changes a setting or creates it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TopicProblem {
    #[error("{name:?} is not a legal name of a dead-letter topic; change {GROUP_TOPIC}")]
    IllegalName { name: String },
    #[error("the name of the topic {topic} does not begin with {prefix:?} ({BROKER_PREFIX})")]
    WrongPrefix { topic: TopicName, prefix: String },
    #[error("the topic {topic} does not exist; `{}` creates it", enabling("create", topic))]
    Missing { topic: TopicName },
    #[error("the topic {topic} does not accept dead letters; `{}` allows them", enabling("alter", topic))]
    NotEnabled { topic: TopicName },
}

impl TopicProblem {
    /// The command that solves the problem, unless the operator has to choose another name.
    pub fn command(&self) -> Option<String> {
        match self {
            Self::IllegalName { .. } | Self::WrongPrefix { .. } => None,
            Self::Missing { topic } => Some(enabling("create", topic)),
            Self::NotEnabled { topic } => Some(enabling("alter", topic)),
        }
    }
}

fn enabling(verb: &str, topic: &TopicName) -> String {
    format!("klamm topic {verb} {topic} --config {TOPIC_ENABLE}=true")
}

/// Checks the dead-letter topic `name`. `is_enabled` is its [`TOPIC_ENABLE`], or `None` if it does not exist.
///
/// No ACL applies to the broker's own writes, so the prefix and the topic's setting are all that keeps a
/// group from writing to any other topic.
pub fn check_topic(name: &str, prefix: &str, is_enabled: Option<bool>) -> Result<TopicName, TopicProblem> {
    let topic = TopicName::new(name).ok().filter(|_| !name.starts_with("__"));
    let topic = topic.ok_or_else(|| TopicProblem::IllegalName { name: name.chars().take(300).collect() })?;
    match is_enabled {
        _ if !name.starts_with(prefix) => Err(TopicProblem::WrongPrefix { topic, prefix: prefix.to_owned() }),
        None => Err(TopicProblem::Missing { topic }),
        Some(false) => Err(TopicProblem::NotEnabled { topic }),
        Some(true) => Ok(topic),
    }
}

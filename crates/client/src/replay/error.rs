//! The errors that end a replay.

use klamm_record::BuildError;
use klamm_types::TopicName;

use super::address::RecordAddress;
use crate::error::ClientError;
use crate::producer::ProduceError;

/// Why a replay has stopped. It is always safe to run it again.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReplayError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("the group {group} does not exist")]
    NoGroup { group: String },
    #[error("the group {group} is a {kind} group, and only share groups have dead letters")]
    NotShareGroup { group: String, kind: &'static str },
    #[error("the group {group} has no dead-letter topic")]
    NoTopic { group: String },
    #[error("the dead-letter topic {topic} does not exist")]
    MissingTopic { topic: String },
    /// The user lacks an ACL. The resource is written as `klamm acl` takes it.
    #[error("not authorized: the replay needs the permission {operation} on {resource}")]
    Denied { operation: &'static str, resource: String },
    #[error("the group has no dead letter for {0}")]
    NoLetter(RecordAddress),
    #[error("the topic name {0} is too long to derive a replay journal topic from it")]
    NameTooLong(TopicName),
    #[error("record {0} is not a replay journal entry that this version can read")]
    ForeignEntry(RecordAddress),
    #[error("cannot write the replay journal: {0}")]
    Journal(#[from] ProduceError),
    #[error("cannot build a batch: {0}")]
    Build(#[from] BuildError),
}

impl ReplayError {
    /// Wraps the error of a request that needs the permission `operation` on `topic`. A broker's refusal names
    /// neither of them.
    pub(super) fn of_topic(error: impl Into<Self>, operation: &'static str, topic: &TopicName) -> Self {
        error.into().needing(operation, format!("topic/{topic}"))
    }

    /// Wraps the error of a request that needs the permission `operation` on `group`.
    pub(super) fn of_group(error: ClientError, operation: &'static str, group: &str) -> Self {
        Self::Client(error).needing(operation, format!("group/{group}"))
    }

    fn needing(self, operation: &'static str, resource: String) -> Self {
        match &self {
            Self::Client(ClientError::Api(error))
            | Self::Journal(
                ProduceError::Rejected { error, .. }
                | ProduceError::Client { error: ClientError::Api(error), .. },
            ) if ClientError::Api(error.clone()).is_denied() => Self::Denied { operation, resource },
            _ => self,
        }
    }
}

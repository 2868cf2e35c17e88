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
    #[error("the group {group} has no dead-letter topic that exists")]
    NoTopic { group: String },
    #[error("the group has no dead letter for {0}")]
    NoLetter(RecordAddress),
    #[error("the name of the topic {0} is too long for a journal of replays")]
    NameTooLong(TopicName),
    #[error("the record {0} is no entry of a journal of replays that this version can read")]
    ForeignEntry(RecordAddress),
    #[error("cannot write the journal of replays: {0}")]
    Journal(#[from] ProduceError),
    #[error("cannot build a batch: {0}")]
    Build(#[from] BuildError),
}

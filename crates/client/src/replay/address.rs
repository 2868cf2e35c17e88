//! The name of one record, such as `jobs-0:17`.

use std::fmt;
use std::str::FromStr;

use klamm_types::{Offset, TopicPartition};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordAddress {
    pub partition: TopicPartition,
    pub offset: Offset,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("write TOPIC-PARTITION:OFFSET, such as jobs-0:17")]
pub struct ParseRecordAddressError;

impl FromStr for RecordAddress {
    type Err = ParseRecordAddressError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (partition, offset) = text.rsplit_once(':')?;
            let offset = Offset(offset.parse().ok().filter(|offset| *offset >= 0)?);
            Some(Self { partition: TopicPartition::parse_dir_name(partition)?, offset })
        };
        parse().ok_or(ParseRecordAddressError)
    }
}

impl fmt::Display for RecordAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.partition, self.offset)
    }
}

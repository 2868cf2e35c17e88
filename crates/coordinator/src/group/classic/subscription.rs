//! Decodes the topics in a consumer's subscription and assignment.

use std::collections::BTreeSet;

use klamm_protocol::{Budget, DecodeError, Reader};
use klamm_types::TopicName;

/// The protocol type of consumers. For other types, only the clients can decode the subscription.
pub(super) const CONSUMER_PROTOCOL_TYPE: &str = "consumer";

/// The topics of a consumer's subscription, or `None` if it cannot be decoded.
///
/// Every version of the format starts with the version number and the topics. Later versions only append
/// fields.
pub(super) fn topics(subscription: &[u8]) -> Option<BTreeSet<TopicName>> {
    let mut reader = Reader::new(subscription, Budget::for_request(subscription.len()));
    let names: Result<Vec<String>, DecodeError> = (|| {
        reader.int16()?;
        reader.array(false, 2, |reader| reader.string(false))
    })();
    // Ignore invalid topic names, since no such topic can exist.
    names.ok().map(|names| names.iter().filter_map(|name| TopicName::new(name).ok()).collect())
}

/// Whether a consumer's assignment has partitions of `topic`, or `None` if it cannot be decoded.
pub(super) fn assigns(assignment: &[u8], topic: &TopicName) -> Option<bool> {
    if assignment.is_empty() {
        return Some(false);
    }
    let mut reader = Reader::new(assignment, Budget::for_request(assignment.len()));
    reader.int16().ok()?;
    let matches = reader.array(false, 6, |reader| {
        let name = reader.string(false)?;
        let partitions = reader.array(false, 4, Reader::int32)?;
        Ok(name == topic.as_str() && !partitions.is_empty())
    });
    Some(matches.ok()?.contains(&true))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_is_assigned_if_it_has_partitions() {
        let assignment = b"\0\x01\0\0\0\x02\0\x01t\0\0\0\x01\0\0\0\x07\0\x01u\0\0\0\0\xff\xff\xff\xff";
        let found = ["t", "u", "v"].map(|name| assigns(assignment, &TopicName::new(name).unwrap()));
        assert_eq!(found, [Some(true), Some(false), Some(false)]);
    }
}

//! Decodes the topics in a consumer's subscription.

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

//! Encodes the results of a large DescribeConfigs response one by one.
//!
//! The structures of a topic's settings take ten times their encoded size. Also, most topics have the same settings,
//! which a response keeps only once.

use std::collections::HashSet;

use bytes::Bytes;
use klamm_protocol::messages::DescribeConfigsResponse;
use klamm_protocol::messages::describe_configs_response::DescribeConfigsResult;
use klamm_protocol::{Budget, EncodedItems, Reader, Writer};

const FLEXIBLE_SINCE: i16 = 4;

#[derive(Default)]
pub(super) struct EncodedResults {
    pub(super) items: EncodedItems,
    /// The memory that they take.
    pub(super) bytes: usize,
    distinct_settings: HashSet<Bytes>,
}

impl EncodedResults {
    /// Returns `None` if the result cannot be encoded.
    pub(super) fn push(&mut self, version: i16, result: DescribeConfigsResult) -> Option<()> {
        let mut writer = Writer::new();
        DescribeConfigsResponse { throttle_time_ms: 0, results: vec![result] }
            .encode(version, &mut writer)
            .ok()?;
        let encoded = writer.finish().ok()?;
        self.items.errors.extend(encoded.errors());
        let response = encoded.into_bytes().ok()?;
        let (resource, settings) = split_only_result(&response, version >= FLEXIBLE_SINCE)?;
        if !self.distinct_settings.contains(settings) {
            self.bytes += settings.len();
            self.distinct_settings.insert(Bytes::copy_from_slice(settings));
        }
        self.bytes += resource.len();
        self.items
            .pieces
            .extend([Bytes::copy_from_slice(resource), self.distinct_settings.get(settings)?.clone()]);
        self.items.count += 1;
        Some(())
    }
}

/// The bytes of the result up to its resource name, and those after it.
fn split_only_result(response: &[u8], is_flexible: bool) -> Option<(&[u8], &[u8])> {
    let mut reader = Reader::new(response, Budget::for_response(response.len()));
    let _throttle_time = reader.int32().ok()?;
    let _count = reader.length(is_flexible).ok()?;
    let start = reader.position();
    let _error = (reader.int16().ok()?, reader.optional_string(is_flexible).ok()?);
    let _resource = (reader.int8().ok()?, reader.string(is_flexible).ok()?);
    // A flexible response ends with its own empty tagged section.
    response
        .get(start..response.len() - usize::from(is_flexible))?
        .split_at_checked(reader.position() - start)
}

#[cfg(test)]
mod tests {
    use klamm_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;

    use super::*;

    #[test]
    fn the_response_is_the_same_and_equal_settings_are_kept_once() {
        let result = |number: i16| DescribeConfigsResult {
            error_code: number % 2,
            resource_name: number.to_string(),
            configs: vec![DescribeConfigsResourceResult {
                name: (number % 3).to_string().repeat(2_000),
                ..Default::default()
            }],
            ..Default::default()
        };
        for version in 1..=4 {
            let encode = |count, items| {
                let mut writer = Writer::new();
                writer.extend_next_array(items);
                let results = (0..count).map(result).collect();
                DescribeConfigsResponse { throttle_time_ms: 7, results }
                    .encode(version, &mut writer)
                    .unwrap();
                let encoded = writer.finish().unwrap();
                (encoded.errors().to_vec(), encoded.into_bytes().unwrap())
            };
            let mut rest = EncodedResults::default();
            (2..200).for_each(|number| rest.push(version, result(number)).unwrap());
            assert!(rest.bytes < 10_000, "{}", rest.bytes);
            assert!(encode(2, rest.items) == encode(200, EncodedItems::default()));
        }
    }
}

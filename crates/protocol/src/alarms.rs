//! How the fields of alarms and a filter for them travel in DescribeConfigs.
//!
//! An alarm is an entry: its code is the name, its message the value, and its start in milliseconds the
//! documentation. Its fields are the entry's synonyms.

use std::ops::Range;

use klamm_types::{AlarmFields, AlarmFilter, AlarmSeverity, Offset, TopicPartition};

use crate::messages::describe_configs_response::DescribeConfigsSynonym;

const SEVERITY: &str = "severity";
const PARTITION: &str = "partition";
const OFFSETS: &str = "offsets";
const GROUP: &str = "group";
const COMMAND: &str = "command";
const FAILING: &str = "failing";
const AT_RISK: &str = "at-risk";
const WARNING: &str = "warning";

/// The severity is always sent, so that a client can judge a code that is newer than the client.
pub fn encode_fields(severity: AlarmSeverity, fields: AlarmFields) -> Vec<DescribeConfigsSynonym> {
    let AlarmFields { partition, offsets, group, command } = fields;
    let severity = match severity {
        AlarmSeverity::Failing => FAILING,
        AlarmSeverity::AtRisk => AT_RISK,
        AlarmSeverity::Warning => WARNING,
    };
    let values = [
        (SEVERITY, Some(severity.to_owned())),
        (PARTITION, partition.map(|partition| partition.to_string())),
        (OFFSETS, offsets.map(|offsets| format!("{}..{}", offsets.start, offsets.end))),
        (GROUP, group),
        (COMMAND, command),
    ];
    let present = values.into_iter().filter(|(_, value)| value.is_some());
    present.map(|(name, value)| DescribeConfigsSynonym { name: name.to_owned(), value, source: 0 }).collect()
}

/// Unknown fields are skipped.
pub fn decode_fields(synonyms: &[DescribeConfigsSynonym]) -> (AlarmSeverity, AlarmFields) {
    let value = |name: &str| synonyms.iter().find(|synonym| synonym.name == name)?.value.as_deref();
    let severity = match value(SEVERITY) {
        Some(FAILING) => AlarmSeverity::Failing,
        Some(WARNING) => AlarmSeverity::Warning,
        _ => AlarmSeverity::AtRisk,
    };
    let fields = AlarmFields {
        partition: value(PARTITION).and_then(TopicPartition::parse_dir_name),
        offsets: value(OFFSETS).and_then(decode_offsets),
        group: value(GROUP).map(str::to_owned),
        command: value(COMMAND).map(str::to_owned),
    };
    (severity, fields)
}

/// Parses `START..END`.
fn decode_offsets(text: &str) -> Option<Range<Offset>> {
    let (start, end) = text.split_once("..")?;
    Some(Offset(start.parse().ok()?)..Offset(end.parse().ok()?))
}

/// Returns the keys of the resource.
pub fn encode_filter(filter: &AlarmFilter) -> Vec<String> {
    let partitions = filter.partitions.iter().map(|partition| format!("{PARTITION}={partition}"));
    let group = filter.group.iter().map(|group| format!("{GROUP}={group}"));
    partitions.chain(group).collect()
}

/// Returns `None` if the keys name neither a partition nor a group.
pub fn decode_filter(keys: &[String]) -> Option<AlarmFilter> {
    let mut filter = AlarmFilter::default();
    for key in keys {
        match key.split_once('=') {
            Some((PARTITION, name)) => filter.partitions.extend(TopicPartition::parse_dir_name(name)),
            Some((GROUP, name)) => filter.group = Some(name.to_owned()),
            _ => {}
        }
    }
    (filter != AlarmFilter::default()).then_some(filter)
}

//! A broker's alarms as entries of a DescribeConfigs response.
//!
//! A resource type of our own needs no API that Kafka lacks, and other clients never see it.

use std::collections::BTreeMap;

use klamm_broker::Broker;
use klamm_protocol::alarms::encode_fields;
use klamm_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use klamm_types::{Alarm, AlarmCode, AlarmFilter, Timestamp};

/// How many alarms with one code are listed. One more entry counts the others.
const LISTED_MAX: usize = 20;

/// The source of a broker's active alarms.
pub trait Alarms: Send + Sync + 'static {
    fn active(&self) -> Vec<Alarm>;

    /// Since when there have been alarms with this code, at least.
    fn since(&self, _code: AlarmCode) -> Option<Timestamp> {
        None
    }
}

impl Alarms for Broker {
    fn active(&self) -> Vec<Alarm> {
        self.alarms()
    }

    fn since(&self, code: AlarmCode) -> Option<Timestamp> {
        self.alarm_since(code)
    }
}

/// A fixed list.
impl Alarms for Vec<Alarm> {
    fn active(&self) -> Vec<Alarm> {
        self.clone()
    }
}

/// One [entry](klamm_protocol::alarms) for each alarm that `filter` selects. The filter comes before the
/// limit, so a client can get the alarms of any partition.
pub(crate) fn entries(
    alarms: &dyn Alarms,
    filter: Option<&AlarmFilter>,
) -> Vec<DescribeConfigsResourceResult> {
    let mut by_code: BTreeMap<AlarmCode, Vec<Alarm>> = BTreeMap::new();
    for alarm in alarms.active() {
        if filter.is_none_or(|filter| filter.matches(alarm.code, &alarm.fields)) {
            by_code.entry(alarm.code).or_default().push(alarm);
        }
    }
    let mut entries = Vec::new();
    for (code, mut alike) in by_code {
        alike.sort_unstable_by(|one, other| one.message.cmp(&other.message));
        if alike.len() > LISTED_MAX {
            let others = alike.split_off(LISTED_MAX).len();
            alike.push(Alarm::new(code, format!("{others} more alarms of this kind")));
        }
        entries.extend(alike.into_iter().map(|alarm| DescribeConfigsResourceResult {
            name: code.name().to_owned(),
            value: Some(alarm.message),
            read_only: true,
            synonyms: encode_fields(code.severity(), alarm.fields),
            documentation: alarms.since(code).map(|since| since.0.to_string()),
            ..DescribeConfigsResourceResult::default()
        }));
    }
    entries
}

#[cfg(test)]
mod tests {
    use klamm_protocol::alarms::{decode_fields, decode_filter, encode_filter};
    use klamm_types::{AlarmSeverity, Offset, TopicPartition};

    use super::*;

    fn partition(index: i64) -> TopicPartition {
        TopicPartition::parse_dir_name(&format!("t-{index}")).unwrap()
    }

    fn damaged(index: i64) -> Alarm {
        let alarm = Alarm::new(AlarmCode::NoSoundCopy, format!("log {index:04}"));
        alarm.with_partition(partition(index)).with_offsets(Offset(index)..Offset(index + 2))
    }

    #[test]
    fn many_alarms_of_one_kind_are_counted_instead_of_listed() {
        let listed = entries(&(0..1000).map(damaged).collect::<Vec<_>>(), None);
        assert_eq!(listed.len(), LISTED_MAX + 1);
        assert_eq!(
            (listed[0].name.as_str(), listed[0].value.as_deref()),
            ("no-sound-copy", Some("log 0000"))
        );
        assert_eq!(listed[LISTED_MAX].value.as_deref(), Some("980 more alarms of this kind"));
    }

    #[test]
    fn a_filter_finds_its_partition_beyond_the_limit_and_keeps_the_alarms_of_the_broker() {
        let overloaded = Alarm::new(AlarmCode::Overloaded, "busy".to_owned()).with_command("klamm top");
        let alarms: Vec<_> = (0..25).map(damaged).chain([overloaded.clone()]).collect();
        for index in 0..25 {
            let filter = AlarmFilter { partitions: [partition(index)].into(), group: Some("a=b".to_owned()) };
            assert_eq!(decode_filter(&encode_filter(&filter)).as_ref(), Some(&filter));
            let listed = entries(&alarms, Some(&filter));
            assert_eq!(
                Vec::from_iter(listed.iter().map(|entry| decode_fields(&entry.synonyms))),
                [
                    (AlarmSeverity::Failing, damaged(index).fields),
                    (AlarmSeverity::Warning, overloaded.fields.clone())
                ]
            );
        }
    }
}

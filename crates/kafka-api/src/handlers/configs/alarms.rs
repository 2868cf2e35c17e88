//! A broker's alarms as entries of a DescribeConfigs response.
//!
//! A resource type of our own needs no API that Kafka lacks, and other clients never see it.

use std::collections::BTreeMap;

use klamm_broker::Broker;
use klamm_broker::alarms::{Alarm, AlarmCode};
use klamm_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use klamm_types::Timestamp;

/// The resource type, with a broker's id as the name. Kafka's own types are powers of two.
pub(crate) const RESOURCE_TYPE: i8 = 107;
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

/// One entry for each alarm: its code is the name, its message the value, and its start in milliseconds the documentation.
pub(crate) fn entries(alarms: &dyn Alarms) -> Vec<DescribeConfigsResourceResult> {
    let mut by_code: BTreeMap<AlarmCode, Vec<String>> = BTreeMap::new();
    for Alarm { code, message } in alarms.active() {
        by_code.entry(code).or_default().push(message);
    }
    let mut entries = Vec::new();
    for (code, mut messages) in by_code {
        messages.sort_unstable();
        if messages.len() > LISTED_MAX {
            let others = messages.split_off(LISTED_MAX).len();
            messages.push(format!("{others} more alarms of this kind"));
        }
        entries.extend(messages.into_iter().map(|message| DescribeConfigsResourceResult {
            name: code.name().to_owned(),
            value: Some(message),
            read_only: true,
            documentation: alarms.since(code).map(|since| since.0.to_string()),
            ..DescribeConfigsResourceResult::default()
        }));
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_alarms_of_one_kind_are_counted_instead_of_listed() {
        let alarm = |index| Alarm { code: AlarmCode::ReplicaOffline, message: format!("t-{index:04}") };
        let listed = entries(&(0..1000).map(alarm).collect::<Vec<_>>());
        assert_eq!(listed.len(), LISTED_MAX + 1);
        assert_eq!(
            (listed[0].name.as_str(), listed[0].value.as_deref()),
            ("replica-offline", Some("t-0000"))
        );
        assert_eq!(listed[LISTED_MAX].value.as_deref(), Some("980 more alarms of this kind"));
    }
}

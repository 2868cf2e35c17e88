//! The settings of a group (resource type GROUP), and the brokers' limits for them.
//!
//! Brokers have a default for each, named with the prefix `group.`, and for some a minimum and a maximum. New
//! values outside these limits are rejected. A value that was set under other limits is clamped when it is
//! used, as in Kafka.

use std::collections::BTreeMap;

use crate::dead_letters::GROUP_TOPIC;
use crate::resolve::resolve_own;
use crate::{BrokerLayers, DynamicValues, Resolved, Setting, Source, Table, Value, ValueError};

/// The kinds of groups with sessions, as the names of their settings begin.
const KINDS: [&str; 3] = ["consumer", "share", "streams"];
/// The setting that limits the locks of one member of a share group.
pub const MEMBER_LOCKS_SETTING: &str = "klamm.share.member.max.record.locks";

/// The smallest and the greatest value of a group's setting, where brokers set one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Bounds {
    least: Option<i64>,
    most: Option<i64>,
}

impl Bounds {
    /// `group.consumer.min.session.timeout.ms` and `group.consumer.max.session.timeout.ms` for
    /// `consumer.session.timeout.ms`.
    fn of(name: &str, layers: BrokerLayers<'_>) -> Self {
        let bound = |end: &str| {
            let (kind, rest) = name.split_once('.')?;
            let rest = rest.strip_prefix("num.").unwrap_or(rest);
            number(&layers.resolve(Table::Server.find(&format!("group.{kind}.{end}.{rest}"))?))
        };
        Self { least: bound("min"), most: bound("max") }
    }

    fn hold(self, number: i64) -> i64 {
        let number = self.most.map_or(number, |most| number.min(most));
        self.least.map_or(number, |least| number.max(least))
    }

    fn text(self) -> String {
        match (self.least, self.most) {
            (Some(least), Some(most)) => format!("from {least} to {most}"),
            (Some(least), None) => format!("at least {least}"),
            (None, Some(most)) => format!("at most {most}"),
            (None, None) => "any number".to_owned(),
        }
    }
}

fn number(resolved: &Resolved) -> Option<i64> {
    resolved.value.as_ref()?.trim().parse().ok()
}

/// A group's setting as it was set, or the brokers' default for all groups.
pub fn resolve_group(
    setting: &'static Setting,
    own: &dyn DynamicValues,
    layers: BrokerLayers<'_>,
) -> Resolved {
    let mut resolved = resolve_own(setting, own);
    if let Some(server) = Table::Server.find(&format!("group.{}", setting.name)) {
        let default = layers.resolve(server);
        if resolved.source != Source::Resource {
            (resolved.value, resolved.source) = (default.value, default.source);
        }
        resolved.candidates.retain(|candidate| candidate.source == Source::Resource);
        resolved.candidates.extend(default.candidates);
    }
    resolved
}

/// The effective value of a group's setting for its coordinator, clamped to the broker's current limits. `None` if
/// there is no such setting, or it is `null`.
pub fn effective_group_value(name: &str, own: &dyn DynamicValues, layers: BrokerLayers<'_>) -> Option<Value> {
    let setting = Table::Group.find(name)?;
    let value = setting.parse(&resolve_group(setting, own, layers).value?).ok()?;
    Some(match value {
        Value::Integer(number) => Value::Integer(Bounds::of(name, layers).hold(number)),
        other => other,
    })
}

/// Checks all settings that a group would have of its own, each of them legal by itself.
///
/// # Errors
/// The first that is outside the brokers' limits, or does not go together with another.
pub fn check_group_settings(
    settings: &BTreeMap<String, String>,
    layers: BrokerLayers<'_>,
) -> Result<(), ValueError> {
    for (name, text) in settings {
        let Some(setting) = Table::Group.find(name) else { continue };
        let reject = |allowed| Err(ValueError { name: setting.name, value: ValueError::cut(text), allowed });
        match setting.parse(text)? {
            Value::Integer(number) => {
                let bounds = Bounds::of(name, layers);
                if bounds.hold(number) != number {
                    return reject(bounds.text());
                }
            }
            Value::List(items) if has_duplicates(&items) => {
                return reject("a list without duplicates".to_owned());
            }
            _ if name == GROUP_TOPIC && text.trim().starts_with("__") => {
                return reject(
                    "a name that does not begin with __, as those of internal topics do".to_owned(),
                );
            }
            _ => {}
        }
    }
    KINDS.into_iter().try_for_each(|kind| check_session(kind, settings, layers))
}

fn has_duplicates(items: &[String]) -> bool {
    items.iter().enumerate().any(|(i, item)| items.iter().take(i).any(|earlier| earlier == item))
}

/// A session must outlive the time between two heartbeats.
fn check_session(
    kind: &str,
    settings: &BTreeMap<String, String>,
    layers: BrokerLayers<'_>,
) -> Result<(), ValueError> {
    let (session, heartbeat) =
        (format!("{kind}.session.timeout.ms"), format!("{kind}.heartbeat.interval.ms"));
    if !settings.contains_key(&session) && !settings.contains_key(&heartbeat) {
        return Ok(());
    }
    let value = |name: &str| {
        let setting = Table::Group.find(name)?;
        Some((setting, number(&resolve_group(setting, settings, layers))?))
    };
    match (value(&session), value(&heartbeat)) {
        (Some((setting, timeout)), Some((_, interval))) if timeout <= interval => Err(ValueError {
            name: setting.name,
            value: timeout.to_string(),
            allowed: format!("greater than {heartbeat} ({interval})"),
        }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ServerSettings;

    fn started_with(given: &[(&str, &str)]) -> ServerSettings {
        let mut settings = ServerSettings::default();
        for (name, value) in given {
            settings.set(name, value).unwrap();
        }
        settings
    }

    fn layers(started_with: &ServerSettings) -> BrokerLayers<'_> {
        BrokerLayers { own: &(), all: &(), started_with }
    }

    /// Compared with Kafka 4.4.0.
    #[test]
    fn values_outside_the_brokers_limits_are_refused() {
        let defaults = started_with(&[]);
        let check = |name: &str, value: &str| {
            let settings = BTreeMap::from([(name.to_owned(), value.to_owned())]);
            check_group_settings(&settings, layers(&defaults)).map_err(|error| error.allowed)
        };
        for (name, least, most) in [
            ("consumer.session.timeout.ms", 45_000, 60_000),
            ("consumer.heartbeat.interval.ms", 5_000, 15_000),
            ("consumer.assignment.interval.ms", 0, 15_000),
            ("share.session.timeout.ms", 45_000, 60_000),
            ("share.record.lock.duration.ms", 15_000, 60_000),
            ("share.delivery.count.limit", 2, 10),
            ("share.partition.max.record.locks", 100, 4_000),
            ("streams.heartbeat.interval.ms", 5_000, 15_000),
        ] {
            assert_eq!(check(name, &least.to_string()), Ok(()), "{name}");
            assert_eq!(check(name, &most.to_string()), Ok(()), "{name}");
            assert_eq!(
                check(name, &(most + 1).to_string()),
                Err(format!("from {least} to {most}")),
                "{name}"
            );
            assert!(check(name, &(least - 1).to_string()).is_err(), "{name}");
        }
        assert_eq!(check("streams.num.standby.replicas", "3"), Err("at most 2".to_owned()));
        assert_eq!(check("streams.num.warmup.replicas", "21"), Err("at most 20".to_owned()));
        assert_eq!(check("streams.task.offset.interval.ms", "14999"), Err("at least 15000".to_owned()));
        assert_eq!(check("streams.initial.rebalance.delay.ms", "100000000"), Ok(()));
        assert!(check("streams.rack.aware.assignment.tags", "a,b").is_ok());
        assert!(check("streams.rack.aware.assignment.tags", "a,a").is_err());
        assert!(check(GROUP_TOPIC, "__consumer_offsets").is_err());
        assert_eq!(check(GROUP_TOPIC, "without-the-prefix"), Ok(()));
        assert_eq!(check("share.auto.offset.reset", "by_duration:PT1H"), Ok(()));
    }

    #[test]
    fn a_session_outlives_the_heartbeats() {
        let short = started_with(&[
            ("group.consumer.min.session.timeout.ms", "1000"),
            ("group.consumer.session.timeout.ms", "2000"),
            ("group.consumer.min.heartbeat.interval.ms", "1000"),
            ("group.consumer.heartbeat.interval.ms", "1500"),
        ]);
        let check = |given: &[(&str, &str)]| {
            let given = given.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            check_group_settings(&given.collect(), layers(&short)).is_ok()
        };
        let (session, heartbeat) = ("consumer.session.timeout.ms", "consumer.heartbeat.interval.ms");
        assert!(!check(&[(session, "1500")]) && check(&[(session, "1501")]));
        assert!(!check(&[(heartbeat, "2000")]) && check(&[(heartbeat, "1999")]));
        assert!(!check(&[(session, "3000"), (heartbeat, "3000")]));
        assert!(check(&[(session, "3001"), (heartbeat, "3000")]));
    }

    #[test]
    fn a_value_set_under_other_limits_is_held_at_the_nearest() {
        let defaults = started_with(&[]);
        let value = |own: &[(&str, &str)], name: &str| {
            let own: BTreeMap<String, String> =
                own.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            effective_group_value(name, &own, layers(&defaults))
        };
        let session = "consumer.session.timeout.ms";
        assert_eq!(value(&[], session), Some(Value::Integer(45_000)));
        assert_eq!(value(&[(session, "50000")], session), Some(Value::Integer(50_000)));
        assert_eq!(value(&[(session, "1000")], session), Some(Value::Integer(45_000)));
        assert_eq!(value(&[(session, "70000")], session), Some(Value::Integer(60_000)));
        assert_eq!(value(&[], "streams.assignor.name"), None);
        assert_eq!(value(&[], "retention.ms"), None);
        let given = started_with(&[("group.consumer.session.timeout.ms", "55000")]);
        assert_eq!(effective_group_value(session, &(), layers(&given)), Some(Value::Integer(55_000)));
    }
}

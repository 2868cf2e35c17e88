//! Merges the options of `kafka-console-consumer.sh` with the consumer's properties.

use klamm_client::{ConsumerOptions, Isolation, MemberOptions, Position, Reset};
use klamm_types::Timestamp;

use super::Args;
use crate::clock::{duration_ms, now};
use crate::kafka::Ended;
use crate::session::properties::ClientProperties;

pub(super) struct Settings {
    pub(super) group: Option<String>,
    /// `None` if only the group's offsets may be used.
    pub(super) start: Option<Position>,
    pub(super) options: ConsumerOptions,
    pub(super) member: MemberOptions,
    pub(super) creates_topic: bool,
    pub(super) matches_internal_topics: bool,
}

impl Settings {
    pub(super) fn new(args: &Args, properties: &mut ClientProperties) -> Result<Self, Ended> {
        let group = group(args, properties)?;
        let reset = reset(args, properties)?;
        let start = match (args.offset, reset) {
            (Some(position), _) => Some(position),
            (None, Reset::Earliest) => Some(Position::Beginning),
            (None, Reset::Time(time)) => Some(Position::Time(time)),
            (None, Reset::Error) if args.partition.is_none() => None,
            (None, Reset::Latest | Reset::Error) => Some(Position::End),
        };
        if let Some(level) = &args.isolation_level {
            properties.set("isolation.level", level);
        }
        let isolation = properties.parsed(
            "isolation.level",
            "read_committed or read_uncommitted",
            |text| match text {
                "read_committed" => Some(Isolation::ReadCommitted),
                "read_uncommitted" => Some(Isolation::ReadUncommitted),
                _ => None,
            },
        )?;
        let defaults = ConsumerOptions::default();
        let options = ConsumerOptions {
            isolation: isolation.unwrap_or_default(),
            reset,
            wait_max: properties.millis("fetch.max.wait.ms")?.unwrap_or(defaults.wait_max),
            bytes_min: properties.number("fetch.min.bytes")?.unwrap_or(defaults.bytes_min),
            bytes_max: properties.number("fetch.max.bytes")?.unwrap_or(defaults.bytes_max),
            partition_bytes_max: properties
                .number("max.partition.fetch.bytes")?
                .unwrap_or(defaults.partition_bytes_max),
            ..defaults
        };
        properties.accept("check.crcs", |value| value.eq_ignore_ascii_case("true"));
        // Without a group nothing is committed.
        let member = if group.is_some() {
            member(properties)?
        } else {
            properties.accept("enable.auto.commit", |value| value.eq_ignore_ascii_case("false"));
            MemberOptions::default()
        };
        Ok(Self {
            group,
            start,
            options,
            member,
            creates_topic: properties.switch("allow.auto.create.topics")?.unwrap_or(true),
            matches_internal_topics: !properties.switch("exclude.internal.topics")?.unwrap_or(true),
        })
    }
}

fn group(args: &Args, properties: &mut ClientProperties) -> Result<Option<String>, Ended> {
    match (&args.group, properties.text("group.id")) {
        (Some(group), Some(id)) if *group != id => Err(Ended::err(format!(
            "The group ids provided in different places do not match. Detected group ids: '{group}', '{id}'"
        ))),
        (_, Some(_)) if args.partition.is_some() => {
            Err(Ended::err("Options group and partition cannot be specified together."))
        }
        (group, id) => Ok(id.or_else(|| group.clone())),
    }
}

fn reset(args: &Args, properties: &mut ClientProperties) -> Result<Reset, Ended> {
    let Some(text) = properties.text("auto.offset.reset") else {
        return Ok(if args.from_beginning { Reset::Earliest } else { Reset::Latest });
    };
    match text.as_str() {
        "earliest" => Ok(Reset::Earliest),
        _ if args.from_beginning => Err(Ended::err(format!(
            "Can't simultaneously specify --from-beginning and 'auto.offset.reset={text}', please remove one option"
        ))),
        "latest" => Ok(Reset::Latest),
        "none" => Ok(Reset::Error),
        _ => match text.strip_prefix("by_duration:").map(duration_ms) {
            Some(Ok(millis)) => Ok(Reset::Time(Timestamp(now().0.saturating_sub(millis)))),
            _ => Err(Ended::err(format!(
                "auto.offset.reset must be earliest, latest, none or by_duration:PT1H, not {text}"
            ))),
        },
    }
}

fn member(properties: &mut ClientProperties) -> Result<MemberOptions, Ended> {
    let defaults = MemberOptions::default();
    properties.accept("group.protocol", |value| value.eq_ignore_ascii_case("consumer"));
    let interval = properties.millis("auto.commit.interval.ms")?.or(defaults.commit_interval);
    let commits = properties.switch("enable.auto.commit")?.unwrap_or(true);
    Ok(MemberOptions {
        commit_interval: interval.filter(|_| commits),
        instance_id: properties.text("group.instance.id"),
        assignor: properties.text("group.remote.assignor"),
        rebalance_timeout: properties.millis("max.poll.interval.ms")?.unwrap_or(defaults.rebalance_timeout),
    })
}

//! Counts the records that a change would delete, so that the command line and the console can ask first.
//!
//! The counts are differences of offsets. They therefore include the markers of transactions and the gaps
//! that compaction has left.

mod count;
mod policy;

use std::collections::BTreeMap;
use std::fmt;

use futures_util::future::{BoxFuture, join_all};
use klamm_types::{BrokerId, Timestamp};

use self::policy::{Cause, Change, Policy, SETTINGS, expired_before};
use crate::admin::{Admin, ConfigEntry, ConfigOperation, ConfigResource, TrashAdmin};
use crate::error::ClientError;

/// The number of topics whose settings are requested together.
const TOPICS_PER_REQUEST: usize = 1_000;
/// The number of topics that the warnings name.
const LINES_MAX: usize = 10;

/// What a change would delete.
#[derive(Debug, Default)]
struct Loss {
    /// The topics that lose records or may lose some, the largest loss first.
    topics: Vec<TopicLoss>,
}

#[derive(Debug)]
struct TopicLoss {
    topic: String,
    causes: Vec<Cause>,
    records: u64,
    /// The number of partitions whose leaders have not responded.
    uncounted: usize,
}

/// Returns sentences that say how many records `changes` to a topic's settings, or to the defaults of brokers,
/// would delete. There are none if it is known that they delete nothing. This sends no request unless the
/// changes include a setting that deletes.
///
/// # Errors
/// The changes would need a warning, but the cluster refuses them. A count that fails is only a warning.
pub fn before_change<'a>(
    admin: &'a Admin,
    resource: &'a ConfigResource,
    changes: &'a [(String, ConfigOperation)],
    now: Timestamp,
) -> BoxFuture<'a, Result<Vec<String>, ClientError>> {
    Box::pin(async move {
        let change = Change { resource, operations: changes };
        let uncounted = |error| vec![format!("this may delete records, which cannot be counted: {error}")];
        let mut warnings =
            Loss::of_change(admin, change, now).await.map_or_else(uncounted, |loss| loss.lines());
        warnings.extend(of_shorter_grace(admin, change, now).await.unwrap_or_else(uncounted));
        if !warnings.is_empty() {
            admin.check_configs(resource, changes).await?;
        }
        Ok(warnings)
    })
}

/// Returns sentences that say how many records the deletion of topics would delete. They leave out the topics
/// that are empty or do not exist.
pub fn before_deletion<'a>(admin: &'a Admin, names: &[String]) -> BoxFuture<'a, Vec<String>> {
    let causes = names.iter().map(|name| (name.clone(), vec![Cause::TopicDeleted])).collect();
    Box::pin(async move { count::count(admin, causes).await.lines() })
}

impl Loss {
    async fn of_change(admin: &Admin, change: Change<'_>, now: Timestamp) -> Result<Self, ClientError> {
        if !change.may_delete() {
            return Ok(Self::default());
        }
        let brokers = if change.needs_defaults() { settings_of_brokers(admin).await? } else { Vec::new() };
        let defaults: Vec<_> =
            brokers.iter().map(|(id, entries)| (*id, change.defaults(*id, entries))).collect();
        let names = match change.resource {
            ConfigResource::Topic(name) => vec![name.clone()],
            _ => admin.list_topics().await?.into_iter().map(|topic| topic.view.name).collect(),
        };
        let mut causes = BTreeMap::new();
        for names in names.chunks(TOPICS_PER_REQUEST) {
            for (topic, entries) in ConfigEntry::of_topics(admin, names, &SETTINGS).await? {
                let after = change.policy(&entries, &defaults);
                causes.insert(topic, Policy::current(&entries).causes(after, now));
            }
        }
        causes.retain(|_, causes| !causes.is_empty());
        Ok(count::count(admin, causes).await)
    }

    /// One sentence for each of the topics that lose most, and one for all others.
    fn lines(&self) -> Vec<String> {
        let (named, others) = self.topics.split_at(self.topics.len().min(LINES_MAX));
        let mut lines: Vec<String> = named.iter().map(ToString::to_string).collect();
        if !others.is_empty() {
            let count: u64 = others.iter().map(|topic| topic.records).sum();
            let deletes = deletes("up to ", count);
            let uncounted = Uncounted(others.iter().map(|topic| topic.uncounted).sum());
            lines.push(format!("{deletes} of {} more topics{uncounted}", others.len()));
        }
        lines
    }
}

/// Warns if a change of `klamm.trash.retention.ms` ends the grace of deleted topics.
async fn of_shorter_grace(
    admin: &Admin,
    change: Change<'_>,
    now: Timestamp,
) -> Result<Vec<String>, ClientError> {
    if !change.has_grace() {
        return Ok(Vec::new());
    }
    let Ok(trash) = TrashAdmin::new(admin.clone()).list().await? else { return Ok(Vec::new()) };
    let grace_ms = change.grace_ms(&settings_of_brokers(admin).await?);
    let Some(grace_ms) = grace_ms.filter(|grace_ms| *grace_ms < trash.retention_ms) else {
        return Ok(Vec::new());
    };
    let erased =
        trash.topics.iter().filter(|topic| topic.deleted_at.unwrap_or(now) <= expired_before(now, grace_ms));
    let names: Vec<_> = erased.map(|topic| topic.name.as_str()).collect();
    let more = if names.len() > LINES_MAX {
        format!(" and {} more", names.len() - LINES_MAX)
    } else {
        String::new()
    };
    let named = names[..names.len().min(LINES_MAX)].join(", ");
    let warning =
        format!("this deletes all records of deleted topics that could still come back: {named}{more}");
    Ok(Vec::from_iter((!names.is_empty()).then_some(warning)))
}

/// Returns the settings of the brokers that respond. A missing broker can only make the count too high.
async fn settings_of_brokers(admin: &Admin) -> Result<Vec<(BrokerId, Vec<ConfigEntry>)>, ClientError> {
    let ids: Vec<_> = admin.cluster().brokers().into_iter().map(|(id, _)| id).collect();
    let resources: Vec<_> = ids.iter().copied().map(ConfigResource::Broker).collect();
    let mut requests = Vec::new();
    for resource in &resources {
        requests.push(admin.describe_configs(resource));
    }
    let mut found = Vec::new();
    let mut failure = None;
    for (id, result) in ids.into_iter().zip(join_all(requests).await) {
        match result {
            Ok(entries) => found.push((id, entries)),
            Err(error) => failure = Some(error),
        }
    }
    failure.filter(|_| found.is_empty()).map_or(Ok(found), Err)
}

/// The start of a warning. A count of 0 gets a warning only if some partitions could not be counted.
fn deletes(bound: &str, count: u64) -> String {
    match count {
        0 => "this may delete an unknown number of records".to_owned(),
        1 => format!("this deletes {bound}1 record"),
        _ => format!("this deletes {bound}{count} records"),
    }
}

/// The end of a sentence, with the number of partitions that its count lacks.
struct Uncounted(usize);

impl fmt::Display for Uncounted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            0 => Ok(()),
            1 => f.write_str("; 1 partition could not be counted"),
            count => write!(f, "; {count} partitions could not be counted"),
        }
    }
}

impl fmt::Display for TopicLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let has = |wanted: fn(&Cause) -> bool| self.causes.iter().any(wanted);
        let bound = if has(|cause| matches!(cause, Cause::TooOld(_) | Cause::Compacted)) {
            "up to "
        } else if has(|cause| matches!(cause, Cause::TooLarge(_))) {
            "about "
        } else {
            ""
        };
        let reasons: Vec<_> = self.causes.iter().map(|cause| cause.reason()).collect();
        let Self { topic, uncounted, .. } = self;
        let deletes = deletes(bound, self.records);
        write!(f, "{deletes} of {topic}: {}{}", reasons.join(", and "), Uncounted(*uncounted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_uncounted_partition_does_not_read_as_empty() {
        let loss =
            TopicLoss { topic: "t".to_owned(), causes: vec![Cause::TieringOff], records: 0, uncounted: 1 };
        assert!(
            loss.to_string().starts_with("this may delete an unknown number of records of t: "),
            "{loss}"
        );
    }

    #[test]
    fn many_topics_take_few_lines() {
        let topic = |number: u64| TopicLoss {
            topic: format!("t{number}"),
            causes: vec![Cause::TooLarge(1)],
            records: number,
            uncounted: usize::from(number % 11 == 1),
        };
        let lines = Loss { topics: (1..=12).rev().map(topic).collect() }.lines();
        assert_eq!(
            [&*lines[0], &*lines[10]],
            [
                "this deletes about 12 records of t12: those that exceed retention.bytes; 1 partition could not be counted",
                "this deletes up to 3 records of 2 more topics; 1 partition could not be counted"
            ]
        );
    }
}

//! Finds the mirrors that have failed, stalled or fallen behind. One copier serves many topics, so each kind is one
//! finding for all of them.

use std::collections::HashMap;
use std::time::Duration;

use klamm_types::Timestamp;

use super::facts::Missing;
use super::{Facts, Finding, Remedy};
use crate::mirror::{LAG_MAX, MirrorHealth, MirrorPartition, MirrorState, MirrorStatus};

/// How many partitions the evidence names.
const NAMED_MAX: usize = 5;
const WITH_FILE: &str = "--mirror-config FILE";
const PAUSE_CONSUMERS: &str = "pause the topic's consumers here until the copier has caught up again";

type Mirrored<'a> = (&'a MirrorStatus, &'a MirrorPartition);

/// `is_explained` says that another finding accounts for a broker that does not respond.
pub(super) fn find(facts: &Facts, is_explained: bool) -> Vec<Finding> {
    let mirrors = match &facts.mirrors {
        Ok(mirrors) => mirrors,
        Err(_) if is_explained => return Vec::new(),
        Err(Missing::Silent(reason) | Missing::Refused(reason)) => {
            return vec![Finding::unseen("the mirrors", reason.clone())];
        }
    };
    let wanted: HashMap<_, _> = facts.topics.iter().map(|topic| (topic.name.as_str(), topic)).collect();
    let is_wanted = |(mirror, partition): &Mirrored<'_>| {
        let topic = wanted.get(mirror.topic.name.as_str());
        topic.is_some_and(|topic| {
            topic.partitions.binary_search_by_key(&partition.partition, |view| view.partition).is_ok()
        })
    };
    let all = mirrors.iter().flat_map(|mirror| mirror.partitions.iter().map(move |one| (mirror, one)));
    let with =
        |health| all.clone().filter(is_wanted).filter(|(_, one)| one.health() == health).collect::<Vec<_>>();
    let findings = [
        failed(&with(MirrorHealth::Failed)),
        stalled(&with(MirrorHealth::Stalled), facts.now),
        lagging(&with(MirrorHealth::Lagging), facts.now),
    ];
    findings.into_iter().flatten().collect()
}

fn failed(partitions: &[Mirrored<'_>]) -> Option<Finding> {
    let reason = |(_, one): &Mirrored<'_>| one.failure.clone().unwrap_or_default();
    let finding = finding("mirror-failed", "cannot be copied", partitions, reason)?;
    let advice =
        "the copy keeps its records; the steps are for the first partition, and FILE is the copier's";
    Some(Finding { remedies: remedies_of_failure(partitions.first()?), ..finding.advising(advice) })
}

fn remedies_of_failure((mirror, one): &Mirrored<'_>) -> Vec<Remedy> {
    let topic = &mirror.topic.name;
    let number = one.partition;
    let repair = |verb: &str| format!("klamm mirror {verb} {topic} --partition {number} {WITH_FILE}");
    let keep = Remedy::when("the copy shall take the source's place")
        .run(format!("klamm mirror stop {topic} --force"))
        .costing("the topic gets no more records from the source");
    let replace = |command: String| {
        Remedy::when("the copy shall follow the source")
            .run(format!("klamm topic consume {topic} --committed --format json > {topic}.jsonl"))
            .act(PAUSE_CONSUMERS)
            .run(command)
            .costing(format!("the records that the source lacks are then only in {topic}.jsonl"))
    };
    match one.failure.as_deref().and_then(|text| text.split(':').next()) {
        Some("diverged" | "source-behind") => vec![keep, replace(repair("restart"))],
        Some("recreated" | "deleted") => {
            vec![keep, replace(format!("klamm topic delete {topic}  # deletes the copy"))]
        }
        Some("compacted") => {
            vec![
                Remedy::new()
                    .act(PAUSE_CONSUMERS)
                    .run(repair("restart"))
                    .costing("the keys that the source has erased go here too"),
            ]
        }
        Some("damaged") => vec![
            Remedy::when("the source has a healthy replica").act("make that replica the source's leader"),
            Remedy::when("it has none").run(repair("skip")).costing("the corrupt batch is not copied"),
        ],
        _ => vec![Remedy::new().act("do what the reason says; the copier tries again by itself")],
    }
}

fn stalled(partitions: &[Mirrored<'_>], now: Timestamp) -> Option<Finding> {
    let silence = |(mirror, one): &Mirrored<'_>| {
        format!(
            "{}, and no request for {} s",
            mirror.topic.state,
            one.silent_for.unwrap_or_default().as_secs()
        )
    };
    let finding =
        finding("mirror-stalled", "had no request from a copier for a minute", partitions, silence)?;
    let since = longest_ago(now, partitions, |one| one.silent_for);
    let mut topics = partitions.iter().map(|(mirror, _)| &mirror.topic);
    let Some(topic) = topics.find(|topic| topic.state != MirrorState::Mirroring) else {
        let start = "start `klamm mirror run`; if it runs, its log says why it does not reach the source";
        return Some(Finding { since, ..finding.remedy(Remedy::new().act(start)) });
    };
    let stop = |flags: &str| Remedy::new().run(format!("klamm mirror stop {} {flags}", topic.name));
    let remedy = match topic.state {
        MirrorState::Stopping => stop(WITH_FILE),
        _ => stop("--force").costing("the records that are not copied stay at the source"),
    };
    let finding = finding.advising("a `klamm mirror stop` was interrupted, and producers wait");
    Some(Finding { since, ..finding.remedy(remedy) })
}

fn lagging(partitions: &[Mirrored<'_>], now: Timestamp) -> Option<Finding> {
    let lag = |(_, one): &Mirrored<'_>| {
        format!("{} records and {} s", one.lag_records.unwrap_or(0), one.lag.unwrap_or_default().as_secs())
    };
    let what = format!("lagged behind the source for more than {} s", LAG_MAX.as_secs());
    let finding = finding("mirror-lagging", &what, partitions, lag)?;
    let faster =
        "restart the copier with a higher --rate-limit, and check the network and both clusters' quotas";
    let finding = finding
        .remedy(Remedy::when("the lag falls, as in a first copy").act("wait"))
        .remedy(Remedy::when("the lag grows").act(faster));
    Some(Finding { since: longest_ago(now, partitions, |one| one.lag), ..finding })
}

fn finding(
    code: &str,
    what: &str,
    partitions: &[Mirrored<'_>],
    detail: impl Fn(&Mirrored<'_>) -> String,
) -> Option<Finding> {
    let (first, _) = partitions.first()?;
    let line = |one: &Mirrored<'_>| format!("{}-{}: {}", one.0.topic.name, one.1.partition, detail(one));
    let mut evidence: Vec<_> = partitions.iter().take(NAMED_MAX).map(line).collect();
    if partitions.len() > NAMED_MAX {
        evidence.push(format!("{} more; `klamm mirror status` lists them", partitions.len() - NAMED_MAX));
    }
    let noun = if partitions.len() == 1 { "partition" } else { "partitions" };
    let what = format!("{} mirrored {noun} {what}", partitions.len());
    Some(Finding {
        evidence,
        ..Finding::new(code, what, format!("klamm topic describe {}", first.topic.name))
    })
}

fn longest_ago(
    now: Timestamp,
    partitions: &[Mirrored<'_>],
    age: impl Fn(&MirrorPartition) -> Option<Duration>,
) -> Option<Timestamp> {
    let longest = partitions.iter().filter_map(|(_, one)| age(one)).max()?;
    Some(now.plus_millis(-i64::try_from(longest.as_millis()).ok()?))
}

//! What `klamm group describe` shows of a share group.

use std::io::Write;

use klamm_client::{Admin, ClientError, DeadLetterTopic, GroupDescription, ShareGroup};
use serde::Serialize;

use crate::clock::{duration, now};
use crate::exit::Failure;
use crate::output::columns::or_hyphen;
use crate::output::{Format, rows};

/// A partition, in JSON. What is unknown is `null`.
#[derive(Serialize)]
struct PartitionRow<'a> {
    group: &'a str,
    topic: &'a str,
    partition: i32,
    start_offset: Option<i64>,
    log_start_offset: Option<i64>,
    log_end_offset: Option<i64>,
    lag: Option<u64>,
    lag_ms: Option<u64>,
    in_flight: Option<u64>,
    delayed: Option<u64>,
    pending_dead_letters: Option<u64>,
    /// How many members the partition is assigned to.
    members: usize,
}

/// `None` for other types of groups, and if the user may not see the group's settings.
pub(super) async fn dead_letter_topic(
    admin: &Admin,
    group: &GroupDescription,
) -> Result<Option<DeadLetterTopic>, ClientError> {
    if !group.is_share() {
        return Ok(None);
    }
    match ShareGroup::new(admin, &group.group).dead_letter_topic().await {
        Err(error) if error.is_denied() => Ok(None),
        outcome => outcome,
    }
}

pub(super) fn dead_letter_line(topic: &DeadLetterTopic) -> String {
    if let Some(problem) = &topic.problem {
        return format!("dead letters cannot be written to {}: {problem}", topic.name);
    }
    let detail = match topic.records {
        _ if topic.is_missing => ", which does not exist".to_owned(),
        Some(0) => ", which has no records".to_owned(),
        Some(1) => ", which has 1 record, replayed or not".to_owned(),
        Some(records) => format!(", which has {records} records, replayed or not"),
        None => String::new(),
    };
    format!("dead letters go to {}{detail}", topic.name)
}

pub(super) async fn print_partitions(
    admin: &Admin,
    group: &GroupDescription,
    format: Format,
    stdout: &mut impl Write,
) -> Result<(), Failure> {
    let lags = admin.group_lag(group).await?;
    let partitions: Vec<_> = lags.iter().map(|lag| lag.partition.clone()).collect();
    let records = ShareGroup::new(admin, &group.group).records(&partitions).await;
    let now = now();
    let found = lags.iter().map(|lag| {
        let at = &lag.partition;
        let records = records.get(at).copied().unwrap_or_default();
        PartitionRow {
            group: &group.group,
            topic: at.topic.as_str(),
            partition: at.partition.0,
            start_offset: lag.committed.as_ref().map(|start| start.offset.0),
            log_start_offset: lag.log_start.map(|offset| offset.0),
            log_end_offset: lag.log_end.map(|offset| offset.0),
            lag: lag.records(),
            lag_ms: lag.millis(now),
            in_flight: records.in_flight,
            delayed: records.delayed,
            pending_dead_letters: records.pending_dead_letters,
            members: group.members.iter().filter(|member| member.partitions.contains(at)).count(),
        }
    });
    let titles = [
        "TOPIC",
        "PARTITION",
        "START",
        "END",
        "LAG",
        "BEHIND",
        "IN-FLIGHT",
        "DELAYED",
        "GIVEN-UP",
        "MEMBERS",
    ];
    Ok(rows::print(stdout, format, found, (titles, PartitionRow::cells))?)
}

impl PartitionRow<'_> {
    fn cells(&self) -> [String; 10] {
        [
            self.topic.to_owned(),
            self.partition.to_string(),
            or_hyphen(self.start_offset),
            or_hyphen(self.log_end_offset),
            or_hyphen(self.lag),
            or_hyphen(self.lag_ms.map(duration)),
            or_hyphen(self.in_flight),
            or_hyphen(self.delayed),
            or_hyphen(self.pending_dead_letters),
            self.members.to_string(),
        ]
    }
}

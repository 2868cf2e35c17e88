//! The page of one group: its members, their assignments, and its lag.

use askama::Template;
use axum::extract::Query;
use axum::response::Response;
use klamm_client::{
    ClientError, DeadLetterTopic, GroupMember, Operation, PartitionLag, RebalanceHistory, ShareRecords,
    StreamsStatus,
};
use klamm_types::{Offset, Timestamp, TopicName};
use serde::Deserialize;

use crate::app::App;
use crate::failure::Failure;
use crate::html::page::{self, Frame, Pagination, Section};
use crate::html::text::{count, counted, now, span, time_element};
use crate::pages::charts::{Charts, RangeQuery};
use crate::pages::topics::record::offset_link;
use crate::state::cached::DataAge;
use crate::state::lag::{LagSum, Queue};

/// The group id. It can be any text, so it is in the query string, not in the path.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct GroupQuery {
    id: String,
    page: usize,
}

/// Members on the page.
const MEMBERS_MAX: usize = 50;
/// Topics on the page: those with the largest lag.
const TOPICS_MAX: usize = 10;
/// Tasks of a member that are named.
const TASKS_MAX: usize = 20;

struct Row {
    topic: String,
    partition: i32,
    committed: Option<String>,
    log_start: Option<String>,
    log_end: Option<String>,
    /// The pages of the records at `committed` and at `log_start`.
    committed_link: Option<String>,
    start_link: Option<String>,
    lag: Option<String>,
    lag_time: Option<String>,
    deleted_unread: Option<String>,
    /// How much of the log is consumed, in percent.
    read: u64,
    member: Option<String>,
    host: String,
    /// Of a share group: the records in flight, those that are delayed, and those that wait for their dead letter.
    states: [String; 3],
}

struct MemberRow<'a> {
    member: &'a GroupMember,
    partitions: usize,
    lag: String,
    /// Of a Streams group: the active tasks and the copies.
    tasks: Option<[String; 2]>,
}

/// The sums of a share group.
struct QueueFacts<'a> {
    /// `None` if a leader has not told.
    in_flight: Option<String>,
    pending_dead_letters: u64,
    dead_letters: Option<&'a DeadLetterTopic>,
    dead_letter_records: Option<String>,
}

/// The recent rebalances, as far as the coordinator knows them.
#[derive(Default)]
struct Rebalances {
    /// Names the cause that keeps repeating.
    storm: Option<String>,
    /// The time as HTML, and the cause; the newest first.
    rows: Vec<(String, String)>,
    /// Why they could not be loaded.
    error: Option<String>,
}

#[derive(Template)]
#[template(path = "group.html")]
struct GroupPage<'a> {
    frame: Frame,
    id: String,
    kind: &'static str,
    is_share: bool,
    is_streams: bool,
    may_reset: bool,
    may_delete: bool,
    /// Whether the lag of a share group includes finished records, since the broker has not counted them.
    is_upper_bound: bool,
    queue: Option<QueueFacts<'a>>,
    statuses: &'a [StreamsStatus],
    state: String,
    assignor: String,
    /// In records and in time; only partitions with a commit count. `None` if no partition has a known lag.
    lag: Option<String>,
    lag_time: String,
    /// Partitions without a commit, and those whose leader does not answer.
    uncommitted: usize,
    unavailable: usize,
    deleted_unread: Option<String>,
    rebalances: Rebalances,
    charts: Charts,
    pagination: Pagination,
    rows: Vec<Row>,
    /// How many there are; the page has the first.
    member_count: usize,
    members: Vec<MemberRow<'a>>,
    topic_count: usize,
    topics: Vec<(TopicName, LagSum)>,
    /// Whether the sums are loaded.
    is_complete: bool,
    data_age: DataAge,
}

/// `GET /group?id=`
pub(crate) async fn show(
    app: App,
    Query(query): Query<GroupQuery>,
    Query(range): Query<RangeQuery>,
) -> Result<Response, Failure> {
    let id = query.id;
    let Some(snapshot) = app.snapshot().group(&id).await? else {
        return Ok(page::loading(app.frame(Section::Groups), &format!("Group {id}")));
    };
    let (all, group, sums) = (&snapshot.value, &snapshot.value.group, &snapshot.value.sums);
    let mut shown: Vec<_> = all.partitions.iter().collect();
    let pagination = Pagination::of(&mut shown, query.page);
    let mut shown: Vec<_> = shown.into_iter().cloned().collect();
    // The lag in time is computed for the moment of the offsets.
    let mut now = now();
    if all.is_large() {
        all.refresh(app.admin(), &id, &mut shown).await?;
    } else {
        now.0 -= i64::try_from(snapshot.age.as_millis()).unwrap_or(0);
    }
    let (mut lags, owners): (Vec<_>, Vec<_>) = shown.into_iter().unzip();
    PartitionLag::find_unread(app.cluster(), &mut lags).await;
    let row = |(lag, owner): (&PartitionLag, Option<usize>)| {
        let records = all.queue.as_ref().and_then(|queue| queue.records.get(&lag.partition).copied());
        Row::new(lag, owner.and_then(|index| group.members.get(index)), records.unwrap_or_default(), now)
    };
    let members = group.members.iter().enumerate().take(MEMBERS_MAX);
    let members = members.map(|(index, member)| MemberRow::new(member, sums.members.get(index)));
    let mut starts = all.partitions.iter().filter_map(|(lag, _)| lag.committed.as_ref());
    Ok(page::show(&GroupPage {
        frame: app.frame(Section::Groups),
        kind: group.kind,
        is_share: group.is_share(),
        is_streams: group.is_streams(),
        may_reset: all.rights.allows(Operation::Read),
        may_delete: all.rights.allows(Operation::Delete),
        is_upper_bound: group.is_share() && starts.any(|start| start.unfinished.is_none()),
        queue: all.queue.as_ref().map(|queue| QueueFacts::new(queue, all.partitions.len())),
        statuses: &group.statuses,
        assignor: group.assignor.clone(),
        lag: (sums.total.unknown < sums.total.partitions).then(|| count(sums.total.records)),
        lag_time: lags
            .iter()
            .filter_map(|lag| lag.millis(now))
            .max()
            .filter(|millis| *millis > 0)
            .map(span)
            .unwrap_or_default(),
        uncommitted: sums.uncommitted,
        unavailable: sums.unavailable,
        deleted_unread: (sums.deleted_unread > 0).then(|| counted(sums.deleted_unread, "record")),
        rebalances: Rebalances::new(&all.rebalances, now),
        charts: Charts::of_group(app.history(), &range, &id, &sums.topics),
        rows: lags.iter().zip(owners).map(row).collect(),
        topic_count: sums.topics.len(),
        topics: sums.topics.iter().take(TOPICS_MAX).cloned().collect(),
        is_complete: snapshot.is_complete,
        data_age: DataAge::of("the total lag", &snapshot),
        pagination,
        member_count: group.members.len(),
        members: members.collect(),
        state: group.state.clone(),
        id,
    }))
}

impl<'a> MemberRow<'a> {
    fn new(member: &'a GroupMember, lag: Option<&LagSum>) -> Self {
        Self {
            member,
            partitions: member.partitions.len(),
            lag: lag.map_or_else(|| "–".to_owned(), LagSum::text),
            tasks: member.streams.as_ref().map(|streams| {
                let copies = [&streams.standby_tasks[..], &streams.warmup_tasks[..]].concat();
                [task_list(&streams.active_tasks), task_list(&copies)]
            }),
        }
    }
}

impl Rebalances {
    fn new(loaded: &Result<Option<RebalanceHistory>, ClientError>, now: Timestamp) -> Self {
        match loaded {
            Ok(Some(history)) => Self {
                storm: history.storm(now),
                rows: history
                    .recent
                    .iter()
                    .take(20)
                    .map(|one| (time_element(one.at), one.to_string()))
                    .collect(),
                error: None,
            },
            Ok(None) => Self::default(),
            Err(error) => Self { error: Some(error.to_string()), ..Self::default() },
        }
    }
}

impl<'a> QueueFacts<'a> {
    fn new(queue: &'a Queue, partitions: usize) -> Self {
        let records = queue.records.values();
        let in_flight = records.clone().map(|records| records.in_flight).sum::<Option<u64>>();
        Self {
            in_flight: in_flight.filter(|_| queue.records.len() == partitions).map(count),
            pending_dead_letters: records.filter_map(|records| records.pending_dead_letters).sum(),
            dead_letters: queue.dead_letters.as_ref(),
            dead_letter_records: queue.dead_letters.as_ref().and_then(|topic| topic.records).map(count),
        }
    }
}

fn task_list(tasks: &[String]) -> String {
    match tasks.split_at_checked(TASKS_MAX) {
        Some((named, rest)) if !rest.is_empty() => format!("{} and {} more", named.join(", "), rest.len()),
        _ if tasks.is_empty() => "–".to_owned(),
        _ => tasks.join(", "),
    }
}

impl Row {
    fn new(lag: &PartitionLag, owner: Option<&GroupMember>, records: ShareRecords, now: Timestamp) -> Self {
        let link = |offset: Option<Offset>| offset_link(&lag.partition, offset?, lag.log_end?);
        Self {
            topic: lag.partition.topic.to_string(),
            partition: lag.partition.partition.0,
            committed: lag.committed.as_ref().map(|committed| count(committed.offset.0)),
            log_start: lag.log_start.map(|start| count(start.0)),
            log_end: lag.log_end.map(|end| count(end.0)),
            committed_link: link(lag.committed.as_ref().map(|committed| committed.offset)),
            start_link: link(lag.log_start),
            lag: lag.records().map(count),
            lag_time: lag.millis(now).filter(|millis| *millis > 0).map(span),
            deleted_unread: Some(lag.deleted_unread()).filter(|records| *records > 0).map(count),
            read: read_part(lag),
            member: owner.map(|member| member.client_id.clone()),
            host: owner.map(|member| member.host.trim_start_matches('/').to_owned()).unwrap_or_default(),
            states: [records.in_flight, records.delayed, records.pending_dead_letters]
                .map(|records| records.map_or_else(|| "–".to_owned(), count)),
        }
    }
}

fn read_part(lag: &PartitionLag) -> u64 {
    let (Some(committed), Some(start), Some(end)) = (&lag.committed, lag.log_start, lag.log_end) else {
        return 0;
    };
    let read = start.distance_to(committed.offset.min(end)).saturating_mul(100);
    read.checked_div(start.distance_to(end)).unwrap_or(100)
}

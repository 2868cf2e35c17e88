//! The page of one group: its members, their assignments, and its lag.

use askama::Template;
use axum::extract::Query;
use axum::response::Response;
use klamm_client::{GroupMember, PartitionLag};
use klamm_types::{Timestamp, TopicName};
use serde::Deserialize;

use crate::app::App;
use crate::failure::Failure;
use crate::html::page::{self, Cut, Frame, Section};
use crate::html::picture::Picture;
use crate::html::text::{count, now, span};
use crate::state::cached::age_text;
use crate::state::group_kinds::SHARE;
use crate::state::lag::LagSum;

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

struct Row {
    topic: String,
    partition: i32,
    committed: Option<String>,
    log_start: Option<String>,
    log_end: Option<String>,
    lag: Option<String>,
    lag_time: Option<String>,
    /// How much of the log is consumed, in percent.
    read: u64,
    member: Option<String>,
    host: String,
}

struct MemberRow<'a> {
    member: &'a GroupMember,
    partitions: usize,
    lag: String,
}

#[derive(Template)]
#[template(path = "group.html")]
struct GroupPage<'a> {
    frame: Frame,
    id: String,
    kind: &'static str,
    is_share: bool,
    state: String,
    assignor: String,
    /// In records and in time; only partitions with a commit count. `None` if no partition has a known lag.
    lag: Option<String>,
    lag_time: String,
    /// Partitions without a commit, and those whose leader does not answer.
    uncommitted: usize,
    unavailable: usize,
    picture: Option<Picture>,
    cut: Cut,
    rows: Vec<Row>,
    /// How many there are; the page has the first.
    member_count: usize,
    members: Vec<MemberRow<'a>>,
    topic_count: usize,
    topics: Vec<(TopicName, LagSum)>,
    age: Option<String>,
}

/// `GET /group?id=`
pub(crate) async fn show(app: App, Query(query): Query<GroupQuery>) -> Result<Response, Failure> {
    let id = query.id;
    let snapshot = app.snapshot().group(&id).await?;
    let (all, group) = (&snapshot.value, &snapshot.value.group);
    let mut shown: Vec<_> = all.partitions.iter().collect();
    let cut = Cut::of(&mut shown, query.page);
    let (mut lags, owners): (Vec<_>, Vec<_>) = shown.into_iter().cloned().unzip();
    PartitionLag::find_unread(app.cluster(), &mut lags).await;
    // The offsets are as old as the snapshot, so the lag in time is computed for that moment.
    let now = Timestamp(now().0 - i64::try_from(snapshot.age.as_millis()).unwrap_or(0));
    let row = |(lag, owner): (&PartitionLag, Option<usize>)| {
        let owner = owner.and_then(|index| group.members.get(index));
        Row {
            topic: lag.partition.topic.to_string(),
            partition: lag.partition.partition.0,
            committed: lag.committed.as_ref().map(|committed| count(committed.offset.0)),
            log_start: lag.log_start.map(|start| count(start.0)),
            log_end: lag.log_end.map(|end| count(end.0)),
            lag: lag.records().map(count),
            lag_time: lag.millis(now).filter(|millis| *millis > 0).map(span),
            read: read_part(lag),
            member: owner.map(|member| member.client_id.clone()),
            host: owner.map(|member| member.host.trim_start_matches('/').to_owned()).unwrap_or_default(),
        }
    };
    let members = group.members.iter().zip(&all.members).take(MEMBERS_MAX);
    let members =
        members.map(|(member, lag)| MemberRow { member, partitions: lag.partitions, lag: lag.text() });
    let is_share = group.kind == SHARE;
    let partitions = all.partitions.iter().map(|(lag, _)| lag.partition.clone());
    Ok(page::show(&GroupPage {
        frame: app.frame(Section::Groups),
        kind: group.kind,
        is_share,
        assignor: group.assignor.clone(),
        lag: (all.total.unknown < all.total.partitions).then(|| count(all.total.records)),
        lag_time: lags
            .iter()
            .filter_map(|lag| lag.millis(now))
            .max()
            .filter(|millis| *millis > 0)
            .map(span)
            .unwrap_or_default(),
        uncommitted: all.uncommitted,
        unavailable: all.unavailable,
        picture: if is_share { None } else { app.sampler().group_lag(&id, partitions) },
        rows: lags.iter().zip(owners).map(row).collect(),
        topic_count: all.topics.len(),
        topics: all.topics.iter().take(TOPICS_MAX).cloned().collect(),
        age: age_text(snapshot.age),
        cut,
        member_count: group.members.len(),
        members: members.collect(),
        state: group.state.clone(),
        id,
    }))
}

fn read_part(lag: &PartitionLag) -> u64 {
    let (Some(committed), Some(start), Some(end)) = (&lag.committed, lag.log_start, lag.log_end) else {
        return 0;
    };
    let read = start.distance_to(committed.offset.min(end)).saturating_mul(100);
    read.checked_div(start.distance_to(end)).unwrap_or(100)
}

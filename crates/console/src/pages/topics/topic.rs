//! One topic: its partitions, and the groups that read it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, Query};
use axum::response::Response;
use klamm_client::status::PartitionState;
use klamm_client::{Operation, PartitionTiers, TierAdmin};
use klamm_registry::client::SCHEMA_TOPIC_WARNING;
use klamm_types::{Offset, PartitionId, TopicName, TopicPartition};
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use crate::app::App;
use crate::failure::Failure;
use crate::html::page::{self, Frame, Pagination, Section};
use crate::html::text::{bytes, count};
use crate::html::token::Token;
use crate::pages::topics::record::offset_link;
use crate::state::bounds::Bounds;
use crate::state::cached::DataAge;
use crate::state::health::{StateText as _, broker_list};
use crate::state::readers::Readers;
use crate::state::topic::Topic;

/// Leaders describe their tiers from memory. The page is shown without those that take longer.
const TIERS_TIMEOUT: Duration = Duration::from_secs(2);

/// The head of all pages of a topic.
#[derive(Clone, Debug)]
pub(crate) struct Head {
    pub(crate) name: String,
    pub(crate) partitions: usize,
    pub(crate) is_internal: bool,
    pub(crate) is_tiered: bool,
    pub(crate) is_mirror: bool,
    /// What the deletion of the topic would mean, if it holds schemas.
    pub(crate) schema_warning: Option<&'static str>,
    pub(crate) may_write: bool,
    pub(crate) may_delete: bool,
    may_grow: bool,
    pub(crate) may_configure: bool,
    tab: &'static str,
}

impl Head {
    pub(crate) fn new(topic: &Topic, tab: &'static str) -> Self {
        Self {
            name: topic.name.clone(),
            partitions: topic.partitions.len(),
            is_internal: topic.is_internal,
            is_tiered: topic.is_tiered,
            is_mirror: topic.is_mirror,
            schema_warning: topic.holds_schemas.then_some(SCHEMA_TOPIC_WARNING),
            may_write: topic.allows(Operation::Write),
            may_delete: topic.allows(Operation::Delete),
            may_grow: topic.allows(Operation::Alter),
            may_configure: topic.allows(Operation::AlterConfigs),
            tab,
        }
    }

    /// For `aria-current` of a tab.
    pub(crate) fn current(&self, tab: &str) -> &'static str {
        if self.tab == tab { "page" } else { "false" }
    }
}

/// Waits until the broker shows the topic with `count` partitions, so that the next page shows the change
/// too. With `None`, waits until the topic is gone.
pub(super) async fn wait_for_partition_count(app: &App, name: &str, count: Option<usize>) {
    let deadline = Instant::now() + app.cluster().options().operation_timeout;
    while let Ok(topic) = Topic::describe(app.cluster(), name).await {
        if topic.as_ref().map(|topic| topic.partitions.len()) == count || Instant::now() >= deadline {
            app.snapshot().on_topic_changed(name, topic.map(|topic| topic.view));
            return;
        }
        sleep(Duration::from_millis(50)).await;
    }
}

/// Which part of a long list.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct PageQuery {
    page: usize,
}

struct PartitionRow {
    number: i32,
    leader: Option<i32>,
    replicas: String,
    in_sync: String,
    state: PartitionState,
    range: Option<(String, String, String)>,
    /// The page of the oldest record.
    start_link: Option<String>,
    tiers: Option<TierCells>,
}

/// The offsets and the size of each tier, and the number of offsets that are not uploaded.
struct TierCells {
    remote: (String, String),
    local: (String, String),
    pending: String,
}

impl TierCells {
    fn new(tiers: &PartitionTiers) -> Self {
        let offsets = |start: Offset, end: Offset| match start < end {
            true => format!("{}–{}", count(start.0), count(end.0 - 1)),
            false => "none".to_owned(),
        };
        Self {
            remote: (
                offsets(tiers.remote.start.max(tiers.offsets.start), tiers.remote.end),
                bytes(tiers.remote_bytes),
            ),
            local: (offsets(tiers.local_start, tiers.offsets.end), bytes(tiers.local_bytes)),
            pending: count(tiers.pending()),
        }
    }
}

#[derive(Template)]
#[template(path = "partitions.html")]
struct PartitionsPage {
    frame: Frame,
    head: Head,
    token: Token,
    pagination: Pagination,
    rows: Vec<PartitionRow>,
    is_tiered: bool,
}

/// `GET /topics/{name}/partitions`
pub(crate) async fn partitions(
    app: App,
    Path(name): Path<String>,
    Query(query): Query<PageQuery>,
) -> Result<Response, Failure> {
    let topic = app.topic(&name).await?;
    let topic_name = TopicName::new(&name).map_err(|_| Failure::no_topic(&name))?;
    let at = |number: PartitionId| TopicPartition::new(topic_name.clone(), number);
    let mut views = topic.partitions.iter().collect::<Vec<_>>();
    let pagination = Pagination::of(&mut views, query.page);
    let asked: Vec<_> = views.iter().filter(|one| !one.is_offline()).map(|one| at(one.partition)).collect();
    let leaders = views.iter().filter_map(|one| Some((one.leader?, BTreeSet::from([name.clone()]))));
    let leaders: BTreeMap<_, _> = leaders.collect();
    let admin = TierAdmin::new(app.admin().clone());
    let (bounds, tiers) =
        tokio::join!(Bounds::of(app.cluster(), &asked), admin.status(&leaders, TIERS_TIMEOUT));
    let found = bounds.found;
    let rows = views.iter().map(|one| PartitionRow {
        number: one.partition.0,
        leader: one.leader.map(|id| id.0),
        replicas: broker_list(&one.replicas),
        in_sync: broker_list(&one.in_sync_replicas),
        state: PartitionState::new(one, None),
        range: found
            .get(&at(one.partition))
            .map(|(start, end)| (count(start.0), count(end.0), count(start.distance_to(*end)))),
        start_link: found
            .get_key_value(&at(one.partition))
            .and_then(|(at, (start, end))| offset_link(at, *start, *end)),
        tiers: tiers.partitions.get(&at(one.partition)).map(TierCells::new),
    });
    Ok(page::show(&PartitionsPage {
        frame: app.frame(Section::Topics),
        head: Head::new(&topic, "partitions"),
        token: app.token(),
        pagination,
        rows: rows.collect(),
        is_tiered: !tiers.partitions.is_empty(),
    }))
}

#[derive(Template)]
#[template(path = "topic_groups.html")]
struct GroupsPage {
    frame: Frame,
    head: Head,
    readers: Option<Readers>,
    data_age: DataAge,
}

/// `GET /topics/{name}/groups`
pub(crate) async fn groups(
    app: App,
    Path(name): Path<String>,
    Query(query): Query<PageQuery>,
) -> Result<Response, Failure> {
    let topic = app.topic(&name).await?;
    let mut data_age = DataAge::default();
    let readers = data_age.note("the groups that read it", Ok(app.snapshot().readers().await?));
    Ok(page::show(&GroupsPage {
        frame: app.frame(Section::Topics),
        head: Head::new(&topic, "groups"),
        readers: readers.map(|readers| readers.value.of_topic(&name, query.page)),
        data_age,
    }))
}

//! `mirror status`: compares both clusters partition by partition, and adds what the copiers (the processes
//! of `mirror run`) have reported to the leaders of the copies.
//!
//! A *pair* is a topic of the source and its copy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use klamm_client::Admin;
use klamm_client::mirror::{MirrorAdmin, MirrorHealth, MirrorPartition, MirrorRecord, MirrorState};
use klamm_protocol::Uuid;
use klamm_types::{Gap, Offset, Timestamp, TopicName, TopicPartition};
use tokio::time::sleep;

use crate::back::sent_topics;
use crate::catalog::{Catalog, Pair, Subject};
use crate::mirror::{Mirror, MirrorError, now};
use crate::problem::Problem;
use crate::survey::{Surveyed, peek, survey, tails};

/// A partition is compared with its copy this often before an error counts, since a leader may be changing.
const ATTEMPTS: usize = 4;
const ATTEMPT_PAUSE: Duration = Duration::from_millis(250);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionStatus {
    pub partition: TopicPartition,
    /// `None` if the partition has no copy.
    pub state: Option<MirrorState>,
    pub end: Option<Offset>,
    pub source_end: Option<Offset>,
    /// The number of the source's offsets that are not copied.
    pub lag: Option<u64>,
    /// The age of the first record that is not copied.
    pub lag_time: Option<Duration>,
    pub problem: Option<Problem>,
    pub gaps: Vec<Gap>,
    /// The copy has all that the source had at this time, apart from its gaps.
    pub complete_at: Option<Timestamp>,
    /// The first offset of a stopped copy that is not the source's.
    pub stopped_at: Option<Offset>,
}

type Rows = BTreeMap<TopicPartition, PartitionStatus>;
/// What the leaders know of each copy that is not stopped.
pub(crate) type LeaderViews = BTreeMap<TopicPartition, (MirrorState, MirrorPartition)>;

impl Mirror {
    /// The partitions of `topics`, or of all selected topics if it is empty. If the source does not respond,
    /// they have the last numbers that a copier has reported.
    pub fn status<'a>(
        &'a self,
        topics: &'a [TopicName],
    ) -> LocalBoxFuture<'a, Result<Vec<PartitionStatus>, MirrorError>> {
        Box::pin(async move {
            let is_wanted = |name: &TopicName| topics.is_empty() || topics.contains(name);
            let mut views = leader_views(&self.target).await?;
            views.retain(|at, _| is_wanted(&at.topic) && self.selection.has_topic(at.topic.as_str()));
            let mut rows = match Catalog::read(self).await {
                Ok(catalog) => {
                    let pairs: Vec<_> =
                        catalog.pairs.into_iter().filter(|pair| is_wanted(&pair.name)).collect();
                    let mut rows = compare(self, &pairs).await;
                    name_sent_back(&mut rows, &pairs, &sent_topics(self, &catalog.source_cluster).await?);
                    let retired = catalog.retired.values().flat_map(|it| &it.source_partitions);
                    for at in retired.filter(|at| is_wanted(&at.topic)) {
                        rows.insert(at.clone(), PartitionStatus::new(at, Some(MirrorState::Stopped), None));
                    }
                    rows
                }
                Err(error @ MirrorError::Source(_)) if !views.is_empty() => {
                    let problem = Some(Problem::Unavailable(error.to_string()));
                    let row = |(at, (state, _)): (&TopicPartition, &(MirrorState, _))| {
                        (at.clone(), PartitionStatus::new(at, Some(*state), problem.clone()))
                    };
                    views.iter().map(row).collect()
                }
                Err(error) => return Err(error),
            };
            for (at, (_, view)) in views {
                let is_copied =
                    |row: &&mut PartitionStatus| row.state.is_some_and(|it| it != MirrorState::Stopped);
                if let Some(row) = rows.get_mut(&at).filter(is_copied) {
                    row.add(view);
                }
            }
            add_records(self, &mut rows).await?;
            Ok(rows.into_values().collect())
        })
    }
}

/// The advice for records that only the source has would repeat those that came from here.
fn name_sent_back(rows: &mut Rows, pairs: &[Arc<Pair>], sent: &BTreeSet<String>) {
    let id = |pair: &Pair| if pair.copy.is_some() { pair.copy_id() } else { pair.source_id() };
    let returned = pairs.iter().filter(|pair| sent.contains(&id(pair).to_string()));
    for (at, _) in returned.flat_map(|pair| pair.subjects(pair.partition_count())) {
        if let Some(row) =
            rows.get_mut(&at).filter(|row| row.problem.as_ref().is_some_and(|it| *it != Problem::Missing))
        {
            row.problem = Some(Problem::SentBack);
        }
    }
}

/// It needs no catalog, since the record matters most when the source is gone.
async fn add_records(mirror: &Mirror, rows: &mut Rows) -> Result<(), MirrorError> {
    let topics = mirror.copies().topics().await.map_err(MirrorError::Target)?;
    let ids: BTreeMap<_, _> = topics.into_iter().map(|topic| (topic.name, topic.id)).collect();
    let record = mirror.copies().record().await.map_err(MirrorError::Target)?.unwrap_or_default();
    for (at, row) in rows {
        if let Some(&copy) = ids.get(&at.topic).filter(|_| row.state.is_some()) {
            row.add_record(&record, copy);
        }
    }
    Ok(())
}

pub(crate) async fn leader_views(target: &Admin) -> Result<LeaderViews, MirrorError> {
    let copies = MirrorAdmin::new(target.clone());
    let topics =
        copies.status(target.cluster().options().request_timeout).await.map_err(MirrorError::Target)?;
    let views = topics.into_iter().flat_map(|status| {
        let topic = status.topic;
        let view = move |it: MirrorPartition| {
            (TopicPartition::new(topic.name.clone(), it.partition), (topic.state, it))
        };
        status.partitions.into_iter().map(view)
    });
    Ok(views.collect())
}

impl PartitionStatus {
    fn new(at: &TopicPartition, state: Option<MirrorState>, problem: Option<Problem>) -> Self {
        Self {
            partition: at.clone(),
            state,
            end: None,
            source_end: None,
            lag: None,
            lag_time: None,
            problem,
            gaps: Vec::new(),
            complete_at: None,
            stopped_at: None,
        }
    }

    fn add_record(&mut self, record: &MirrorRecord, copy: Uuid) {
        let known = record.partition(copy, self.partition.partition);
        let is_complete = self.lag == Some(0) && self.problem.is_none();
        self.gaps.clone_from(&known.gaps);
        self.complete_at = if is_complete { Some(now()) } else { record.complete_at(known) };
        self.stopped_at =
            known.stop.filter(|_| self.state >= Some(MirrorState::Aborting)).map(|stop| stop.end);
    }

    fn add(&mut self, view: MirrorPartition) {
        let is_stalled = view.health() == MirrorHealth::Stalled;
        self.end = self.end.or(view.end);
        if matches!(self.problem, Some(Problem::Unavailable(_))) {
            self.source_end = view.source_end;
            self.lag = view.lag_records;
            self.lag_time = view.lag;
        }
        let known = view.failure.map(Problem::Reported).or(is_stalled.then_some(Problem::Stalled));
        self.problem = self.problem.take().or(known);
    }
}

async fn compare(mirror: &Mirror, pairs: &[Arc<Pair>]) -> Rows {
    let mut rows = Rows::new();
    let mut live = Vec::new();
    let mut stopped = Vec::new();
    for (at, pair) in pairs.iter().flat_map(|pair| pair.subjects(pair.partition_count())) {
        let state = pair.state().filter(|_| (at.partition.0 as usize) < pair.copied_count());
        rows.insert(at.clone(), PartitionStatus::new(&at, state, pair.problem.clone()));
        if pair.source.is_some() && pair.state() >= Some(MirrorState::Aborting) {
            stopped.push((at, pair));
        } else if pair.source.is_some() && state.is_some() {
            live.push((at, pair));
        }
    }
    compare_live(mirror, live, &mut rows).await;
    for ((at, _), tail) in stopped.iter().zip(tails(mirror, &stopped).await) {
        let Some(row) = rows.get_mut(at) else { continue };
        match tail {
            Ok(tail) => {
                row.end = tail.end;
                row.source_end = Some(tail.missing.end);
                row.lag = Some(tail.missing.start.distance_to(tail.missing.end));
                row.problem = tail.problem();
            }
            Err(error) => row.problem = Some(Problem::Unavailable(error.to_string())),
        }
    }
    for (at, pair) in pairs.iter().flat_map(|pair| pair.subjects(pair.partition_count())) {
        let Some(row) = rows.get_mut(&at).filter(|row| row.problem.is_none()) else { continue };
        row.problem = problem_of_topic(&pair, row.state.is_some());
    }
    rows
}

/// Why a partition is not copied although its logs show no problem.
fn problem_of_topic(pair: &Pair, has_copy: bool) -> Option<Problem> {
    match pair.state() {
        Some(MirrorState::Stopping) => Some(Problem::Interrupted { is_forced: false }),
        Some(MirrorState::Aborting) => Some(Problem::Interrupted { is_forced: true }),
        Some(MirrorState::Stopped) => None,
        Some(MirrorState::Mirroring) if pair.has_extra_partitions() => Some(Problem::ExtraPartitions),
        Some(MirrorState::Mirroring) | None => (!has_copy).then_some(Problem::Missing),
    }
}

async fn compare_live(mirror: &Mirror, mut open: Vec<Subject>, rows: &mut Rows) {
    let mut behind = Vec::new();
    for attempt in 0..ATTEMPTS {
        if attempt > 0 && !open.is_empty() {
            sleep(ATTEMPT_PAUSE).await;
        }
        let results = survey(mirror, &open).await;
        for ((at, pair), result) in std::mem::take(&mut open).into_iter().zip(results) {
            let Some(row) = rows.get_mut(&at) else { continue };
            match result {
                Ok(Surveyed { logs, problem, .. }) => {
                    behind.extend((logs.lag() > 0).then(|| (at, logs.next())));
                    row.end = Some(logs.copy.end);
                    row.source_end = Some(logs.source.end);
                    row.lag = Some(logs.lag());
                    row.lag_time = (logs.lag() == 0).then_some(Duration::ZERO);
                    row.problem = problem;
                }
                Err(error) => {
                    row.problem = Some(Problem::Unavailable(error.to_string()));
                    open.push((at, pair));
                }
            }
        }
    }
    let now = now();
    for (at, header) in peek::headers(mirror.source.cluster(), &behind).await {
        if let (Err(error), Some(row)) = (&header, rows.get_mut(&at))
            && error.is_denied()
        {
            row.problem = Problem::of_lasting(&MirrorError::Source(error.clone()), Offset::ZERO);
        }
        let written = header.ok().flatten().map(|header| header.max_timestamp()).filter(|it| it.0 >= 0);
        if let Some(row) = rows.get_mut(&at) {
            row.lag_time =
                written.map(|it| Duration::from_millis(now.millis_since(it).max(0).unsigned_abs()));
        }
    }
}

//! `mirror stop`: the planned switch, which makes copies writable once they have everything that the source
//! has.
//!
//! The stop repeatedly checks both clusters for obstacles such as lag or producers that still write to the
//! source (see `look`). If there is none, it sets the copies to `stopping`, in which their logs cannot
//! change, looks again, and sets them to `stopped`. `steps` chooses each step.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use klamm_client::mirror::{MirrorState, MirrorTopic};
use klamm_protocol::ErrorCode;
use klamm_types::TopicName;
use tokio::time::{Instant, sleep};

use crate::catalog::{Catalog, Pair, Subject};
use crate::clients::{Clients, Mode};
use crate::comparison::{configuration, refresh_schemas};
use crate::cutover;
use crate::mirror::{Mirror, MirrorError};
use crate::notes::Notes;
use crate::record::note_stops;
use crate::survey::tails;
use crate::topics::SettingsCopier;

mod forced;
mod look;
mod result;
mod steps;

pub use forced::ForcedStop;
use look::Look;
pub use result::{StopError, StopOptions, Stopped, StoppedPartition};
pub use steps::Obstacle;
use steps::{Step, next_step};

const LOOK_PAUSE: Duration = Duration::from_millis(250);
/// The last comparison is tried at most this many times, since a leader may be changing.
const COMPARISONS: usize = 20;

impl Mirror {
    /// Stops the mirrors of `names`, or of all selected topics if it is empty. Afterwards it compares the
    /// clusters once more, so the result shows records that a producer has written to the source at the last
    /// moment.
    pub fn stop<'a>(
        &'a self,
        names: &'a [TopicName],
        options: StopOptions<'a>,
    ) -> LocalBoxFuture<'a, Result<Stopped, StopError>> {
        Box::pin(async move {
            let catalog = Catalog::read(self).await?;
            let pairs = chosen(&catalog, names)?;
            let retired = catalog.retired_items(names);
            let names: Vec<TopicName> = pairs.iter().map(|pair| pair.name.clone()).collect();
            if names.is_empty() {
                let stopped = Stopped { partitions: Vec::new(), gaps: Vec::new(), items: retired };
                return if catalog.retired.is_empty() { Err(StopError::Nothing) } else { Ok(stopped) };
            }
            let mut stopped = pairs.iter().filter(|pair| pair.state() == Some(MirrorState::Stopped));
            if let Some(((at, _), problem)) =
                stopped.find_map(|pair| pair.subjects(1).next().zip(pair.problem.clone()))
            {
                return Err(StopError::Blocked(Obstacle::Failed(at, problem)));
            }
            if !options.is_dry_run {
                // Retention begins with the stop, so it must have the source's values by then.
                SettingsCopier::default().copy(self, &pairs, &Notes::new(options.say)).await?;
            }
            let configured = configuration(self, &catalog, &pairs, true).await?;
            let mut look = Look::new(self, Clients::new(catalog.source_cluster.clone()), options);
            let switched = match Obstacle::check(&configured, options.allows_unknown) {
                Ok(()) => Box::pin(self.switch(&mut look, &names, options)).await,
                Err(obstacle) => Err(StopError::Blocked(obstacle)),
            };
            if switched.is_err() && !options.is_dry_run {
                // Resume mirroring. Topics that are past `stopping` refuse this. If it fails, the next stop
                // goes on from `stopping`.
                let _ = self.copies().set_state(&names, MirrorState::Mirroring).await;
            }
            let pairs = switched?;
            let partitions = self.compare_stopped(&pairs).await.map_err(StopError::Unchecked)?;
            let mut items = match look.items {
                Some(items) => items,
                // An earlier stop has done the work.
                None => {
                    look.clients
                        .compare(self, &pairs, Mode::Status)
                        .await
                        .map_err(StopError::Unchecked)?
                        .items
                }
            };
            items.extend(configured.into_iter().chain(retired));
            Box::pin(refresh_schemas(self, &catalog, &mut items)).await.map_err(StopError::Unchecked)?;
            let mut gaps = Vec::new();
            for (at, pair) in pairs.iter().flat_map(|pair| pair.subjects(pair.copied_count())) {
                gaps.extend(pair.record(at.partition).gaps.iter().map(|gap| (at.clone(), *gap)));
            }
            Ok(Stopped { partitions, gaps, items })
        })
    }

    /// Returns the pairs once all are stopped.
    async fn switch(
        &self,
        look: &mut Look<'_>,
        names: &[TopicName],
        options: StopOptions<'_>,
    ) -> Result<Vec<Arc<Pair>>, StopError> {
        let deadline = Instant::now() + options.limit;
        loop {
            let catalog = Catalog::read(self).await?;
            let pairs = chosen(&catalog, names)?;
            let open: Vec<_> =
                pairs.iter().filter(|it| it.state() != Some(MirrorState::Stopped)).cloned().collect();
            if open.is_empty() {
                if !options.is_dry_run {
                    cutover::record(self, &catalog.source_cluster, &pairs).await?;
                }
                self.copies()
                    .confirm(&copies(&pairs), MirrorState::Stopped)
                    .await
                    .map_err(StopError::here)?;
                return Ok(pairs);
            }
            let states: Vec<_> = open.iter().filter_map(|pair| pair.state()).collect();
            let obstacle = self.confirm_and_look(look, &open).await.err();
            let state = match (next_step(&states, obstacle.as_ref()), &obstacle) {
                (_, None) if options.is_dry_run => return Ok(pairs),
                (step, Some(obstacle)) if step == Step::GiveUp || Instant::now() >= deadline => {
                    // Another stop may have finished during the look, after which the logs may differ.
                    let latest = chosen(&Catalog::read(self).await?, names)?;
                    if latest.iter().map(|pair| pair.state()).eq(pairs.iter().map(|pair| pair.state())) {
                        return Err(StopError::Blocked(obstacle.clone()));
                    }
                    None
                }
                (Step::Fence, _) => Some(MirrorState::Stopping),
                (Step::Finish, _) => {
                    note_stops(&self.target, &copies(&open)).await.map_err(StopError::here)?;
                    Some(MirrorState::Stopped)
                }
                (Step::Reopen, _) if !options.is_dry_run => Some(MirrorState::Mirroring),
                (Step::Reopen | Step::Wait | Step::GiveUp, _) => None,
            };
            let is_refused = match state {
                Some(state) => self.try_set_state(&open, state, deadline).await?,
                None => false,
            };
            obstacle.as_ref().inspect(|obstacle| (options.on_wait)(obstacle));
            if obstacle.is_some() || is_refused {
                sleep(LOOK_PAUSE).await;
            }
        }
    }

    async fn confirm_and_look(&self, look: &mut Look<'_>, open: &[Arc<Pair>]) -> Result<(), Obstacle> {
        if open.iter().all(|pair| pair.state() == Some(MirrorState::Stopping)) {
            self.copies().confirm(&copies(open), MirrorState::Stopping).await.map_err(MirrorError::Target)?;
        }
        look.at(open).await
    }

    /// Returns whether the controller has refused a step, which it does if another stop has changed the
    /// state.
    async fn try_set_state(
        &self,
        open: &[Arc<Pair>],
        state: MirrorState,
        deadline: Instant,
    ) -> Result<bool, StopError> {
        let names: Vec<TopicName> = open.iter().map(|pair| pair.name.clone()).collect();
        let results = self.copies().set_state(&names, state).await.map_err(StopError::here)?;
        let is_passing = |code| code == ErrorCode::InvalidConfig && Instant::now() < deadline;
        match results.into_iter().find_map(Result::err) {
            Some(error) if !is_passing(error.code) => Err(StopError::here(error)),
            refusal => Ok(refusal.is_some()),
        }
    }

    async fn compare_stopped(&self, pairs: &[Arc<Pair>]) -> Result<Vec<StoppedPartition>, MirrorError> {
        let known = pairs.iter().filter(|pair| pair.source.is_some());
        let subjects: Vec<Subject> = known.flat_map(|pair| pair.subjects(pair.partition_count())).collect();
        let mut attempts = 0;
        let tails = loop {
            attempts += 1;
            match tails(self, &subjects).await.into_iter().collect::<Result<Vec<_>, _>>() {
                Err(_) if attempts < COMPARISONS => sleep(LOOK_PAUSE).await,
                tails => break tails?,
            }
        };
        let rows = subjects.into_iter().zip(tails).map(|((partition, _), tail)| StoppedPartition {
            partition,
            end: tail.end,
            missing_from: tail.aborted_from.or((!tail.missing.is_empty()).then_some(tail.missing.start)),
            problem: tail.problem(),
            missing: Some(tail.missing.start.distance_to(tail.missing.end)),
            aborted_producers: Vec::new(),
        });
        Ok(rows.collect())
    }
}

/// The pairs of `names` by ascending name, or all pairs. A topic without a copy is an error, or it would be
/// left behind.
fn chosen(catalog: &Catalog, names: &[TopicName]) -> Result<Vec<Arc<Pair>>, StopError> {
    let find = |name: &TopicName| catalog.find(name).cloned().ok_or_else(|| StopError::NoCopy(name.clone()));
    let mut pairs = if names.is_empty() {
        catalog.pairs.clone()
    } else {
        names
            .iter()
            .filter(|name| !catalog.retired.contains_key(*name))
            .map(find)
            .collect::<Result<_, _>>()?
    };
    pairs.sort_by(|one, other| one.name.cmp(&other.name));
    pairs.dedup_by(|one, other| one.name == other.name);
    match pairs.iter().find(|pair| pair.copy.is_none()) {
        Some(pair) => Err(StopError::NoCopy(pair.name.clone())),
        None => Ok(pairs),
    }
}

fn copies(pairs: &[Arc<Pair>]) -> Vec<MirrorTopic> {
    pairs.iter().filter_map(|pair| pair.copy.clone()).collect()
}

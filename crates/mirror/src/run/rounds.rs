//! The *rounds* of `mirror run`: periodic work that copies topics, settings, ACLs, quotas and groups' offsets
//! from the source, and watches the sources of stopped copies. Each kind has its own loop, so that a slow one
//! does not delay the others.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use klamm_client::mirror::MirrorState;
use klamm_types::{Offset, Timestamp, TopicName, TopicPartition};
use tokio::time::sleep;

use crate::catalog::{Catalog, Pair, Subject};
use crate::clients::{Clients, Mode};
use crate::copier::Copier;
use crate::cutover;
use crate::mirror::{Mirror, MirrorError};
use crate::monitor::Monitor;
use crate::notes::Notes;
use crate::problem::Problem;
use crate::survey::{bounds, tails};
use crate::topics::{self, SettingsCopier};

/// The pause between two rounds of settings grows by one refresh interval for each this many topics, because
/// the responses are large.
const TOPICS_PER_INTERVAL: usize = 1_000;

#[derive(Clone, Debug)]
pub struct RunOptions {
    /// The most bytes per second to fetch from the source.
    pub rate_limit: Option<u64>,
    /// The pause between two rounds that copy topics, settings, ACLs, quotas and offsets.
    pub refresh_interval: Duration,
    pub monitor: Monitor,
}

/// What the loops of a copier share. No cell stays borrowed while a loop waits.
pub(super) struct Rounds<'a> {
    pub(super) mirror: &'a Mirror,
    pub(super) copier: RefCell<Copier>,
    pub(super) catalog: RefCell<Rc<Catalog>>,
    pub(super) notes: Notes<'a>,
    pub(super) clock: &'a dyn Fn() -> Timestamp,
    pub(super) options: RunOptions,
}

impl Rounds<'_> {
    pub(super) async fn repeat(&self) -> Infallible {
        tokio::select! {
            never = Box::pin(self.follow_topics()) => never,
            never = Box::pin(self.follow_settings()) => never,
            never = Box::pin(self.follow_clients()) => never,
            never = Box::pin(self.watch_stopped()) => never,
        }
    }

    fn catalog(&self) -> Rc<Catalog> {
        Rc::clone(&self.catalog.borrow())
    }

    fn warn(&self, what: &str, result: Result<(), MirrorError>) {
        if let Err(error) = result {
            self.notes.say(&format!("{what} cannot be copied: {error}"));
        }
    }

    async fn follow_topics(&self) -> Infallible {
        loop {
            let result = self.copy_topics().await;
            let catalog = self.catalog();
            let lacks_copy = |pair: &Pair| pair.copy.is_none() || pair.problem == Some(Problem::OtherTopic);
            let missing = catalog.pairs.iter().filter(|pair| lacks_copy(pair)).count();
            self.options.monitor.set_totals(self.copier.borrow().totals());
            self.options.monitor.set_topics(match &result {
                Err(error) => Err(error.to_string()),
                Ok(()) if missing > 0 => Err(format!("topics without a copy: {missing}")),
                Ok(()) => Ok(()),
            });
            self.warn("new topics", result);
            for pair in &catalog.pairs {
                if let Some(problem) = pair.problem.as_ref().filter(|_| lacks_copy(pair)) {
                    self.notes.say(&format!("topic {} is not copied: {problem}", pair.name));
                }
            }
            catalog.retired_items(&[]).iter().for_each(|item| self.notes.say(&item.to_string()));
            let names = catalog.pairs.iter().map(|pair| &pair.name).chain(catalog.retired.keys());
            let names = names.map(TopicName::as_str);
            self.mirror.selection.warnings(names).iter().for_each(|text| self.notes.say(text));
            self.notes.forget_old();
            sleep(self.options.refresh_interval).await;
        }
    }

    async fn copy_topics(&self) -> Result<(), MirrorError> {
        let catalog = self.read_catalog().await?;
        cutover::forget(self.mirror, &catalog.source_cluster, &catalog.reversed).await?;
        if topics::extend(self.mirror, &catalog, &self.notes).await? {
            self.read_catalog().await?;
        }
        Ok(())
    }

    async fn read_catalog(&self) -> Result<Rc<Catalog>, MirrorError> {
        let mut catalog = Catalog::read(self.mirror).await?;
        let expected = self.catalog().source_cluster.clone();
        let found = std::mem::replace(&mut catalog.source_cluster, expected.clone());
        if found != expected {
            // The source's address leads to another cluster, from which nothing may be copied.
            catalog.pairs.clear();
        }
        let catalog = Rc::new(catalog);
        self.copier.borrow_mut().set_topics((self.clock)(), &catalog.pairs);
        self.catalog.replace(Rc::clone(&catalog));
        if found == expected { Ok(catalog) } else { Err(MirrorError::OtherCluster { expected, found }) }
    }

    async fn follow_settings(&self) -> Infallible {
        let mut settings = SettingsCopier::default();
        loop {
            let catalog = self.catalog();
            self.warn("settings", settings.copy(self.mirror, &catalog.pairs, &self.notes).await);
            let intervals = u32::try_from(1 + catalog.pairs.len() / TOPICS_PER_INTERVAL).unwrap_or(u32::MAX);
            sleep(self.options.refresh_interval.saturating_mul(intervals)).await;
        }
    }

    async fn follow_clients(&self) -> Infallible {
        let mut clients = Clients::new(self.catalog().source_cluster.clone());
        loop {
            let catalog = self.catalog();
            let ends = self.copier.borrow().verified_ends();
            let found = clients.compare(self.mirror, &catalog.pairs, Mode::Copy(&ends)).await;
            for item in found.iter().flat_map(|found| &found.items).filter(|item| item.reason.is_some()) {
                // One error may hit a thousand groups, and the offsets in a reason change all the time.
                let name = if item.is_temporary { "" } else { item.name.as_str() };
                self.notes
                    .say_as(&format!("{} {name} {}", item.kind, item.state.as_str()), &item.to_string());
            }
            self.warn("groups, ACLs and quotas", found.map(drop));
            sleep(self.options.refresh_interval).await;
        }
    }

    /// Reports producers that still write to the source of a stopped copy.
    async fn watch_stopped(&self) -> Infallible {
        // The source's end at each partition's last comparison, which is repeated only if that end moves.
        let mut compared: BTreeMap<TopicPartition, Offset> = BTreeMap::new();
        loop {
            sleep(self.options.refresh_interval).await;
            let catalog = self.catalog();
            let stopped = catalog.pairs.iter().filter(|pair| pair.state() == Some(MirrorState::Stopped));
            let stopped = stopped.filter(|pair| pair.source.is_some());
            let mut subjects: Vec<Subject> =
                stopped.flat_map(|pair| pair.subjects(pair.partition_count())).collect();
            let partitions: Vec<_> = subjects.iter().map(|(at, _)| at.clone()).collect();
            let sources = bounds(self.mirror.source.cluster(), &partitions).await;
            compared.retain(|at, end| matches!(sources.get(at), Some(Ok((_, source))) if source.end == *end));
            subjects.retain(|(at, _)| !compared.contains_key(at) && matches!(sources.get(at), Some(Ok(_))));
            let found = tails(self.mirror, &subjects).await;
            for ((at, _), tail) in subjects.into_iter().zip(found) {
                let Ok(tail) = tail else { continue };
                if let Some(problem) = tail.problem() {
                    let text = format!("{at}: {problem}");
                    self.notes.say_as(&format!("{} not-copied", at.topic), &text);
                }
                compared.insert(at, tail.missing.end);
            }
        }
    }
}

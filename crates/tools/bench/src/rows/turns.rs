//! The contenders of a row, and the order in which they run.

use std::ops::RangeInclusive;

use anyhow::Context;
use tokio::time::Instant;

use super::Run;
use super::warm_up::Compilers;
use crate::bed::System;
use crate::load::Sample;
use crate::report::Line;

/// A contender that can be left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Contender {
    /// Apache Kafka, which is then not started
    Kafka,
    /// Kafka with flush.messages=1
    Flushed,
    /// Klamm with write.caching=true
    Cached,
    /// Klamm with one replica, in rows of three
    OneReplica,
    /// Klamm on the disks of --slow-disks
    SlowDisks,
    /// The same work without a broker
    Bare,
}

/// The contenders that run a first pass, which is not counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum FirstPass {
    All,
    /// Only Kafka, whose code is compiled while it runs
    Kafka,
    /// None, and no ratio to Kafka is printed
    None,
}

/// An entry of a row: the system, its name, and the settings of the topic.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    pub(super) name: &'static str,
    pub(super) system: System,
    pub(super) topic: &'static [(&'static str, &'static str)],
    pub(super) replicas: i16,
    /// How long the disks of `--slow-disks` take to flush in its turns.
    pub(super) sync_ms: u32,
    /// Its name in `--without`.
    pub(super) contender: Option<Contender>,
}

pub(super) const KLAMM: Entry =
    Entry { name: "Klamm", system: System::Klamm, topic: &[], replicas: 1, sync_ms: 0, contender: None };
pub(super) const KLAMM_CACHED: Entry = Entry {
    name: "Klamm, write.caching=true",
    topic: &[("write.caching", "true")],
    contender: Some(Contender::Cached),
    ..KLAMM
};
pub(super) const KAFKA: Entry = Entry { name: "Kafka", system: System::Kafka, ..KLAMM };
pub(super) const KAFKA_SYNCED: Entry = Entry {
    name: "Kafka, flush.messages=1",
    topic: &[("flush.messages", "1")],
    contender: Some(Contender::Flushed),
    ..KAFKA
};
pub(super) const BARE: Entry =
    Entry { name: "bare", system: System::Bare, contender: Some(Contender::Bare), ..KLAMM };

impl Run<'_> {
    /// The entries that the options leave in. The baseline runs like the first, and comes after the entries of this
    /// build.
    pub(super) fn entries(&self, all: &[Entry]) -> Vec<Entry> {
        let mut entries = all.to_vec();
        if let Some(first) = all.first() {
            let place = all.iter().take_while(|entry| entry.system == System::Klamm).count();
            entries.insert(place, Entry { name: "baseline", system: System::Baseline, ..*first });
        }
        entries.retain(|entry| self.includes(entry));
        entries
    }

    pub(super) fn includes(&self, entry: &Entry) -> bool {
        self.bed.has(entry.system) && !entry.contender.is_some_and(|it| self.options.without.contains(&it))
    }

    /// Lets the [`entries`](Self::entries) of `all` take turns, and returns a line of a table for each.
    pub(super) async fn turns(
        &mut self,
        all: &[Entry],
        passes: usize,
        measure: impl AsyncFnMut(&mut Self, &Entry) -> anyhow::Result<Sample>,
    ) -> anyhow::Result<Vec<Line>> {
        let entries = self.entries(all);
        let found = self.take_turns(&entries, passes, measure).await?;
        let line = |(entry, samples): (&Entry, _)| Line { contender: entry.name.to_owned(), samples };
        Ok(entries.iter().zip(found).map(line).collect())
    }

    /// Lets exactly these entries take turns: forwards, backwards, and so on. The other clusters are paused
    /// meanwhile. Returns the results by entry, without those of the first pass.
    pub(super) async fn take_turns<T>(
        &mut self,
        entries: &[Entry],
        passes: usize,
        measure: impl AsyncFnMut(&mut Self, &Entry) -> anyhow::Result<T>,
    ) -> anyhow::Result<Vec<Vec<T>>> {
        self.report.is_kafka_warm = self.is_kafka_warm && self.options.first_pass.includes(System::Kafka);
        self.take_passes(entries, 0..=passes, measure).await
    }

    /// These passes of [`take_turns`](Self::take_turns), of which 0 is the one that is not counted.
    pub(super) async fn take_passes<T>(
        &mut self,
        entries: &[Entry],
        passes: RangeInclusive<usize>,
        mut measure: impl AsyncFnMut(&mut Self, &Entry) -> anyhow::Result<T>,
    ) -> anyhow::Result<Vec<Vec<T>>> {
        let mut found: Vec<Vec<T>> = entries.iter().map(|_| Vec::new()).collect();
        for pass in passes {
            let mut order: Vec<_> = entries.iter().zip(&mut found).collect();
            if pass % 2 == 1 {
                order.reverse();
            }
            order.retain(|(entry, _)| pass > 0 || self.options.first_pass.includes(entry.system));
            for (entry, found) in order {
                self.prepare_turn(entry).await?;
                if pass == 0 && entry.system == System::Kafka {
                    let pids = self.bed.side(System::Kafka).pids;
                    let is_warm =
                        self.warm_with(pids, entry, &mut measure).await.with_context(|| entry.name)?;
                    self.report.is_kafka_warm &= is_warm;
                    continue;
                }
                let sample = measure(self, entry).await.with_context(|| entry.name)?;
                if pass > 0 {
                    found.push(sample);
                }
            }
        }
        self.bed.resume_all().await?;
        Ok(found)
    }

    /// Gives `entry` the machine. The other clusters stay paused until the caller resumes them.
    pub(super) async fn prepare_turn(&mut self, entry: &Entry) -> anyhow::Result<()> {
        self.bed.pause_others(entry.system).await?;
        // The writeback of the turn before must not fall into this one.
        rustix::fs::sync();
        self.slow_disks.set_sync(entry.sync_ms)?;
        self.ballast.fill()?;
        Ok(())
    }

    /// Repeats a pass while the JVMs `pids` compile: each load runs some code that no other has run. Returns whether
    /// they have come to rest.
    pub(super) async fn warm_with<T>(
        &mut self,
        pids: Vec<u32>,
        entry: &Entry,
        measure: &mut impl AsyncFnMut(&mut Self, &Entry) -> anyhow::Result<T>,
    ) -> anyhow::Result<bool> {
        let end = self.warm_up_end();
        loop {
            let compilers = Compilers::watch(pids.clone())?;
            measure(self, entry).await?;
            let is_quiet = compilers.were_quiet()?;
            if is_quiet || Instant::now() >= end {
                return Ok(is_quiet);
            }
        }
    }
}

impl FirstPass {
    fn includes(self, system: System) -> bool {
        self == Self::All || self == Self::Kafka && system == System::Kafka
    }
}

//! The contenders of a row, and the order in which they run.

use std::time::Duration;

use anyhow::Context;
use tokio::time::Instant;

use super::Run;
use crate::bed::System;
use crate::bed::security::SUPER_USER;
use crate::load::{Produce, Sample};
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
    /// The same work without a broker
    Bare,
}

/// The contenders that run a first pass, which is not counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum FirstPass {
    All,
    /// Only Kafka, whose code is compiled while it runs
    Kafka,
    None,
}

/// An entry of a row: the system, its name, and the settings of the topic.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    pub(super) name: &'static str,
    pub(super) system: System,
    pub(super) topic: &'static [(&'static str, &'static str)],
    pub(super) replicas: i16,
    /// The user of the load generator, if the cluster has logins.
    pub(super) user: &'static str,
    /// Its name in `--without`.
    pub(super) contender: Option<Contender>,
}

pub(super) const KLAMM: Entry = Entry {
    name: "Klamm",
    system: System::Klamm,
    topic: &[],
    replicas: 1,
    user: SUPER_USER,
    contender: None,
};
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

/// Many requests first: their number decides what a JVM compiles.
const WARM_UP: [Produce; 3] = {
    let single = Produce {
        records: 30_000,
        record_size: 1024,
        batch_size: 1,
        codec: "none",
        acks: "1",
        in_flight: 5,
        connections: 4,
    };
    [
        single,
        Produce { records: 300_000, batch_size: 16 << 10, codec: "lz4", acks: "all", ..single },
        Produce { records: 300_000, batch_size: 1 << 20, ..single },
    ]
};

impl Run<'_> {
    /// Puts load on Kafka for the time of `--warm-up`, since a JVM is slow until it has compiled what it runs. Klamm
    /// only has to open its connections and start its threads.
    pub(super) async fn warm_up(&mut self) -> anyhow::Result<()> {
        // On several nodes, all of them lead and all of them follow.
        let nodes = self.bed.nodes;
        let (partitions, replicas) = (i32::from(nodes), i16::try_from(nodes.min(3))?);
        for system in self.bed.systems() {
            let seconds =
                if system == System::Kafka { self.options.warm_up } else { self.options.warm_up.min(1) };
            let end = Instant::now() + Duration::from_secs(seconds);
            let (entry, each) =
                (Entry { system, replicas, ..KLAMM }, (seconds / WARM_UP.len() as u64).max(1));
            for load in WARM_UP.iter().cycle().take_while(|_| Instant::now() < end) {
                self.on_new_topic(&entry, partitions, |run, side, topic| {
                    load.warm_up(run.tools, side, topic, each)
                })
                .await?;
            }
        }
        Ok(())
    }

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

    /// Lets exactly these entries take turns: forwards, backwards, and so on. Returns the results by entry, without
    /// those of the first pass.
    pub(super) async fn take_turns<T>(
        &mut self,
        entries: &[Entry],
        passes: usize,
        mut measure: impl AsyncFnMut(&mut Self, &Entry) -> anyhow::Result<T>,
    ) -> anyhow::Result<Vec<Vec<T>>> {
        let mut found: Vec<Vec<T>> = entries.iter().map(|_| Vec::new()).collect();
        for pass in 0..=passes {
            let mut order: Vec<_> = entries.iter().zip(&mut found).collect();
            if pass % 2 == 1 {
                order.reverse();
            }
            order.retain(|(entry, _)| pass > 0 || self.options.first_pass.includes(entry.system));
            for (entry, found) in order {
                self.ballast.fill()?;
                let sample = measure(self, entry).await.with_context(|| entry.name)?;
                if pass > 0 {
                    found.push(sample);
                }
            }
        }
        Ok(found)
    }
}

impl FirstPass {
    fn includes(self, system: System) -> bool {
        self == Self::All || self == Self::Kafka && system == System::Kafka
    }
}

//! Latency at fixed rates with three replicas.

use super::produce::{KAFKA, KAFKA_SYNCED, KLAMM, KLAMM_CACHED};
use crate::bed::System;
use crate::load::paced::{Paced, PacedSample};
use crate::load::{Sample, Tool, perf_line};
use crate::report::{Figures, Line};
use crate::rows::floor::{self, Chain};
use crate::rows::{Entry, Run};

type View = fn(&PacedSample) -> Sample;

/// The two latencies of a record, each with a table of its own.
const VIEWS: [(&str, View); 2] = [
    ("from when a record is due until it is acknowledged", |sample| sample.acknowledged),
    ("from when a record is due until its consumer has it", |sample| sample.read),
];
const ENTRIES: [Entry; 6] = [KLAMM, KLAMM_CACHED, KAFKA, KAFKA_SYNCED, floor::JOURNAL, floor::SEGMENTS];

/// Single records, also through bare programs.
pub(super) async fn run(run: &mut Run<'_>, row: &'static str) -> anyhow::Result<()> {
    for rate in [200.0, 1_000.0] {
        let load = Paced { rate, record_size: 1024, batch_size: 1, seconds: run.scaled(6).max(2) };
        let what = format!("{rate} records of 1 KiB per second, one per request");
        tables(run, row, &what, &load).await?;
    }
    Ok(())
}

async fn tables(run: &mut Run<'_>, row: &'static str, what: &str, load: &Paced) -> anyhow::Result<()> {
    let what = format!("one partition, acks=all, {what}, by the clock, {} s per pass", load.seconds);
    if run.skips(&what) {
        return Ok(());
    }
    let entries = run.entries(&ENTRIES);
    let passes = run.options.passes.min(3);
    let found = run.take_turns(&entries, passes, async |run, entry| {
        if entry.system == System::Bare {
            let rate = load.rate as u64;
            let arguments: [&dyn ToString; _] = [&(rate * load.seconds), &rate];
            let read = |text: &str| perf_line(text, 0, 1);
            let bare = Chain::start(run, entry, 1)?.measure("pace", load.record_size, &arguments, read)?;
            return Ok(PacedSample { acknowledged: bare, read: bare });
        }
        run.on_new_topic(entry, 1, |run, side, topic| load.run(run.tools, side, topic)).await
    });
    let found = found.await?;
    for (span, view) in VIEWS {
        run.add_table(
            row,
            format!("{what}; {span}"),
            Tool::Perf,
            Figures::Latency,
            lines(&entries, &found, view),
        )?;
    }
    Ok(())
}

/// The lines of a table with one view of the samples.
fn lines(entries: &[Entry], found: &[Vec<PacedSample>], view: View) -> Vec<Line> {
    let line = |(entry, samples): (&Entry, &Vec<PacedSample>)| Line {
        contender: entry.name.to_owned(),
        samples: samples.iter().map(view).collect(),
    };
    entries.iter().zip(found).map(line).collect()
}

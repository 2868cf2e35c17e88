//! Many producers, small uneven batches to many partitions, by the clock.

use super::{KAFKA, KLAMM, KLAMM_CACHED};
use crate::bed::Side;
use crate::load::paced::Keyed;
use crate::load::{Sample, Tool};
use crate::report::Figures;
use crate::rows::{Entry, Run};

const ENTRIES: [Entry; 3] = [KLAMM, KLAMM_CACHED, KAFKA];
const PARTITIONS: i32 = 300;
/// The rate in records per second that all systems should sustain.
const RATE: f64 = 4_000.0;
/// By how much the rate grows from try to try.
const STEP: f64 = 1.6;
const TRIES_MAX: usize = 12;
/// A rate is sustained if nearly all records are sent in time and acknowledged within a second.
const DONE_SHARE: f64 = 0.95;
const P99_MAX_MS: f64 = 1_000.0;

fn load(run: &Run<'_>, rate: f64) -> Keyed {
    let seconds = run.scaled(4).max(2);
    Keyed { producers: 100, rate, record_size_max: 1024, batch_records_max: 16, seconds }
}

pub(in crate::rows) async fn run(run: &mut Run<'_>, row: &'static str) -> anyhow::Result<()> {
    let passes = run.options.passes.min(2);
    let lines = run.turns(&ENTRIES, passes, async |run, entry| sample(run, entry).await).await?;
    let load = load(run, RATE);
    let what = format!(
        "acks=all, {} producers, {PARTITIONS} partitions, batches of 1 to {} records of 128 to {} bytes to the partitions of their keys, {RATE} records per second by the clock, {} s per pass; from when a batch is due until it is acknowledged",
        load.producers, load.batch_records_max, load.record_size_max, load.seconds
    );
    run.add_table(row, what, Tool::Perf, Figures::Latency, lines)?;
    let mut sustained = Vec::new();
    for entry in &run.entries(&ENTRIES) {
        let found = run.on_new_topic(entry, PARTITIONS, |run, side, topic| highest(run, entry, side, topic));
        sustained.push((entry.name, vec![found.await?]));
    }
    let what = format!(
        "MiB/s of the highest rate that is sustained (p99 at most {P99_MAX_MS} ms), growing by {STEP} from {RATE} records/s, {} s each",
        load.seconds
    );
    run.report.rate(row, &what, &sustained)
}

async fn sample(run: &mut Run<'_>, entry: &Entry) -> anyhow::Result<Sample> {
    run.on_new_topic(entry, PARTITIONS, |run, side, topic| load(run, RATE).run(run.tools, side, topic)).await
}

/// The throughput in MiB/s at the highest sustained rate; zero if not even the first one was.
fn highest(run: &Run<'_>, entry: &Entry, side: &Side, topic: &str) -> anyhow::Result<f64> {
    let (mut rate, mut highest) = (RATE, 0.0);
    for _ in 0..TRIES_MAX {
        // If a system cannot keep up, requests may time out, which fails the load.
        let sample = match load(run, rate).run(run.tools, side, topic) {
            Ok(sample) => sample,
            Err(error) if highest > 0.0 => {
                eprintln!("{} at {rate} records/s: {error:#}", entry.name);
                break;
            }
            Err(error) => return Err(error),
        };
        let is_late = sample.p99_ms.is_none_or(|p99| p99 > P99_MAX_MS);
        if is_late || sample.records_per_second < rate * DONE_SHARE {
            break;
        }
        highest = sample.mib_per_second;
        rate *= STEP;
    }
    Ok(highest)
}

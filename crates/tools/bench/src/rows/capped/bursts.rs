//! The row `capped-bursts`: producers with `acks=1` exceed the cap, beside a quiet one with `acks=all`.

use std::time::Duration;

use klamm_tests::bursts::{BurstSpec, Bursts};
use klamm_tests::elections::Epochs;
use klamm_tests::volume::Cap;

use super::{Figures, create_topic, table};
use crate::bed::System;
use crate::ratio::percentile_ms;
use crate::rows::produce::{KAFKA, KLAMM, KLAMM_CACHED};
use crate::rows::{Entry, Run};

const BASELINE_CACHED: Entry =
    Entry { name: "baseline, write.caching=true", system: System::Baseline, ..KLAMM_CACHED };
const ENTRIES: [Entry; 4] = [KLAMM, KLAMM_CACHED, BASELINE_CACHED, KAFKA];
const PARTITIONS: i32 = 6;
const BURSTS: u64 = 10;
const BURST_TIME: Duration = Duration::from_secs(2);
/// The multiples of the cap, in an order that gives a short run both extremes.
const MULTIPLES: [f64; 9] = [10.0, 2.0, 6.0, 4.0, 8.0, 3.0, 9.0, 5.0, 7.0];
const BACKFILL_TIME: Duration = Duration::from_secs(25);

pub(super) async fn run(run: &mut Run<'_>, row: &str) -> anyhow::Result<()> {
    let count = usize::try_from(run.scaled(BURSTS))?;
    let short: Vec<_> = MULTIPLES.into_iter().cycle().take(count).map(|times| (times, BURST_TIME)).collect();
    let backfill_time = run.scaled_time(BACKFILL_TIME);
    for (what, bursts) in [
        (format!("{count} bursts of {} s at 2 to 10 times the cap", BURST_TIME.as_secs()), short),
        (
            format!("a backfill of {} s at 3 times the cap", backfill_time.as_secs()),
            vec![(3.0, backfill_time)],
        ),
    ] {
        table(run, [row, &what], &ENTRIES, async |run, entry| Box::pin(pass(run, entry, &bursts)).await)
            .await?;
    }
    Ok(())
}

async fn pass(run: &mut Run<'_>, entry: &Entry, plan: &[(f64, Duration)]) -> anyhow::Result<Figures> {
    let cap = run.options.capped.cap();
    let (loaded_topic, loaded) = create_topic(run, entry, PARTITIONS).await?;
    let (quiet_topic, quiet) = create_topic(run, entry, 3).await?;
    let spec = BurstSpec {
        bootstrap: run.bed.side(entry.system).endpoints()?,
        admin_endpoints: run.bed.admin_endpoints(entry.system),
        cap_bytes_per_second: cap.bytes_per_second,
        loaded,
        quiet,
    };
    let mut bursts = Bursts::start(spec).await?;
    run.bed.volumes(entry.system).set_cap(cap)?;
    for (multiple, duration) in plan {
        bursts.burst(*multiple, *duration).await;
    }
    let report = bursts.finish().await?;
    run.bed.volumes(entry.system).set_cap(Cap::NONE)?;
    for topic in [loaded_topic, quiet_topic] {
        run.bed.delete(entry.system, &Epochs::own_topic(&topic)).await?;
        run.bed.delete(entry.system, &topic).await?;
    }
    Ok(vec![
        ("MiB/s accepted", report.accepted_bytes_per_second / f64::from(1 << 20)),
        ("ms for the quiet producer, p50", percentile_ms(&report.quiet_latencies, 50)),
        ("ms for the quiet producer, p99", percentile_ms(&report.quiet_latencies, 99)),
        ("leader changes", report.harm.leader_changes.into()),
        ("demotions", report.harm.demotions.into()),
        ("fencings", report.harm.fencings.into()),
        ("controller elections", report.harm.controller_elections.into()),
        ("failed records", (report.load_errors + report.harm.quiet_errors) as f64),
        ("acknowledged records lost", report.harm.lost_records as f64),
    ])
}

//! The rows `capped-sustained` and `capped-latency`: a steady load with `acks=all`, and what the volumes write for it.

use std::time::Duration;

use anyhow::ensure;
use klamm_client::Acks;
use klamm_tests::paced::{Pace, PacedProducers, Sent};
use klamm_tests::volume::Cap;
use tempfile::TempDir;
use tokio::time::Instant;

use super::{Figures, create_topic, table};
use crate::bare::appends::Appends;
use crate::bed::System;
use crate::bed::volumes::Volumes;
use crate::ratio::percentile_ms;
use crate::rows::produce::{KAFKA, KLAMM};
use crate::rows::{BARE, Entry, Run};

const ENTRIES: [Entry; 3] = [KLAMM, BARE, KAFKA];
/// It saturates the volumes, and bounds what a page cache can take in a pass.
const SATURATING_SHARE: f64 = 2.0;
const LATENCY_SHARE: f64 = 0.7;

#[derive(Clone, Copy)]
struct Load {
    partitions: u16,
    batch_bytes: usize,
    /// The offered rate, as a share of the cap.
    share: f64,
}

pub(super) async fn sustained(run: &mut Run<'_>, row: &str) -> anyhow::Result<()> {
    for partitions in [12, 100, 1_000] {
        for (size, batch_bytes) in [("16 KiB", 16 << 10), ("100 KB", 100_000), ("1 MB", 1_000_000)] {
            let what = format!("{partitions} partitions, batches of {size}");
            let load = Load { partitions, batch_bytes, share: SATURATING_SHARE };
            table(run, [row, &what], &ENTRIES, async |run, entry| load.pass(run, entry).await).await?;
        }
    }
    Ok(())
}

pub(super) async fn latency(run: &mut Run<'_>, row: &str) -> anyhow::Result<()> {
    let what = format!("{LATENCY_SHARE} of the cap, 100 partitions, batches of 16 KB");
    let load = Load { partitions: 100, batch_bytes: 16_000, share: LATENCY_SHARE };
    table(run, [row, &what], &ENTRIES, async |run, entry| load.pass(run, entry).await).await
}

impl Load {
    async fn pass(self, run: &mut Run<'_>, entry: &Entry) -> anyhow::Result<Figures> {
        let cap = run.options.capped.cap();
        let pace = Pace {
            acks: Acks::All,
            record_bytes: self.batch_bytes,
            batch_bytes: self.batch_bytes,
            bytes_per_second: self.share * cap.bytes_per_second as f64,
            duration: Duration::from_secs(run.options.pass_time.into()),
        };
        if entry.system == System::Bare {
            let volumes = run.bed.volumes(System::Bare);
            let directory = TempDir::new_in(&volumes.directories()[0])?;
            let appends = Appends::new(directory.path(), self.partitions.into())?;
            return self.measure(volumes, cap, async { appends.send(&pace) }).await;
        }
        let (topic, partitions) = create_topic(run, entry, self.partitions.into()).await?;
        let side = run.bed.side(entry.system);
        side.settled(&topic, usize::try_from(entry.replicas)?).await?;
        let mut producers = PacedProducers::new(side.endpoints()?, partitions);
        producers.connect().await?;
        let send = async { Ok(producers.send(&pace).await) };
        let figures = self.measure(run.bed.volumes(entry.system), cap, send).await?;
        run.bed.delete(entry.system, &topic).await?;
        Ok(figures)
    }

    /// The writes include a sync of the volumes at the end, so that no page cache hides the cap.
    async fn measure(
        self,
        volumes: &Volumes,
        cap: Cap,
        send: impl Future<Output = anyhow::Result<Sent>>,
    ) -> anyhow::Result<Figures> {
        volumes.sync()?;
        volumes.set_cap(cap)?;
        let before = volumes.writes()?;
        let start = Instant::now();
        let mut sent = send.await?;
        let load_seconds = start.elapsed().as_secs_f64();
        volumes.sync()?;
        let seconds = start.elapsed().as_secs_f64();
        let after = volumes.writes()?;
        volumes.set_cap(Cap::NONE)?;
        ensure!(sent.errors == 0, "{} records have failed", sent.errors);
        let acknowledged = sent.bytes as f64 / load_seconds / cap.bytes_per_second as f64;
        let amplification = (after.bytes - before.bytes) as f64 / sent.bytes as f64;
        let mut figures = vec![("of the cap acknowledged", acknowledged)];
        if self.share > 1.0 {
            // The elapsed time would understate Kafka, whose volumes are idle until the kernel starts its writeback.
            figures.insert(0, ("of the cap sustained", acknowledged.min(1.0 / amplification)));
        } else {
            sent.latencies.sort();
            figures.push(("ms, p50", percentile_ms(&sent.latencies, 50)));
            figures.push(("ms, p99", percentile_ms(&sent.latencies, 99)));
        }
        figures.push(("bytes written per byte", amplification));
        figures.push(("write IOPS", (after.operations - before.operations) as f64 / seconds));
        Ok(figures)
    }
}

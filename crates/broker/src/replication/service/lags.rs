//! Measures how far the committed offsets of groups are behind the replicas of this broker.

use std::time::Duration;

use klamm_log::{FetchIsolation, Log};
use klamm_record::{BatchHeader, HEADER_LEN};
use klamm_types::{Offset, Timestamp};

use crate::clock::Clock;
use crate::partition::PartitionHandle;

/// How long logs may be read for one call. The remaining partitions have a lag in records only.
const READ_TIME_MAX: Duration = Duration::from_millis(500);
/// How many markers and empty batches are skipped in the search for the next unread record.
const SKIPPED_BATCHES_MAX: usize = 100;

/// The lag of each offset in its replica, in records and in milliseconds.
pub async fn measure_lags(offsets: Vec<(PartitionHandle, Offset)>) -> Vec<(u64, Option<u64>)> {
    let clock = Clock::start();
    let deadline = clock.after(READ_TIME_MAX);
    let measure = move |(replica, offset): (PartitionHandle, Offset)| {
        let bounds = replica.bounds();
        // Deleted records are not left to read.
        let next = offset.max(bounds.log_start_offset).min(bounds.high_watermark);
        match next.distance_to(bounds.high_watermark) {
            0 => (0, Some(0)),
            records if clock.now() < deadline => (records, age_ms(replica.log(), next, clock.wall())),
            records => (records, None),
        }
    };
    tokio::task::spawn_blocking(move || offsets.into_iter().map(measure).collect()).await.unwrap_or_default()
}

/// The age of the first batch with records from `next` on. Its header is enough, so nothing is decompressed.
fn age_ms(log: &Log, mut next: Offset, now: Timestamp) -> Option<u64> {
    for _ in 0..=SKIPPED_BATCHES_MAX {
        let Some(slice) = log.read(next, 1, FetchIsolation::HighWatermark).ok()?.slice else {
            return Some(0);
        };
        let bytes = slice.part(0..HEADER_LEN).to_vec().ok()?;
        let batch = BatchHeader::parse(&bytes).ok()?;
        if !batch.attributes().is_control() && batch.record_count() > 0 {
            let written = Some(batch.max_timestamp()).filter(|written| written.0 >= 0)?;
            return Some(u64::try_from(now.millis_since(written)).unwrap_or(0));
        }
        next = batch.next_offset();
    }
    None
}

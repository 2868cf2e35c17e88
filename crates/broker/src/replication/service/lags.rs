//! Measures how far the committed offsets of groups are behind the replicas of this broker.

use std::cmp::Reverse;
use std::time::Duration;

use klamm_log::{FetchIsolation, Log};
use klamm_record::{BatchHeader, HEADER_LEN};
use klamm_types::{Offset, Timestamp};

use crate::clock::Clock;
use crate::partition::PartitionHandle;

/// How long logs may be read for one call. The remaining partitions have a lag in records only.
const READ_TIME_MAX: Duration = Duration::from_millis(400);
/// How many markers and empty batches are skipped in the search for the next unread record.
const SKIPPED_BATCHES_MAX: usize = 100;

/// How far an offset is behind the high watermark.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MeasuredLag {
    /// Without the deleted ones, which are not left to read.
    pub records: u64,
    pub deleted_records: u64,
    /// The age of the next unread batch; 0 if there is none, `None` if it is not known.
    pub millis: Option<u64>,
}

/// The lag of each offset in its replica. The ages of the largest lags are read first.
pub async fn measure_lags(offsets: Vec<(PartitionHandle, Offset)>, skips_ages: bool) -> Vec<MeasuredLag> {
    let clock = Clock::start();
    let deadline = clock.after(if skips_ages { Duration::ZERO } else { READ_TIME_MAX });
    let measure = move || {
        let mut lags = Vec::with_capacity(offsets.len());
        let mut behind = Vec::new();
        for (index, (replica, offset)) in offsets.iter().enumerate() {
            let bounds = replica.bounds();
            let next = (*offset).max(bounds.log_start_offset);
            let records = next.distance_to(bounds.high_watermark);
            let deleted_records = offset.deleted_unread(bounds.log_start_offset);
            lags.push(MeasuredLag { records, deleted_records, millis: (records == 0).then_some(0) });
            // The oldest local record stands in for older ones, so that the object store is not read.
            let next = next.max(replica.log().local_start_offset());
            behind.extend((next < bounds.high_watermark).then_some((Reverse(records), index, next)));
        }
        behind.sort_unstable();
        for (_, index, next) in behind.into_iter().take_while(|_| clock.now() < deadline) {
            lags[index].millis = age_ms(offsets[index].0.log(), next, clock.wall());
        }
        lags
    };
    tokio::task::spawn_blocking(measure).await.unwrap_or_default()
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

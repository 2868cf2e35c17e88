//! The compaction of a topic in which each key has ten values.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use klamm_client::{ConfigOperation, ConfigResource, OwnedRecord, Producer, ProducerOptions};
use klamm_record::{Codec, Compression};
use klamm_tests::cluster::wait_for;
use klamm_tests::distribution::Distribution;
use klamm_types::{BrokerId, PartitionId, Timestamp, TopicName, TopicPartition, XorShift64};
use rustix::fs::{Advice, fadvise};
use tokio::time::{Instant, interval, sleep};

use super::Run;
use crate::bed::{Side, System};
use crate::machine;

const SYSTEMS: [System; 2] = [System::Klamm, System::Kafka];
const RECORD_LEN: usize = 1024;
/// 4 GiB.
const RECORDS: u64 = 4 << 20;
const VALUES_PER_KEY: u64 = 10;
const CLEANED_WITHIN: Duration = Duration::from_secs(1800);
/// Segments are small beside the topic, so that the active one hardly counts. Kafka takes none below a mebibyte.
const SEGMENTS: u64 = 64;
const SEGMENT_BYTES_MIN: u64 = 1 << 20;
/// How often both look for logs to compact, so that the pause between two looks hardly counts.
const BACKOFF_MS: &str = "100";
/// The records have the timestamp 0, so retention would delete them before they are compacted.
const NO_RETENTION: (&str, &str) = ("retention.ms", "-1");
/// Kafka's default instead of the short delay of the other rows, so the replaced files are removed after the pass.
const USUAL_DELETE_DELAY: (&str, &str) = ("file.delete.delay.ms", "60000");
const PRODUCE_INTERVAL: Duration = Duration::from_millis(5);
/// How long the producer runs without compaction, for comparison.
const USUAL_TIME: Duration = Duration::from_secs(4);

pub(super) async fn run(run: &mut Run<'_>, row: &'static str) -> anyhow::Result<()> {
    // With fewer, nearly everything would be in the active segment.
    let records = run.scaled(RECORDS).max(16 << 10);
    let segment_bytes = (records * RECORD_LEN as u64 / SEGMENTS).max(SEGMENT_BYTES_MIN).to_string();
    for system in SYSTEMS {
        let change = [("log.cleaner.backoff.ms".to_owned(), ConfigOperation::Set(BACKOFF_MS.to_owned()))];
        run.bed.side(system).admin.alter_configs(&ConfigResource::AllBrokers, &change).await?;
    }
    let mib = (records * RECORD_LEN as u64) as f64 / (1 << 20) as f64;
    for codec in [Codec::None, Codec::Lz4] {
        let mut found: [Vec<Pass>; 2] = Default::default();
        for _ in 0..run.options.passes.min(2) {
            for (found, system) in found.iter_mut().zip(SYSTEMS) {
                run.ballast.fill()?;
                let (topic, other, side) = (run.topic_name(), run.topic_name(), run.bed.side(system));
                let settings = [("segment.bytes", segment_bytes.as_str()), NO_RETENTION, USUAL_DELETE_DELAY];
                side.create(&topic, 1, 1, &settings).await?;
                side.create(&other, 1, 1, &[NO_RETENTION]).await?;
                write(&side, &topic, records, codec).await?;
                // Kafka has not flushed them, and its cleaner is not to pay for that.
                rustix::fs::sync();
                let directory = run.bed.data(system, 1);
                let disk_time = read_from_disk(&directory.join(format!("{topic}-0")))?;
                let (_, usual) = produce_during(&side, &other, sleep(USUAL_TIME)).await?;
                let compaction = Box::pin(compact(&side, &topic, &directory));
                let (compacted, meanwhile) = produce_during(&side, &other, compaction).await?;
                let (time, cpu_seconds) = compacted?;
                found.push(Pass { time, disk_time, cpu_seconds, usual, meanwhile });
                let delay = [(USUAL_DELETE_DELAY.0.to_owned(), ConfigOperation::Delete)];
                side.admin.alter_configs(&ConfigResource::Topic(topic.clone()), &delay).await?;
                run.bed.delete(system, &topic).await?;
                run.bed.delete(system, &other).await?;
            }
        }
        let what = |text: &str| {
            format!(
                "{text}: {records} records of 1 KiB, {VALUES_PER_KEY} values of each key, codec {codec:?}"
            )
        };
        let values = |value: &dyn Fn(&Pass) -> f64| {
            let [klamm, kafka] = found.each_ref().map(|passes| passes.iter().map(value).collect::<Vec<_>>());
            [("Klamm", klamm), ("Kafka", kafka)]
        };
        let p99 = |times: &Distribution| times.quantile(0.99).as_secs_f64() * 1000.0;
        let report = &mut *run.report;
        let [klamm, kafka] = values(&|pass| mib / pass.time.as_secs_f64());
        let [(_, disk), _] = values(&|pass| mib / pass.disk_time.as_secs_f64());
        report.rate(
            row,
            &what("MiB/s of records compacted"),
            &[klamm, ("one read from the disk", disk), kafka],
        )?;
        report.figure(row, &what("s of CPU per GiB"), &values(&|pass| pass.cpu_seconds / mib * 1024.0))?;
        report.figure(row, &what("ms p99 of a producer before"), &values(&|pass| p99(&pass.usual)))?;
        report.figure(row, &what("ms p99 of a producer meanwhile"), &values(&|pass| p99(&pass.meanwhile)))?;
    }
    Ok(())
}

/// One compaction, and the latencies of a producer of another topic.
struct Pass {
    time: Duration,
    /// How long the disk takes to deliver the topic once.
    disk_time: Duration,
    cpu_seconds: f64,
    usual: Distribution,
    meanwhile: Distribution,
}

/// Sends records by the clock until `work` is done. Returns the times from when each was due to its acknowledgement.
async fn produce_during<T>(
    side: &Side,
    topic: &str,
    work: impl Future<Output = T>,
) -> anyhow::Result<(T, Distribution)> {
    let at = TopicPartition::new(TopicName::new(topic)?, PartitionId(0));
    let producer = Producer::new(side.admin.cluster().clone(), ProducerOptions::default());
    let record = OwnedRecord::of_value(Timestamp(0), Bytes::from(vec![0; RECORD_LEN]));
    // The first one also gets a producer id.
    producer.send(&at, record.clone()).await?.wait().await?;
    let is_done = Cell::new(false);
    let working = async {
        let result = work.await;
        is_done.set(true);
        result
    };
    let producing = async {
        let (mut times, mut clock) = (Distribution::default(), interval(PRODUCE_INTERVAL));
        while !is_done.get() {
            let due = clock.tick().await;
            producer.send(&at, record.clone()).await?.wait().await?;
            times.add(due.elapsed());
        }
        anyhow::Ok(times)
    };
    let (result, times) = tokio::join!(working, producing);
    Ok((result, times?))
}

/// Writes records whose values compress to about a half.
async fn write(side: &Side, topic: &str, records: u64, codec: Codec) -> anyhow::Result<()> {
    let at = TopicPartition::new(TopicName::new(topic)?, PartitionId(0));
    let compression = Compression::new(codec, codec.levels().map_or(0, |(_, usual, _)| usual))?;
    let options = ProducerOptions { compression, batch_bytes: 256 << 10, ..ProducerOptions::default() };
    let producer = Producer::new(side.admin.cluster().clone(), options);
    let keys = (records / VALUES_PER_KEY).max(1);
    let mut random = XorShift64::new(0x2545_f491_4f6c_dd1d);
    let mut last = None;
    for number in 0..records {
        let mut value = vec![b'v'; RECORD_LEN];
        for bytes in value[..RECORD_LEN / 2].as_chunks_mut().0 {
            *bytes = random.next_u64().to_le_bytes();
        }
        let key = Some(Bytes::from((number % keys).to_be_bytes().to_vec()));
        let record = OwnedRecord { timestamp: Timestamp(0), key, value: Some(value.into()), headers: vec![] };
        last = Some(producer.send(&at, record).await?);
    }
    last.context("there are records")?.wait().await?;
    Ok(())
}

/// Drops a partition's files from the page cache and reads them, which leaves them cached. Returns the time of the reads.
fn read_from_disk(partition: &Path) -> anyhow::Result<Duration> {
    let mut files = Vec::new();
    for entry in fs::read_dir(partition)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "log") {
            let file = File::open(&path).with_context(|| path.display().to_string())?;
            fadvise(&file, 0, None, Advice::DontNeed)?;
            files.push(file);
        }
    }
    let (start, mut buffer) = (Instant::now(), vec![0; 1 << 20]);
    for mut file in files {
        while file.read(&mut buffer)? > 0 {}
    }
    Ok(start.elapsed())
}

/// Has the topic compacted. Returns the time until the pass has ended, and the broker's CPU time.
async fn compact(side: &Side, topic: &str, directory: &Path) -> anyhow::Result<(Duration, f64)> {
    let before = size(side, topic).await?;
    let set = |name: &str, value: &str| (name.to_owned(), ConfigOperation::Set(value.to_owned()));
    let changes = [set("cleanup.policy", "compact"), set("min.cleanable.dirty.ratio", "0.01")];
    let (begun, cpu) = (Instant::now(), machine::cpu_of(&side.pids)?);
    side.admin.alter_configs(&ConfigResource::Topic(topic.to_owned()), &changes).await?;
    // Both write the first dirty offset to this file at the end of a pass.
    let checkpoint = directory.join("cleaner-offset-checkpoint");
    let prefix = format!("{topic} 0 ");
    let is_cleaned = |line: &str| line.strip_prefix(&prefix).is_some_and(|offset| offset != "0");
    wait_for("the topic is compacted", CLEANED_WITHIN, async || {
        let text = fs::read_to_string(&checkpoint).map_err(|error| error.to_string())?;
        if text.lines().any(is_cleaned) { Ok(()) } else { Err(text) }
    })
    .await?;
    // The active segment stays, and so does one value of each key.
    let after = size(side, topic).await?;
    ensure!(after * 4 < before, "{after} of {before} bytes are left after a pass");
    Ok((begun.elapsed(), machine::cpu_of(&side.pids)? - cpu))
}

/// The size of the topic on the broker's disk.
async fn size(side: &Side, topic: &str) -> anyhow::Result<u64> {
    let mut size = 0;
    for (_, directories) in side.admin.describe_log_dirs(&[BrokerId(1)], None).await {
        let replicas = directories?.into_iter().flat_map(|directory| directory.replicas);
        size += replicas.filter(|replica| replica.topic == topic).map(|replica| replica.size).sum::<u64>();
    }
    Ok(size)
}

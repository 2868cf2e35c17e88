//! `klamm perf produce`: sends one batch again and again to all partitions.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use klamm_client::duration::seconds;
use klamm_record::{BatchBuilder, Codec, CompressionError, NewRecord};
use klamm_schema::SchemaId;
use klamm_types::Timestamp;
use tokio::task::JoinSet;

use crate::batch::{Chance, Encoded};
use crate::load::{Load, PerfError, Target, join};
use crate::pace::Pace;
use crate::report::{Meter, RunRow};
use crate::sender::{Sender, acks};

/// The records to send, and the rate.
#[derive(Debug, clap::Args)]
pub struct ProduceLoad {
    /// The size of each record's value in bytes.
    #[arg(long, default_value_t = 1024, value_name = "BYTES")]
    record_size: usize,
    /// The size of each batch in bytes before compression; one batch is one request.
    #[arg(long, default_value_t = 64 << 10, value_name = "BYTES")]
    batch_size: usize,
    /// none, gzip, snappy, lz4 or zstd.
    #[arg(long, default_value = "none", value_name = "CODEC", value_parser = codec)]
    compression: Codec,
    /// The required acknowledgements: all, 1 (only the leader) or 0.
    #[arg(long, default_value = "all", value_name = "ACKS", value_parser = acks)]
    acks: i16,
    /// The number of requests in flight per partition and connection.
    #[arg(long, default_value_t = 5, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    in_flight: u16,
    /// The number of connections to each broker, each acting as a separate producer.
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    connections: u16,
    /// How many records to send; by default, as many as possible within --duration.
    #[arg(long, value_name = "N")]
    records: Option<u64>,
    /// How long to send: seconds, or a duration such as 5m.
    #[arg(long, default_value_t = 10, value_name = "DURATION", value_parser = seconds(0..=u64::MAX))]
    duration: u64,
    /// Records per second; if not given, as fast as responses arrive.
    #[arg(long, value_name = "N")]
    rate: Option<f64>,
    /// Begin each value with this schema id, for a topic that validates ids. Without --value-file, the rest
    /// does not fit the schema.
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(u32).range(1..))]
    schema_id: Option<u32>,
    /// Send the bytes of this file as the value, in place of generated text. Several files take turns.
    #[arg(long, value_name = "FILE", value_parser = content, conflicts_with = "record_size")]
    value_file: Vec<Arc<[u8]>>,
}

fn content(path: &str) -> std::io::Result<Arc<[u8]>> {
    std::fs::read(path).map(Arc::from)
}

fn codec(name: &str) -> Result<Codec, CompressionError> {
    name.parse()
}

/// Returns a batch of about `batch_size` bytes with records of `record_size` bytes, at least one.
fn batch(args: &ProduceLoad, now: Timestamp) -> Result<Encoded, PerfError> {
    let mut builder = BatchBuilder::new(args.compression.into());
    let mut chance = Chance::default();
    let prefix = args.schema_id.map(|id| SchemaId::Number(id).prefix()).unwrap_or_default();
    let mut files = args.value_file.iter().cycle();
    loop {
        let value = match files.next() {
            Some(content) => [&prefix[..], content].concat(),
            None => [&prefix[..], &chance.text(args.record_size.saturating_sub(prefix.len()))].concat(),
        };
        let record = NewRecord::new(now, None, Some(&value));
        if builder.record_count() > 0 && builder.size_with(&record) > args.batch_size {
            break;
        }
        builder.append(&record)?;
    }
    Encoded::of(builder)
}

impl Load for ProduceLoad {
    fn in_flight_max(&self) -> usize {
        usize::from(self.in_flight) * 16
    }

    fn run(&self, target: Target) -> LocalBoxFuture<'_, Result<Vec<RunRow>, PerfError>> {
        Box::pin(measure(self, target))
    }
}

async fn measure(args: &ProduceLoad, target: Target) -> Result<Vec<RunRow>, PerfError> {
    let Target { cluster, partitions, now, say } = target;
    let in_flight = usize::from(args.in_flight);
    let mut places = Vec::new();
    let clusters = (1..args.connections).map(|_| cluster.apart());
    for cluster in clusters.chain([cluster.clone()]) {
        for at in &partitions {
            // Connect one at a time, before the measurement: a broker may not accept many connections at once.
            cluster.leader(at).await?;
            places.push((cluster.clone(), at.clone()));
        }
    }
    let batch = batch(args, now())?;
    let requests = args.records.map(|records| records.div_ceil(batch.records));
    let duration = Duration::from_secs(args.duration);
    let meter = Arc::new(Meter::new(say));
    let pace = match args.rate {
        Some(rate) if rate > 0.0 => Pace::open(requests, duration, rate / batch.records as f64),
        Some(_) => {
            return Err(PerfError::Usage {
                message: "--rate must be above 0",
                hint: "leave it out to send as fast as responses arrive",
            });
        }
        None => Pace::closed(requests, duration),
    };
    let mut senders = JoinSet::new();
    for (cluster, at) in places.into_iter().flat_map(|place| std::iter::repeat_n(place, in_flight)) {
        let sender = Sender { cluster, at, acks: args.acks, meter: Arc::clone(&meter) };
        let pace = pace.clone();
        let batch = batch.clone();
        senders.spawn(async move {
            while let Some(due) = pace.next().await {
                sender.send(due, &batch).await.inspect_err(|_| pace.stop())?;
            }
            Ok::<_, PerfError>(())
        });
    }
    tokio::select! {
        result = join(&mut senders) => result?,
        () = meter.print_progress() => {}
    }
    Ok(vec![meter.result("produce")])
}

#[cfg(test)]
mod tests {
    use klamm_record::RecordBatch;

    use super::*;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        args: ProduceLoad,
    }

    fn args(line: &str) -> ProduceLoad {
        use clap::Parser as _;
        Line::parse_from(line.split(' ')).args
    }

    #[test]
    fn a_batch_is_as_large_as_was_asked_for() {
        let batch = batch(&args("perf --record-size 100 --batch-size 1000"), Timestamp(1)).unwrap();
        let parsed = RecordBatch::parse(&batch.bytes).unwrap();
        parsed.verify_crc().unwrap();
        assert_eq!(u64::from(parsed.record_count().unsigned_abs()), batch.records);
        assert!(batch.bytes.len() <= 1000 && batch.bytes.len() > 800, "{}", batch.bytes.len());
    }

    #[test]
    fn a_record_larger_than_a_batch_is_sent_alone() {
        let batch = batch(&args("perf --record-size 5000 --batch-size 1000"), Timestamp(1)).unwrap();
        assert_eq!(batch.records, 1);
    }

    #[test]
    fn a_codec_finds_in_it_what_it_finds_in_logs() {
        let encoded = |codec| {
            let line = format!("perf --batch-size 1048576 --compression {codec}");
            batch(&args(&line), Timestamp(1)).unwrap().bytes.len() as f64
        };
        let plain = encoded("none");
        let (lz4, zstd) = (encoded("lz4") / plain, encoded("zstd") / plain);
        assert!((0.3..0.5).contains(&lz4) && (0.15..0.3).contains(&zstd), "lz4 {lz4:.2}, zstd {zstd:.2}");
    }
}

//! `klamm perf keyed`: many producers send small batches at a fixed rate, partitioned by key.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use klamm_client::duration::seconds;
use klamm_client::partition_of_key;
use klamm_record::{BatchBuilder, Compression, NewRecord};
use klamm_types::{Timestamp, TopicPartition};
use tokio::task::JoinSet;

use crate::batch::{Chance, Encoded};
use crate::load::{Load, PerfError, Target, join};
use crate::pace::Pace;
use crate::report::{Meter, RunRow};
use crate::sender::{Sender, acks};

/// How many batches are made for each partition, to be sent again and again.
const BATCHES_EACH: usize = 4;
/// The number of keys, large enough that every partition has some.
const KEYS: u64 = 1 << 40;

/// The records to send, and the rate.
#[derive(Debug, clap::Args)]
pub struct KeyedLoad {
    /// The number of producers; each has its own connections.
    #[arg(long, default_value_t = 100, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    producers: u16,
    /// The largest value size in bytes. Sizes are uniformly distributed between an eighth of this and this size.
    #[arg(long, default_value_t = 1024, value_name = "BYTES", value_parser = clap::value_parser!(u32).range(8..))]
    record_size_max: u32,
    /// The most records in a batch; one batch is one request. Counts are uniformly distributed from 1 to this number.
    #[arg(long, default_value_t = 16, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    batch_records_max: u16,
    /// The required acknowledgements: all, 1 (only the leader) or 0.
    #[arg(long, default_value = "all", value_name = "ACKS", value_parser = acks)]
    acks: i16,
    /// How many requests each producer may have in flight.
    #[arg(long, default_value_t = 5, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    in_flight: u16,
    /// Records per second of all producers together, sent on a fixed schedule.
    #[arg(long, value_name = "N")]
    rate: f64,
    /// How long to send: seconds, or a duration such as 5m.
    #[arg(long, default_value_t = 10, value_name = "DURATION", value_parser = seconds(0..=u64::MAX))]
    duration: u64,
}

/// Batches for all partitions.
struct Batches {
    all: Vec<(TopicPartition, Vec<Encoded>)>,
}

impl Batches {
    /// Draws random keys until every partition has its batches, with only matching keys in each.
    fn draw(args: &KeyedLoad, partitions: &[TopicPartition], now: Timestamp) -> Result<Self, PerfError> {
        let mut chance = Chance::default();
        let all = partitions.iter().map(|at| (at.clone(), Vec::new())).collect();
        let mut batches = Self { all };
        let empty = || BatchBuilder::new(Compression::NONE);
        let mut open: Vec<_> = partitions.iter().map(|_| (empty(), batch_len(args, &mut chance))).collect();
        let mut missing = partitions.len() * BATCHES_EACH;
        while missing > 0 {
            let key = format!("key-{}", chance.draw(KEYS));
            let place = partition_of_key(key.as_bytes(), partitions.len());
            let (Some((builder, len)), Some((_, done))) = (open.get_mut(place), batches.all.get_mut(place))
            else {
                continue;
            };
            if done.len() == BATCHES_EACH {
                continue;
            }
            let size = value_size(args, &mut chance);
            let value = chance.text(size);
            builder.append(&NewRecord::new(now, Some(key.as_bytes()), Some(&value)))?;
            if builder.record_count() >= *len {
                done.push(Encoded::of(std::mem::replace(builder, empty()))?);
                *len = batch_len(args, &mut chance);
                missing -= 1;
            }
        }
        Ok(batches)
    }

    /// The mean number of records in a batch.
    fn records_mean(&self) -> f64 {
        let records: u64 = self.all.iter().flat_map(|(_, batches)| batches).map(|batch| batch.records).sum();
        let count: usize = self.all.iter().map(|(_, batches)| batches.len()).sum();
        records as f64 / count.max(1) as f64
    }

    /// Returns some batch, always the same one for the same index.
    fn pick(&self, index: u64) -> Option<(&TopicPartition, &Encoded)> {
        // Multiplication by the golden ratio scatters successive numbers.
        let drawn = (index.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 20) as usize;
        let (at, batches) = self.all.get(drawn % self.all.len().max(1))?;
        let batch = batches.get(drawn / self.all.len().max(1) % batches.len().max(1))?;
        Some((at, batch))
    }
}

fn batch_len(args: &KeyedLoad, chance: &mut Chance) -> i32 {
    chance.draw(u64::from(args.batch_records_max)) as i32 + 1
}

fn value_size(args: &KeyedLoad, chance: &mut Chance) -> usize {
    let (least, max) = (u64::from(args.record_size_max) / 8, u64::from(args.record_size_max));
    (least + chance.draw(max - least + 1)) as usize
}

impl Load for KeyedLoad {
    fn check(&self) -> Result<(), PerfError> {
        if !(0.001..=1e9).contains(&self.rate) {
            return Err(PerfError::Usage {
                message: "--rate must be from 0.001 to 1000000000",
                hint: "say how many records per second all producers send together",
            });
        }
        Ok(())
    }

    fn in_flight_max(&self) -> usize {
        usize::from(self.in_flight)
    }

    fn run(&self, target: Target) -> LocalBoxFuture<'_, Result<Vec<RunRow>, PerfError>> {
        Box::pin(measure(self, target))
    }
}

async fn measure(args: &KeyedLoad, target: Target) -> Result<Vec<RunRow>, PerfError> {
    let Target { cluster, partitions, now, say } = target;
    let mut producers = Vec::new();
    for _ in 0..args.producers {
        let producer = cluster.apart();
        for at in &partitions {
            // All brokers are dialled before the clock runs.
            producer.leader(at).await?;
        }
        producers.push(producer);
    }
    let batches = Arc::new(Batches::draw(args, &partitions, now())?);
    let meter = Arc::new(Meter::new(say));
    let per_second = args.rate / batches.records_mean();
    let pace = Pace::open(None, Duration::from_secs(args.duration), per_second);
    let mut senders = JoinSet::new();
    for producer in producers.into_iter().flat_map(|one| std::iter::repeat_n(one, args.in_flight.into())) {
        let pace = pace.clone();
        let batches = Arc::clone(&batches);
        let meter = Arc::clone(&meter);
        let acks = args.acks;
        senders.spawn(async move {
            while let Some(due) = pace.next().await {
                let Some((at, batch)) = batches.pick(due.index) else { continue };
                let cluster = producer.clone();
                let at = at.clone();
                let meter = Arc::clone(&meter);
                let sender = Sender { cluster, at, acks, meter };
                sender.send(due, batch).await.inspect_err(|_| pace.stop())?;
            }
            Ok::<_, PerfError>(())
        });
    }
    tokio::select! {
        result = join(&mut senders) => result?,
        () = meter.print_progress() => {}
    }
    Ok(vec![meter.result("keyed")])
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use klamm_record::RecordBatch;
    use klamm_types::{PartitionId, TopicName};

    use super::*;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        args: KeyedLoad,
    }

    fn drawn(count: i32) -> Batches {
        use clap::Parser as _;
        let args = Line::parse_from(["keyed", "--rate", "1"]).args;
        let topic = TopicName::new("t").unwrap();
        let partitions: Vec<_> =
            (0..count).map(|id| TopicPartition::new(topic.clone(), PartitionId(id))).collect();
        Batches::draw(&args, &partitions, Timestamp(1)).unwrap()
    }

    #[test]
    fn a_batch_holds_only_keys_of_its_partition() {
        let batches = drawn(7);
        let mut sizes = BTreeSet::new();
        for (at, batches) in &batches.all {
            assert_eq!(batches.len(), BATCHES_EACH);
            for batch in batches {
                let parsed = RecordBatch::parse(&batch.bytes).unwrap();
                let mut records = parsed.records(1 << 20).unwrap();
                while let Some(record) = records.next_record().unwrap() {
                    assert_eq!(partition_of_key(record.key.unwrap(), 7), at.partition.0 as usize);
                    assert!((128..=1024).contains(&record.value.unwrap().len()));
                }
                sizes.insert(batch.records);
            }
        }
        assert!(sizes.len() > 4 && sizes.iter().all(|size| (1..=16).contains(size)), "{sizes:?}");
    }

    #[test]
    fn every_batch_has_its_turn() {
        let batches = drawn(7);
        let picked: BTreeSet<_> =
            (0..1_000).filter_map(|index| Some(std::ptr::from_ref(batches.pick(index)?.1))).collect();
        assert_eq!(picked.len(), 7 * BATCHES_EACH);
    }
}

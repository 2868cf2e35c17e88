//! Merges the options of `kafka-console-producer.sh` with the producer's properties.

use std::time::Duration;

use klamm_client::{Acks, ProducerOptions};
use klamm_record::{Codec, Compression};

use crate::commands::topic::produce::acks;
use crate::kafka::Ended;
use crate::session::properties::ClientProperties;

/// Kafka's default. With acks=0 no broker can report that a larger batch exceeds the limit of its topic.
const BATCH_BYTES: usize = 16 << 10;
/// Kafka's default of `max.block.ms`.
const BLOCK_MAX: Duration = Duration::from_secs(60);
/// A little less than the default of `socket.request.max.bytes`, beyond which a broker closes the connection instead
/// of responding. Up to this size the topic's own limit decides.
const REQUEST_BYTES_MAX: usize = 99 << 20;
/// Kafka's default. With acks=0 a broker refuses a record by closing the connection, which loses the lines behind it.
const UNACKNOWLEDGED_REQUEST_BYTES_MAX: usize = 1 << 20;

/// Options that stand for properties, and take precedence over them.
#[derive(Debug, clap::Args)]
pub(super) struct PropertyArgs {
    /// none, gzip, snappy, lz4 or zstd; gzip without a value.
    #[arg(long, num_args = 0..=1, default_missing_value = "gzip")]
    compression_codec: Option<String>,
    /// The required acknowledgements: all, 1 or 0.
    #[arg(long, alias = "acks")]
    request_required_acks: Option<String>,
    /// Bytes of a batch.
    #[arg(long)]
    batch_size: Option<String>,
    /// Milliseconds that a batch waits for more records.
    #[arg(long)]
    timeout: Option<String>,
    /// Milliseconds to wait for a broker at the start.
    #[arg(long)]
    max_block_ms: Option<String>,
    /// Milliseconds to wait for a response.
    #[arg(long)]
    request_timeout_ms: Option<String>,
    /// Milliseconds before the first retry.
    #[arg(long)]
    retry_backoff_ms: Option<String>,
    /// Bytes of all records that are not acknowledged yet.
    #[arg(long)]
    max_memory_bytes: Option<String>,
    #[arg(long, hide = true)]
    max_partition_memory_bytes: Option<String>,
    #[arg(long, hide = true)]
    message_send_max_retries: Option<String>,
    #[arg(long, hide = true)]
    metadata_expiry_ms: Option<String>,
    #[arg(long, hide = true)]
    socket_buffer_size: Option<String>,
}

pub(super) struct Settings {
    pub(super) options: ProducerOptions,
    pub(super) block_max: Duration,
    pub(super) request_bytes_max: usize,
}

impl Settings {
    pub(super) fn new(args: &PropertyArgs, properties: &mut ClientProperties) -> Result<Self, Ended> {
        for (name, option) in [
            ("compression.type", &args.compression_codec),
            ("acks", &args.request_required_acks),
            ("batch.size", &args.batch_size),
            ("batch.size", &args.max_partition_memory_bytes),
            ("linger.ms", &args.timeout),
            ("max.block.ms", &args.max_block_ms),
            ("request.timeout.ms", &args.request_timeout_ms),
            ("retry.backoff.ms", &args.retry_backoff_ms),
            ("buffer.memory", &args.max_memory_bytes),
            ("retries", &args.message_send_max_retries),
            ("metadata.max.age.ms", &args.metadata_expiry_ms),
            ("send.buffer.bytes", &args.socket_buffer_size),
        ] {
            if let Some(value) = option {
                properties.set(name, value);
            }
        }
        let defaults = ProducerOptions::default();
        let acks = properties.parsed("acks", "all, 1 or 0", |text| acks(text).ok())?.unwrap_or_default();
        let default_max =
            if acks == Acks::None { UNACKNOWLEDGED_REQUEST_BYTES_MAX } else { REQUEST_BYTES_MAX };
        let request_bytes_max = properties.number("max.request.size")?.unwrap_or(default_max);
        let in_flight_max = properties.number("max.in.flight.requests.per.connection")?;
        let options = ProducerOptions {
            acks,
            is_idempotent: properties.switch("enable.idempotence")?.unwrap_or(true),
            compression: compression(properties)?,
            batch_bytes: properties.number("batch.size")?.unwrap_or(BATCH_BYTES).min(request_bytes_max),
            linger: properties.millis("linger.ms")?.unwrap_or(defaults.linger),
            in_flight_max: in_flight_max.unwrap_or(defaults.in_flight_max),
            delivery_timeout: properties.millis("delivery.timeout.ms")?.unwrap_or(defaults.delivery_timeout),
            buffer_bytes: properties.number("buffer.memory")?.unwrap_or(defaults.buffer_bytes),
        };
        let block_max = properties.millis("max.block.ms")?.unwrap_or(BLOCK_MAX);
        Ok(Self { options, block_max, request_bytes_max })
    }
}

fn compression(properties: &mut ClientProperties) -> Result<Compression, Ended> {
    let codec =
        properties.parsed("compression.type", "none, gzip, snappy, lz4 or zstd", |text| text.parse().ok())?;
    let codec = codec.unwrap_or(Codec::None);
    let level = format!("compression.{}.level", codec.name());
    let at_level = |text: &str| Compression::new(codec, text.parse().ok()?).ok();
    Ok(properties.parsed(&level, "a level of this codec", at_level)?.unwrap_or_else(|| codec.into()))
}

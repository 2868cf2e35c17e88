//! The memory that a batch needs beyond its request, and the errors for batches that can never fit.

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::ProduceRequest;
use klamm_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use klamm_record::{BatchHeader, Codec, HEADER_LEN, fills_zstd_window_over, largest_snappy_block};

use super::{Failure, Job, header_of, records_of};
use crate::handlers::records::data_plane::DataPlane;
use crate::server::config::as_u64;

/// Batches of up to this size are written on the connection's task even if they must be decompressed.
pub(super) const INLINE_BYTES_MAX: usize = 16 << 10;

impl Job {
    /// How many codec threads' memory the request needs. `None` if it can be written on the connection's task.
    pub(super) fn codec_threads(&self, request: &ProduceRequest) -> Option<u64> {
        let batches = request
            .topic_data
            .iter()
            .flat_map(|topic| topic.partition_data.iter().map(move |data| (topic, data)));
        batches.filter_map(|(topic, data)| self.codec_threads_of(topic, data)).max()
    }

    fn codec_threads_of(&self, topic: &TopicProduceData, data: &PartitionProduceData) -> Option<u64> {
        let records = records_of(data).filter(|records| records.len() > INLINE_BYTES_MAX)?;
        // A batch without a valid header or a partition is rejected quickly.
        let codec = header_of(records)?.attributes().compression().ok()?;
        let topic = DataPlane::topic(&self.plane.image(), &self.key_of(topic)).ok()?;
        let config = self.plane.partition(&topic, data.index).ok()?.log().config();
        let is_converted = config.compression().is_some_and(|target| target.codec() != codec);
        let copy_bytes_max = match (codec, is_converted) {
            (Codec::None, false) => return None,
            (Codec::None, true) => as_u64(records.len()),
            (_, false) => 0,
            (_, true) => config.max_message_bytes.into(),
        };
        let block_bytes = match codec {
            Codec::Snappy => largest_snappy_block(records.get(HEADER_LEN..)?),
            _ => 0,
        };
        Some(1 + (copy_bytes_max + block_bytes) / self.plane.config.codec_bytes_max)
    }

    pub(super) fn check_memory(&self, header: Option<&BatchHeader>, records: &[u8]) -> Result<(), Failure> {
        let window_max = self.plane.config.codec_bytes_max;
        let block_max = u64::from(self.plane.replicas.batch_bytes_max());
        let codec = header.and_then(|header| header.attributes().compression().ok());
        let payload = records.get(HEADER_LEN..).unwrap_or_default();
        let message = match (self.context.oversized, codec) {
            (Some(max), _) => {
                self.plane.replicas.metrics().oversized_batches.add(1);
                let size = header.map_or(0, BatchHeader::size);
                format!(
                    "a batch has {size} bytes, and the broker can receive {max}; see socket.request.max.bytes, which a small memory budget lowers"
                )
            }
            (None, Some(Codec::Zstd)) if fills_zstd_window_over(payload, window_max) => {
                "the broker lacks the memory to decompress this batch; lower the level of zstd or the size of batches".to_owned()
            }
            (None, Some(Codec::Snappy)) if largest_snappy_block(payload) > block_max => {
                format!("the broker lacks the memory to decompress a snappy block of over {block_max} bytes; send smaller batches")
            }
            (None, _) => return Ok(()),
        };
        Err(Failure { message: Some(message), ..ErrorCode::MessageTooLarge.into() })
    }
}

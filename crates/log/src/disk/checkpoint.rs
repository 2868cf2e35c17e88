//! The small files next to the segments, in Kafka's formats.
//!
//! | file | where | holds |
//! | --- | --- | --- |
//! | `recovery-point-offset-checkpoint` | log directory | per partition, the offset below which all is durable |
//! | `replication-offset-checkpoint` | log directory | per partition, the high watermark |
//! | `log-start-offset-checkpoint` | log directory | per partition, the log start, where it is past the first segment |
//! | `cleaner-offset-checkpoint` | log directory | per partition, the end of the compacted part |
//! | `segment-fingerprint-checkpoint` | log directory | per partition, a checksum that identifies its last segment; not in Kafka |
//! | `flushed-offset-checkpoint` | log directory | per partition, the end of what is committed and flushed; not in Kafka |
//! | `log-summaries` | log directory | per idle partition of a large node, what recovery would find; not in Kafka |
//! | `meta.properties` | log directory | the cluster, node and id of the directory |
//! | `.kafka_cleanshutdown` | log directory | written by a clean shutdown |
//! | `directory-siblings` | log directory | the ids of all log directories of the broker; not in Kafka |
//! | `leader-epoch-checkpoint` | partition | the leader epochs and their first offsets |
//! | `segment-list` | partition | the segments that the log must have; not in Kafka |
//! | `partition.metadata` | partition | the topic's id, and whether there is a `segment-list` |
//!
//! Each file is replaced as a whole: after a crash it has either the old or the new content.

mod clean_shutdown;
mod epochs;
mod meta_properties;
mod offsets;
mod partition_metadata;
mod siblings;
mod summaries;
mod table;

pub use clean_shutdown::CleanShutdown;
pub use epochs::{LEADER_EPOCH_FILE, read_epochs, write_epochs};
pub use meta_properties::MetaProperties;
pub use offsets::OffsetCheckpoint;
pub use partition_metadata::{PARTITION_METADATA_FILE, read_topic_id};
pub(crate) use partition_metadata::{
    check_partition, expects_segment_list, names_segment_list, parse_topic_id, render_topic_id,
};
pub(crate) use siblings::Siblings;
pub use summaries::SUMMARIES_FILE;
pub(crate) use summaries::SummariesFile;
pub(crate) use table::read_text;

//! Divides the memory of a node among the kinds of work that grow with its load.
//!
//! Each share is a limit, and memory that is not in use serves as page cache. The shares that large messages can fill
//! together leave room for the binary, the allocator, and the state of partitions, groups and connections.

use klamm_config::{ServerSettings, keys};
use klamm_os::ResourceLimits;

/// The budget on a system that does not report its memory.
const BYTES_ASSUMED: u64 = 16 << 30;
/// A lower limit counts as this one, at which the largest request still has room for batches of the default size.
const BYTES_MIN: u64 = 64 << 20;
/// The least value of `klamm.remote.cache.bytes`.
const REMOTE_CACHE_BYTES_MIN: u64 = 16 << 20;
/// On a node with less, the receive buffers with which Linux begins would fill the memory at a thousand producers.
const SMALL_NODE_BYTES: u64 = 256 << 20;
const SMALL_RECEIVE_BUFFER_BYTES: u64 = 16 << 10;
/// Requests get more than their least share only from what a node has beyond this.
const OTHER_WORK_BYTES: u64 = 384 << 20;

/// A kind of work with a share of the memory.
#[derive(Clone, Copy, Debug)]
pub(crate) enum MemoryShare {
    Requests,
    /// The limit for one request, one recompressed batch, one snappy block, one DescribeConfigs response, and for all
    /// large batches that followers receive.
    LargestMessage,
    JournalReplay,
    DecodedRequests,
    Responses,
    SocketBuffers,
    Codecs,
    Replication,
    Compaction,
    RemoteCache,
    FetchSessions,
    WaitingFetches,
    Schemas,
}

/// The memory of a node: `klamm.memory.bytes`, the limit of its container, or the memory of its machine.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemoryBudget {
    pub(crate) bytes: u64,
}

impl MemoryBudget {
    pub(crate) fn of(settings: &ServerSettings) -> Self {
        let given = Some(settings.unsigned(keys::KLAMM_MEMORY_BYTES)).filter(|bytes| *bytes > 0);
        let limits = [given, ResourceLimits::of_process().memory_bytes];
        Self { bytes: limits.into_iter().flatten().min().unwrap_or(BYTES_ASSUMED).max(BYTES_MIN) }
    }

    pub(crate) fn share(self, share: MemoryShare) -> u64 {
        use MemoryShare::*;
        let parts = match share {
            // Large requests hold their memory while they cross slow links, so they need most of a mid-sized node.
            Requests => {
                let spare = self.bytes.saturating_sub(OTHER_WORK_BYTES);
                return spare.clamp(self.bytes / 4, OTHER_WORK_BYTES + self.bytes / 4);
            }
            SocketBuffers => 6,
            LargestMessage => 4,
            Replication => 3,
            JournalReplay | DecodedRequests | Codecs | Compaction | RemoteCache => 2,
            Responses | FetchSessions | WaitingFetches | Schemas => 1,
        };
        self.bytes / 32 * parts
    }

    pub(crate) fn largest_message(self) -> u32 {
        u32::try_from(self.share(MemoryShare::LargestMessage)).unwrap_or(u32::MAX)
    }

    pub(crate) fn share_len(self, share: MemoryShare) -> usize {
        usize::try_from(self.share(share)).unwrap_or(usize::MAX)
    }
}

/// Lowers the settings that are not given, and whose defaults exceed their shares. Kafka's tools then show the values
/// that apply.
pub(crate) fn fit_defaults(settings: &mut ServerSettings) {
    let budget = MemoryBudget::of(settings);
    let receive_buffer = if budget.bytes < SMALL_NODE_BYTES { SMALL_RECEIVE_BUFFER_BYTES } else { u64::MAX };
    for (key, bytes) in [
        (keys::SOCKET_RECEIVE_BUFFER_BYTES, receive_buffer),
        (keys::SOCKET_REQUEST_MAX_BYTES, budget.share(MemoryShare::LargestMessage)),
        (keys::LOG_CLEANER_DEDUPE_BUFFER_SIZE, budget.share(MemoryShare::Compaction)),
        (keys::KLAMM_REMOTE_CACHE_BYTES, budget.share(MemoryShare::RemoteCache).max(REMOTE_CACHE_BYTES_MIN)),
    ] {
        if settings.given(key).is_none() && bytes < settings.unsigned(key) {
            // The name and the value are valid.
            let _ = settings.set(key.name(), &bytes.to_string());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_budget_lowers_defaults_but_no_given_value() {
        let mut settings = ServerSettings::default();
        settings.set("klamm.memory.bytes", "134217728").unwrap();
        settings.set("log.cleaner.dedupe.buffer.size", "67108864").unwrap();
        fit_defaults(&mut settings);
        let fitted = [
            keys::SOCKET_REQUEST_MAX_BYTES,
            keys::KLAMM_REMOTE_CACHE_BYTES,
            keys::LOG_CLEANER_DEDUPE_BUFFER_SIZE,
        ];
        assert_eq!(fitted.map(|key| settings.unsigned(key) >> 20), [16, 16, 64]);
        assert_eq!(settings.unsigned(keys::SOCKET_RECEIVE_BUFFER_BYTES), SMALL_RECEIVE_BUFFER_BYTES);
    }
}

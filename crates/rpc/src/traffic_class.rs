//! Kinds of traffic between two nodes.

use std::time::Duration;

/// The purpose of a connection. Each traffic class between two nodes has its own TCP connection, so that megabytes of
/// replication data do not delay votes and heartbeats.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum TrafficClass {
    /// Consensus between controllers.
    Raft,
    /// Metadata, and requests to the active controller.
    Control,
    /// Other calls with large messages.
    Bulk,
    /// Replication of partitions.
    Replication,
    /// Pings, heartbeats and reports of dead brokers. All of its messages are small.
    Liveness,
    /// The leader epochs with which brokers confirm each other while no controller answers.
    Confirmation,
}

/// Limits that follow from what a connection carries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TrafficLimits {
    /// The longest message that may be received, in bytes. Give it to `max_decoding_message_size` of the stub on
    /// both sides: the default of the stubs, 4 MiB, is shorter than a metadata entry may be.
    pub message_bytes_max: usize,
    /// How many bytes of one stream may be in flight (the HTTP/2 flow-control window).
    pub stream_window_bytes: u32,
    /// How many bytes of all streams may be in flight (the HTTP/2 flow-control window).
    pub connection_window_bytes: u32,
    /// How long a connection may be silent before a ping is sent.
    pub keep_alive_interval: Duration,
    /// How long to wait for the response to a ping. A peer may be starved of processor time for a while without being
    /// dead.
    pub keep_alive_timeout: Duration,
}

/// The longest HTTP/2 frame that the caller accepts on an urgent connection. The server recognises such a connection
/// by this value.
pub(crate) const URGENT_FRAME_BYTES_MAX: u32 = 48 << 10;

const MIB: u32 = 1 << 20;
/// The keep-alive interval of `Bulk` connections. It is short because clients wait for their calls, and only
/// sent bytes reveal that a connection is dead.
const PROBE_INTERVAL: Duration = Duration::from_millis(400);
/// The keep-alive interval of `Control` connections. It is just above the interval of an idle metadata feed,
/// whose messages normally make pings unnecessary.
const CONTROL_INTERVAL: Duration = Duration::from_millis(550);
/// The keep-alive interval of connections whose users send something themselves. It is just below the
/// server's interval, so that only one side pings.
const QUIET_INTERVAL: Duration = Duration::from_millis(1_900);

impl TrafficClass {
    /// All traffic classes.
    pub const ALL: [Self; 6] =
        [Self::Raft, Self::Control, Self::Bulk, Self::Replication, Self::Liveness, Self::Confirmation];

    /// Whether a late message of this class can be mistaken for a failure. Both ends run such connections on a
    /// thread that does no work for clients and none that grows with the metadata.
    pub const fn is_urgent(self) -> bool {
        matches!(self, Self::Raft | Self::Liveness | Self::Confirmation)
    }

    pub const fn limits(self) -> TrafficLimits {
        match self {
            Self::Control => TrafficLimits {
                keep_alive_interval: CONTROL_INTERVAL,
                keep_alive_timeout: Duration::from_millis(2_450),
                ..Self::Raft.limits()
            },
            Self::Raft | Self::Liveness | Self::Confirmation => TrafficLimits {
                message_bytes_max: 64 * MIB as usize,
                stream_window_bytes: 4 * MIB,
                connection_window_bytes: 8 * MIB,
                keep_alive_interval: QUIET_INTERVAL,
                keep_alive_timeout: Duration::from_secs(2),
            },
            Self::Replication => TrafficLimits {
                keep_alive_interval: QUIET_INTERVAL,
                keep_alive_timeout: Duration::from_millis(3_500),
                ..Self::Bulk.limits()
            },
            Self::Bulk => TrafficLimits {
                // A fetch response contains at least one batch, and topics may allow very large batches.
                message_bytes_max: 256 * MIB as usize,
                stream_window_bytes: 16 * MIB,
                connection_window_bytes: 32 * MIB,
                keep_alive_interval: PROBE_INTERVAL,
                keep_alive_timeout: Duration::from_secs(5),
            },
        }
    }
}

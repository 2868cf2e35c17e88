//! Messages between the nodes of the simulated cluster.

use bytes::Bytes;
use klamm_control::{AlterPartitionRequest, HeartbeatRequest, HeartbeatResponse, LostLogs, RegisterRequest};
use klamm_replica::{Confirmation, FetchId, FetchResponse, FollowerFetch, IsrResponse, ProposalId};
use klamm_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionId, Timestamp};

/// A place that messages come from and go to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Address {
    Broker(BrokerId),
    /// The active controller, whichever node that is.
    Quorum,
    /// A producer, by its number.
    Producer(usize),
}

/// Identifies a start of a broker's process. Responses to an earlier one are dropped, since its connections
/// are closed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Life(pub u32);

/// Identifies a replica of a broker's process. A replica that was removed and added again is a new one, which
/// does not get responses to the old one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Instance {
    pub(crate) life: Life,
    pub(crate) number: u32,
}

#[derive(Clone, Debug)]
pub(crate) enum Message {
    Register {
        life: Life,
        request: RegisterRequest,
    },
    Registered {
        life: Life,
        /// The new broker epoch; `None` if the registration was rejected and must be retried.
        epoch: Option<BrokerEpoch>,
    },
    Heartbeat {
        life: Life,
        sent_us: u64,
        request: HeartbeatRequest,
    },
    HeartbeatResponse {
        life: Life,
        /// When the heartbeat of this response was sent. The lease starts then.
        sent_us: u64,
        /// The response; `None` if the broker's registration is not the current one.
        response: Option<HeartbeatResponse>,
        /// How many entries of the metadata log are committed.
        committed: usize,
    },
    /// The number of committed entries of the metadata log.
    Feed {
        committed: usize,
    },
    /// The ends of logs of partitions without a possible leader.
    Logs(LostLogs),
    Propose {
        instance: Instance,
        partition: PartitionId,
        proposal: ProposalId,
        request: AlterPartitionRequest,
    },
    ProposalResponse {
        instance: Instance,
        partition: PartitionId,
        proposal: ProposalId,
        answer: IsrResponse,
    },
    Fetch {
        instance: Instance,
        partition: PartitionId,
        id: FetchId,
        fetch: FollowerFetch,
    },
    /// A follower's outstanding fetch with a higher flushed offset.
    Flushed {
        partition: PartitionId,
        fetch: FollowerFetch,
    },
    FetchResponse {
        instance: Instance,
        partition: PartitionId,
        id: FetchId,
        answer: FetchResponse,
        records: Bytes,
    },
    /// A broker whose session is about to end asks another one for its leader epochs.
    ListEpochs {
        life: Life,
        asked_at: Timestamp,
    },
    Epochs {
        life: Life,
        answers: Vec<(PartitionId, Confirmation)>,
    },
    Produce {
        producer: usize,
        attempt: u64,
        partition: PartitionId,
        batch: Bytes,
    },
    ProduceResponse {
        attempt: u64,
        outcome: ProduceOutcome,
    },
}

/// A broker's response to a producer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ProduceOutcome {
    /// The batch was acknowledged at this offset by the leader of this epoch.
    Acknowledged(Offset, LeaderEpoch),
    /// The producer must send the batch again.
    Retriable,
    /// The leader of this epoch found that the producer's sequence does not continue its log.
    OutOfOrder(LeaderEpoch),
}

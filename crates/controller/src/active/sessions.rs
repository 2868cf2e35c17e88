//! The session streams from brokers to the active controller.

use std::collections::BTreeMap;

use klamm_types::{BrokerEpoch, BrokerId, Timestamp};

/// A session stream has started or ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SessionEvent {
    /// The first heartbeat of a broker arrived on stream number `stream`.
    Opened {
        broker: BrokerId,
        /// The broker epoch of the heartbeat.
        epoch: BrokerEpoch,
        /// Unique in this process.
        stream: u64,
    },
    /// The stream has ended.
    Ended {
        broker: BrokerId,
        /// The broker epoch of its heartbeats.
        epoch: BrokerEpoch,
        /// The number of the stream.
        stream: u64,
    },
}

/// The newest stream of each broker, and the time of its last heartbeat.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    streams: BTreeMap<BrokerId, Stream>,
}

#[derive(Debug)]
struct Stream {
    epoch: BrokerEpoch,
    number: u64,
}

impl Sessions {
    /// Records a broker's new stream. It replaces the previous one unless that is of a newer broker epoch: an
    /// old process with the same id may still run for a while.
    pub(crate) fn open(&mut self, broker: BrokerId, epoch: BrokerEpoch, number: u64) {
        if self.streams.get(&broker).is_none_or(|stream| stream.epoch <= epoch) {
            self.streams.insert(broker, Stream { epoch, number });
        }
    }

    /// Records that a stream has ended. Returns whether the broker now has none; the end of a replaced stream
    /// means nothing.
    pub(crate) fn end(&mut self, broker: BrokerId, epoch: BrokerEpoch, number: u64) -> bool {
        let current = |stream: &Stream| stream.epoch == epoch && stream.number == number;
        if self.streams.get(&broker).is_some_and(current) {
            self.streams.remove(&broker);
            return true;
        }
        false
    }
}

/// When each broker last sent a heartbeat, in wall-clock time. Used only for `DescribeQuorum`.
#[derive(Debug, Default)]
pub(crate) struct LastHeard(BTreeMap<BrokerId, Timestamp>);

impl LastHeard {
    pub(crate) fn note(&mut self, broker: BrokerId, at: Timestamp) {
        self.0.insert(broker, at);
    }

    pub(crate) fn of(&self, broker: BrokerId) -> Timestamp {
        self.0.get(&broker).copied().unwrap_or(Timestamp::NONE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_end_of_the_newest_stream_counts() {
        let (broker, epoch) = (BrokerId(1), BrokerEpoch(7));
        let mut sessions = Sessions::default();
        sessions.open(broker, epoch, 1);
        sessions.open(broker, epoch, 2);
        sessions.open(broker, BrokerEpoch(6), 3);
        assert!(!sessions.end(broker, epoch, 1), "it was replaced");
        assert!(!sessions.end(broker, BrokerEpoch(6), 2), "an older registration");
        assert!(sessions.end(broker, epoch, 2));
        assert!(!sessions.end(broker, epoch, 2), "it has ended already");
    }
}

//! Hundreds of light clients that overload a cluster.
//!
//! Each member has one connection, to the leader of one partition. Requests are encoded once, and fetched records are
//! not decoded, so even an unoptimised crowd needs little CPU time beside that of its sockets.

mod batch;
mod member;
mod scram;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use klamm_client::{ClientError, Cluster as Client, Isolation, OffsetSpec, TopicView};
use klamm_types::TopicPartition;
use parking_lot::{Mutex, MutexGuard};
use tokio_util::sync::CancellationToken;

pub use self::batch::Batch;
use self::member::Member;
pub use self::scram::SecureLogin;

/// What each member does on its connection.
#[derive(Clone, Debug)]
pub enum Work {
    /// Sends the batch with `acks=all` again and again, five requests at a time.
    Produce(Batch),
    /// Reads a partition that consists of this batch, from the start to the end, again and again.
    Consume(Batch),
    /// Sends one fetch, and never reads its response.
    StopReading,
    Idle,
}

#[derive(Clone, Debug)]
pub struct CrowdSpec {
    pub members: usize,
    pub work: Work,
    /// The members are spread evenly over its partitions.
    pub topic: TopicView,
    /// The listener of each broker, by id.
    pub brokers: BTreeMap<i32, SocketAddr>,
    /// Whether each member has its own client id, so that a node cannot recognise the crowd by that.
    pub has_own_client_ids: bool,
    pub login: Option<SecureLogin>,
    /// The time over which the members' starts are spread.
    pub ramp_up: Duration,
}

/// What the members have seen so far.
#[derive(Clone, Debug, Default)]
pub struct Counts {
    /// The members that are connected and logged in now.
    pub connected: usize,
    /// The bytes of the batches that were acknowledged or fetched in time.
    pub bytes: usize,
    /// How many established connections each broker has closed.
    pub dropped: BTreeMap<i32, usize>,
    /// Attempts to connect and log in that failed or took too long.
    pub failed_connects: usize,
    pub timeouts: usize,
    /// The number of responses with each error code.
    pub errors: BTreeMap<i16, usize>,
    /// Responses with a `throttle_time_ms`.
    pub throttled: usize,
    /// The base offsets of the acknowledged batches, by partition.
    acknowledged: BTreeMap<i32, Vec<i64>>,
}

impl Counts {
    /// Counts the acknowledged batches whose offset is beyond the end of the log, or was acknowledged again for another
    /// batch. The batches are all alike, so their contents cannot show a loss.
    pub async fn lost(&self, client: &Client, partitions: &[TopicPartition]) -> Result<usize, ClientError> {
        let queries: Vec<_> = partitions.iter().map(|at| (at.clone(), OffsetSpec::Latest)).collect();
        let mut lost = 0;
        for (at, end) in client.offsets(&queries, Isolation::ReadUncommitted).await {
            let Some(offsets) = self.acknowledged.get(&at.partition.0) else { continue };
            let end = end?.offset.map_or(0, |end| end.0);
            let kept: BTreeSet<_> = offsets.iter().filter(|offset| **offset < end).collect();
            lost += offsets.len() - kept.len();
        }
        Ok(lost)
    }
}

/// A crowd at work. It has a thread of its own, so that it delays no other client of the process. Dropping it closes
/// all its connections.
#[derive(Debug)]
pub struct Crowd {
    counts: Arc<Mutex<Counts>>,
    stop: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

impl Crowd {
    pub fn start(spec: CrowdSpec) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let counts = Arc::default();
        let spec = Arc::new(spec);
        for (number, partition) in (0..spec.members).zip(spec.topic.partitions.iter().cycle()) {
            runtime.spawn(Member::new(&spec, &counts, number, partition).run());
        }
        let stop = CancellationToken::new();
        let stopped = stop.clone().cancelled_owned();
        let thread =
            thread::Builder::new().name("crowd".to_owned()).spawn(move || runtime.block_on(stopped))?;
        Ok(Self { counts, stop, thread: Some(thread) })
    }

    /// The members wait while the result is held.
    pub fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock()
    }

    pub fn stop(self) -> Counts {
        self.counts().clone()
    }
}

impl Drop for Crowd {
    fn drop(&mut self) {
        self.stop.cancel();
        // A panic of the thread has been printed already.
        drop(self.thread.take().map(JoinHandle::join));
    }
}

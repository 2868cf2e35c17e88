//! Bursts with `acks=1` above the cap of the nodes' volumes, and the harm that they do to a cluster.

use std::io;
use std::time::Duration;

use klamm_client::{Acks, Admin, NodeAddress};
use klamm_types::TopicPartition;
use tokio::time::{Instant, sleep_until};

use crate::cluster::{HarnessError, wait_for};
use crate::elections::Epochs;
use crate::http::Http;
use crate::paced::{Pace, PacedProducers};
use crate::quiet::{QuietClients, patient_client};
use crate::workload::{self, Fate};

const RECORD_BYTES: usize = 100_000;
/// The default of librdkafka.
const BATCH_BYTES: usize = 1_000_000;
const STEADY_BATCH_BYTES: usize = 16_000;
/// A pause follows each burst, until the accepted bytes are this share of what the cap allows.
const MEAN_SHARE: f64 = 0.8;
const DEMOTIONS_METRIC: &str = "klamm_broker_disk_demotions_total";
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(300);

/// A cluster with two empty topics.
pub struct BurstSpec {
    pub bootstrap: Vec<NodeAddress>,
    /// The admin listeners of the nodes; Kafka has none.
    pub admin_endpoints: Vec<NodeAddress>,
    pub cap_bytes_per_second: u64,
    /// The partitions that take the bursts.
    pub loaded: Vec<TopicPartition>,
    /// Those of a quiet producer with `acks=all`.
    pub quiet: Vec<TopicPartition>,
}

/// What must not happen. The default is no harm.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Harm {
    /// Acknowledged records of either topic that cannot be read.
    pub lost_records: usize,
    pub leader_changes: u32,
    pub demotions: u32,
    pub fencings: u32,
    pub controller_elections: u32,
    pub quiet_errors: usize,
}

#[derive(Clone, Debug)]
pub struct BurstReport {
    pub harm: Harm,
    /// The rate from the start of each burst to its last acknowledgement.
    pub accepted_bytes_per_second: f64,
    pub burst_time: Duration,
    /// The records of the load that have failed.
    pub load_errors: usize,
    /// Sorted, from the first burst to the end of the last pause.
    pub quiet_latencies: Vec<Duration>,
}

/// A run of bursts.
pub struct Bursts {
    spec: BurstSpec,
    admin: Admin,
    producers: PacedProducers,
    quiet: QuietClients,
    /// Those of the loaded and of the quiet topic.
    epochs: [Epochs; 2],
    earlier_demotions: u32,
    first_burst: Option<Instant>,
    accepted_bytes: usize,
    burst_time: Duration,
    load_errors: usize,
}

impl Bursts {
    /// Starts the quiet producer, and begins to watch the cluster. It creates the topics of [`Epochs::watch`].
    pub async fn start(spec: BurstSpec) -> Result<Self, HarnessError> {
        let admin = Admin::new(patient_client(spec.bootstrap.clone(), "bursts"));
        let epochs = [
            Epochs::watch(&admin, spec.loaded[0].topic.as_str()).await?,
            Epochs::watch(&admin, spec.quiet[0].topic.as_str()).await?,
        ];
        let bursts = Self {
            producers: PacedProducers::new(spec.bootstrap.clone(), spec.loaded.clone()),
            quiet: QuietClients::start(spec.bootstrap.clone(), &spec.quiet),
            earlier_demotions: demotions(&spec.admin_endpoints).await?,
            spec,
            admin,
            epochs,
            first_burst: None,
            accepted_bytes: 0,
            burst_time: Duration::ZERO,
            load_errors: 0,
        };
        bursts.producers.connect().await?;
        bursts.until_quiet_is_served().await?;
        Ok(bursts)
    }

    /// Writes small batches with `acks=all`, at a share of the cap.
    pub async fn steady(&mut self, share: f64, duration: Duration) {
        let pace = Pace {
            acks: Acks::All,
            record_bytes: STEADY_BATCH_BYTES,
            batch_bytes: STEADY_BATCH_BYTES,
            bytes_per_second: share * self.spec.cap_bytes_per_second as f64,
            duration,
        };
        self.load_errors += self.producers.send(&pace).await.errors;
    }

    /// Offers a multiple of the cap, and then pauses for the time that the volumes need to write what was accepted.
    pub async fn burst(&mut self, multiple: f64, duration: Duration) {
        let cap = self.spec.cap_bytes_per_second as f64;
        let pace = Pace {
            acks: Acks::Leader,
            record_bytes: RECORD_BYTES,
            batch_bytes: BATCH_BYTES,
            bytes_per_second: multiple * cap,
            duration,
        };
        let start = Instant::now();
        self.first_burst.get_or_insert(start);
        let sent = self.producers.send(&pace).await;
        self.burst_time += start.elapsed();
        self.accepted_bytes += sent.bytes;
        self.load_errors += sent.errors;
        sleep_until(start + Duration::from_secs_f64(sent.bytes as f64 / (MEAN_SHARE * cap))).await;
    }

    /// Waits until the cluster has caught up, reads both topics, and counts the harm.
    pub async fn finish(mut self) -> Result<BurstReport, HarnessError> {
        let end = Instant::now();
        let lost = self.producers.lost().await?;
        self.until_quiet_is_served().await?;
        let [quiet_latencies, _] = self.quiet.latencies(&(self.first_burst.unwrap_or(end)..end));
        let ledger = self.quiet.stop().await;
        // Only the records after a partition's last acknowledgement were still in flight.
        let is_acknowledged = |fate: &&Fate| matches!(fate, Fate::Acknowledged { .. });
        let errors = |fates: &Vec<Fate>| {
            let ended = fates.iter().rev().skip_while(|fate| !is_acknowledged(fate));
            ended.filter(|fate| !is_acknowledged(fate)).count()
        };
        let loaded = self.epochs[0].elections(&self.admin).await?;
        let quiet = self.epochs[1].elections(&self.admin).await?;
        let harm = Harm {
            lost_records: lost + workload::verify(self.admin.cluster(), &ledger).await?.finding_count,
            leader_changes: loaded.of_leaders.values().chain(quiet.of_leaders.values()).sum(),
            demotions: demotions(&self.spec.admin_endpoints).await? - self.earlier_demotions,
            fencings: quiet.fencings.values().sum(),
            controller_elections: quiet.of_controllers,
            quiet_errors: ledger.values().map(errors).sum(),
        };
        Ok(BurstReport {
            harm,
            accepted_bytes_per_second: self.accepted_bytes as f64 / self.burst_time.as_secs_f64(),
            burst_time: self.burst_time,
            load_errors: self.load_errors,
            quiet_latencies,
        })
    }

    async fn until_quiet_is_served(&self) -> Result<(), HarnessError> {
        let since = Instant::now();
        wait_for("the quiet clients are served", RECOVERY_TIME_MAX, async || {
            let is_served = self.quiet.were_served(since, RECOVERY_TIME_MAX);
            is_served.then_some(()).ok_or_else(|| "a partition has delivered no new record".to_owned())
        })
        .await
    }
}

/// How often the nodes have demoted a disk since they started.
async fn demotions(admin_endpoints: &[NodeAddress]) -> Result<u32, HarnessError> {
    let mut sum = 0;
    for endpoint in admin_endpoints {
        let count = Http::at(endpoint).get("/metrics").await.and_then(|metrics| {
            let lines = metrics.body.lines().filter(|line| line.starts_with(DEMOTIONS_METRIC));
            let counts = lines.filter_map(|line| line.rsplit(' ').next()?.parse::<u32>().ok());
            counts.reduce(u32::saturating_add).ok_or_else(|| io::Error::other("the metric is missing"))
        });
        sum += count.map_err(HarnessError::io(format!("read the demotions of {endpoint}")))?;
    }
    Ok(sum)
}

//! What every pass observes beside its load: quiet clients, elections, memory, recovery and losses.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use klamm_client::{Admin, Connection, TopicView};
use klamm_protocol::messages::MetadataRequest;
use klamm_protocol::messages::metadata_request::MetadataRequestTopic;
use klamm_protocol::messages::metadata_response::MetadataResponsePartition;
use klamm_tests::crowd::Counts;
use klamm_tests::elections::Epochs;
use klamm_tests::quiet::QuietClients;
use klamm_tests::workload;
use klamm_types::TopicPartition;
use tokio::time::{Instant, sleep, timeout_at};

use super::site::{Environment, Fault, IDS, Site};
use super::{Cell, OverloadOptions};
use crate::bed::nodes::{PATIENCE, at};
use crate::machine;
use crate::ratio::percentile_ms;

/// A cluster is normal if all replicas are in sync, and the quiet clients wait no longer than this.
const NORMAL_LATENCY_MAX: Duration = Duration::from_millis(500);
/// More frequent questions would be a load of their own.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The results of a pass.
#[derive(Clone, Default)]
pub(super) struct Figures(pub(super) Vec<(&'static str, f64)>);

impl Figures {
    pub(super) fn add(&mut self, what: &'static str, value: f64) {
        self.0.push((what, value));
    }

    pub(super) fn get(&self, what: &str) -> Option<f64> {
        self.0.iter().find(|(name, _)| *name == what).map(|(_, value)| *value)
    }
}

pub(super) struct Pass<'a> {
    pub(super) environment: &'a Environment<'a>,
    pub(super) options: &'a OverloadOptions,
    pub(super) cell: &'a Cell,
    pub(super) site: &'a mut Site,
    pub(super) figures: &'a mut Figures,
    pub(super) admin: Admin,
    /// The topic of the crowd.
    pub(super) topic: TopicView,
    /// What the crowd had seen at its end.
    pub(super) counts: Option<Counts>,
    /// When the load began and ended.
    pub(super) load_start: Instant,
    pub(super) load_end: Option<Instant>,
    /// The node that was made to fail. One fencing of it, its partitions' elections and its clients are not counted.
    victim: Option<u16>,
    quiet: QuietClients,
    quiet_topic: String,
    epochs: Epochs,
}

impl<'a> Pass<'a> {
    pub(super) async fn begin(
        environment: &'a Environment<'a>,
        site: &'a mut Site,
        cell: &'a Cell,
        figures: &'a mut Figures,
        topic: TopicView,
    ) -> anyhow::Result<Self> {
        let side = site.side();
        let quiet_topic = site.topic_name();
        side.create(&quiet_topic, 3, 3, &[]).await?;
        let start = Instant::now();
        let quiet = QuietClients::start(site.bootstrap(), &partitions(&quiet_topic, 3)?);
        let served =
            seconds_until(start, PATIENCE, async || quiet.were_served(start, NORMAL_LATENCY_MAX)).await;
        ensure!(served.is_finite(), "the quiet clients are not served even without a load");
        Ok(Self {
            epochs: Epochs::watch(&side.admin, &quiet_topic).await?,
            environment,
            options: &environment.options.overload,
            cell,
            site,
            figures,
            admin: side.admin,
            topic,
            counts: None,
            load_start: Instant::now(),
            load_end: None,
            victim: None,
            quiet,
            quiet_topic,
        })
    }

    pub(super) fn apply_limits(&mut self) -> anyhow::Result<()> {
        self.load_start = Instant::now();
        self.site.limit_cores(self.cell.cores)
    }

    pub(super) async fn choose_victim(&mut self) -> anyhow::Result<u16> {
        let active = self.admin.describe_quorum().await?.leader.context("no controller is active")?;
        self.victim = IDS.into_iter().find(|id| (i32::from(*id) == active.0) == self.options.fail_controller);
        self.victim.context("the active controller is none of the nodes")
    }

    /// Makes a node fail, and measures the time until another one names new leaders for all its partitions.
    pub(super) async fn fail(&mut self, victim: u16, fault: Fault) -> anyhow::Result<()> {
        let mut connection = None;
        let topics = [self.quiet_topic.clone(), self.topic.name.clone()];
        let is_replaced = |one: &MetadataResponsePartition| ![-1, i32::from(victim)].contains(&one.leader_id);
        // If the load has already cost it its partitions, there is nothing to measure.
        let is_leader = !self.shows(&mut connection, &topics, is_replaced).await;
        let start = Instant::now();
        self.site.fail(victim, fault)?;
        let are_replaced = async || self.shows(&mut connection, &topics, is_replaced).await;
        let seconds = seconds_until(start, self.options.patience, are_replaced).await;
        self.figures.add("s until the failed node is replaced", if is_leader { seconds } else { f64::NAN });
        Ok(())
    }

    /// Whether a node other than the victim shows `is_wanted` for all partitions of the topics.
    pub(super) async fn shows(
        &self,
        connection: &mut Option<Connection>,
        topics: &[String],
        is_wanted: impl Fn(&MetadataResponsePartition) -> bool,
    ) -> bool {
        if connection.as_ref().is_none_or(Connection::is_closed) {
            let other = self.site.bootstrap().swap_remove(usize::from(self.victim == Some(IDS[0])));
            *connection = Connection::open(other, self.admin.cluster().options()).await.ok();
        }
        let Some(connection) = connection else { return false };
        let topic = |name: &String| MetadataRequestTopic { name: Some(name.clone()), ..Default::default() };
        let topics = Some(topics.iter().map(topic).collect());
        let request = MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
        let Ok(response) = connection.call(&request).await else { return false };
        response.topics.iter().all(|topic| topic.error_code == 0 && topic.partitions.iter().all(&is_wanted))
    }

    async fn seconds_until_normal(&self, limit: Duration) -> f64 {
        let start = Instant::now();
        let mut connection = None;
        let topics = [self.quiet_topic.clone(), self.topic.name.clone()];
        let is_normal = async || {
            self.quiet.were_served(start, NORMAL_LATENCY_MAX)
                && self.shows(&mut connection, &topics, is_in_sync).await
        };
        seconds_until(start, limit, is_normal).await
    }

    /// Measures the recovery from a load that has just ended, and counts the harm.
    pub(super) async fn end(mut self) -> anyhow::Result<()> {
        let period = self.load_start..self.load_end.unwrap_or_else(Instant::now);
        if self.victim.is_none() && self.site.kills_for_memory()? == 0 {
            let seconds = self.seconds_until_normal(self.options.patience).await;
            self.figures.add("s until normal after the load", seconds);
        }
        self.site.limit_cores(None)?;
        let kills = self.site.kills_for_memory()?;
        let has_recovered = kills == 0 && self.seconds_until_normal(PATIENCE).await.is_finite();
        let [acknowledged, read] = self.quiet.latencies(&period);
        self.figures.add("ms for the quiet producer, p50", percentile_ms(&acknowledged, 50));
        self.figures.add("ms for the quiet producer, p99", percentile_ms(&acknowledged, 99));
        self.figures.add("ms for the quiet consumer, p99", percentile_ms(&read, 99));
        let victim = self.victim.map(i32::from);
        if let Some(counts) = &mut self.counts {
            counts.dropped.retain(|id, _| Some(*id) != victim);
            self.figures.add("throttled responses", counts.throttled as f64);
            self.figures.add("responses with errors", counts.errors.values().sum::<usize>() as f64);
            self.figures.add("requests that timed out", counts.timeouts as f64);
            self.figures.add("failed attempts to connect", counts.failed_connects as f64);
            self.figures.add("dropped clients", counts.dropped.values().sum::<usize>() as f64);
        }
        self.figures.add("kills for memory", kills.into());
        ensure!(has_recovered, "the cluster has not recovered");
        let mut peak_kib = 0.0_f64;
        for pid in self.site.pids() {
            peak_kib = peak_kib.max(machine::memory_kib(&[pid], "VmHWM")?);
        }
        self.figures.add("MiB resident in a node, at most", peak_kib / 1024.0);
        let mut elections = self.epochs.elections(&self.admin).await?;
        if let Some(victim) = victim {
            elections.fencings.entry(victim).and_modify(|count| *count -= 1);
            elections.of_leaders.remove(&victim);
        }
        self.figures.add("fencings", elections.fencings.values().sum::<u32>().into());
        self.figures.add("elections of leaders", elections.of_leaders.values().sum::<u32>().into());
        self.figures.add("elections of controllers", elections.of_controllers.into());
        self.count_losses().await
    }

    async fn count_losses(&mut self) -> anyhow::Result<()> {
        let client = self.admin.cluster();
        let quiet = workload::verify(client, &self.quiet.stop().await).await?;
        let mut lost = quiet.finding_count;
        if let Some(counts) = &self.counts {
            lost += counts.lost(client, &partitions(&self.topic.name, self.topic.partitions.len())?).await?;
        }
        self.figures.add("acknowledged writes that are lost", lost as f64);
        ensure!(lost == 0, "acknowledged writes are lost; of the quiet producer: {:?}", quiet.findings);
        Ok(())
    }
}

pub(super) fn is_in_sync(partition: &MetadataResponsePartition) -> bool {
    partition.leader_id >= 0 && partition.isr_nodes.len() == IDS.len()
}

pub(super) fn partitions(topic: &str, count: usize) -> anyhow::Result<Vec<TopicPartition>> {
    (0..).take(count).map(|partition| at(topic, partition)).collect()
}

/// The seconds from `start` until a condition holds, or infinity if that takes longer than `limit`.
pub(super) async fn seconds_until(
    start: Instant,
    limit: Duration,
    mut holds: impl AsyncFnMut() -> bool,
) -> f64 {
    let wait = async {
        while !holds().await {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout_at(start + limit, wait).await.map_or(f64::INFINITY, |()| start.elapsed().as_secs_f64())
}

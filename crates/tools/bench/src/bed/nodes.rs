//! Stops, starts and observes single nodes of a contender.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use klamm_client::{
    Admin, ClientOptions, Cluster as Client, NodeAddress, OwnedRecord, PartitionView, Producer,
    ProducerOptions, TopicView,
};
use klamm_tests::cluster::wait_for;
use klamm_types::{PartitionId, Timestamp, TopicName, TopicPartition};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{Instant, sleep};

use super::{Bed, Side, System};

/// How long to wait for a cluster to reach a state: Kafka starts slowly with many partitions.
pub(crate) const PATIENCE: Duration = Duration::from_secs(300);
const LOG_END_LINES: usize = 30;

impl Bed {
    pub(crate) fn ids(&self) -> impl Iterator<Item = u16> + use<> {
        1..=self.nodes
    }

    pub(crate) fn endpoint(&self, system: System, id: u16) -> NodeAddress {
        match system {
            System::Kafka => NodeAddress { host: "127.0.0.1".to_owned(), port: self.kafka.ports(id).client },
            build => self.build(build).endpoint(id),
        }
    }

    /// The admin listeners of all nodes. Kafka has none.
    pub(crate) fn admin_endpoints(&self, system: System) -> Vec<NodeAddress> {
        let ids = self.ids().filter(|_| system != System::Kafka);
        ids.map(|id| self.build(system).admin_endpoint(id)).collect()
    }

    /// The data directory of one node.
    pub(crate) fn data(&self, system: System, id: u16) -> PathBuf {
        match system {
            System::Kafka => self.kafka.data(id),
            build => self.build(build).home(id).join("data"),
        }
    }

    /// Sends a signal to one node, without waiting for its effect.
    pub(crate) fn signal(&mut self, system: System, id: u16, signal: Signal) -> anyhow::Result<()> {
        let pid = match system {
            System::Kafka => self.kafka.pid(id),
            build => self.build_mut(build).node(id).pid(),
        };
        let pid = pid.and_then(|pid| Pid::from_raw(i32::try_from(pid).ok()?));
        kill_process(pid.with_context(|| format!("node {id} does not run"))?, signal)?;
        Ok(())
    }

    /// Lets only `system` run. An idle Kafka takes a tenth of a core, and much more while it compiles.
    pub(crate) async fn pause_others(&mut self, system: System) -> anyhow::Result<()> {
        for other in self.systems() {
            if other != system && !self.paused.contains(&other) {
                self.ids().try_for_each(|id| self.signal(other, id, Signal::STOP))?;
                self.paused.push(other);
            }
        }
        self.resume(system).await
    }

    pub(crate) async fn resume_all(&mut self) -> anyhow::Result<()> {
        for system in self.systems() {
            self.resume(system).await?;
        }
        Ok(())
    }

    async fn resume(&mut self, system: System) -> anyhow::Result<()> {
        if self.paused.contains(&system) {
            self.paused.retain(|paused| *paused != system);
            self.ids().try_for_each(|id| self.signal(system, id, Signal::CONT))?;
            // The timeouts of its quorum have run out meanwhile, so it may hold an election.
            self.controller(system).await?;
            self.wait_ready(system).await?;
        }
        Ok(())
    }

    /// Cleans up after a node that was killed.
    pub(crate) fn clean_up_killed(&mut self, system: System, id: u16) -> anyhow::Result<()> {
        match system {
            System::Kafka => self.kafka.kill(id)?,
            build => self.build_mut(build).node(id).kill()?,
        }
        Ok(())
    }

    /// Starts a node again that has ended.
    pub(crate) fn start_again(&mut self, system: System, id: u16) -> anyhow::Result<()> {
        match system {
            System::Kafka => self.kafka.restart(id)?,
            build => self.build_mut(build).node(id).restart()?,
        }
        Ok(())
    }

    /// Waits until every running node serves and reports all running nodes.
    pub(crate) async fn wait_ready(&mut self, system: System) -> anyhow::Result<()> {
        match system {
            System::Kafka => self.kafka.wait_ready().await?,
            build => self.build_mut(build).wait_ready().await?,
        }
        Ok(())
    }

    /// Shows what Klamm's nodes have logged last, since their files are removed when the run ends.
    pub(crate) fn print_log_ends(&mut self) {
        for id in self.ids() {
            eprintln!("--- the end of the log of node {id}:\n{}", self.klamm.node(id).log_end(LOG_END_LINES));
        }
    }

    /// The node that is the active controller.
    pub(crate) async fn controller(&mut self, system: System) -> anyhow::Result<u16> {
        let admin = self.side(system).admin;
        let active = wait_for("an active controller", PATIENCE, async || {
            let quorum = admin.describe_quorum().await.map_err(|error| error.to_string())?;
            let leader = quorum.leader.and_then(|id| u16::try_from(id.0).ok());
            leader.ok_or_else(|| "there is none".to_owned())
        });
        Ok(active.await?)
    }

    /// A node that is not the active controller, so that a fault only affects a broker.
    pub(crate) async fn broker_only(&mut self, system: System) -> anyhow::Result<u16> {
        let active = self.controller(system).await?;
        self.ids().find(|id| *id != active).context("there is one node only")
    }

    /// A client of all nodes except `victim`.
    pub(crate) fn others(&self, system: System, victim: u16) -> Client {
        let others = self.ids().filter(|id| *id != victim).map(|id| self.endpoint(system, id));
        impatient(others.collect())
    }
}

/// A client that quickly notices a dead broker and retries; the same for all systems.
pub(crate) fn impatient(bootstrap: Vec<NodeAddress>) -> Client {
    let options = ClientOptions {
        client_id: "klamm-bench".to_owned(),
        connect_timeout: Duration::from_secs(1),
        request_timeout: Duration::from_secs(5),
        metadata_timeout: Duration::from_millis(500),
        retry_backoff: Duration::from_millis(2),
        retry_backoff_max: Duration::from_millis(20),
        operation_timeout: PATIENCE,
        in_flight_max: 1024,
        ..ClientOptions::default()
    };
    Client::new(bootstrap, options)
}

impl Side {
    pub(crate) fn endpoints(&self) -> anyhow::Result<Vec<NodeAddress>> {
        Ok(NodeAddress::parse_list(&self.bootstrap)?)
    }

    /// Waits until all partitions of a topic have `replicas` replicas in sync, and each has taken a record.
    pub(crate) async fn settled(&self, topic: &str, replicas: usize) -> anyhow::Result<()> {
        let cluster = impatient(self.endpoints()?);
        let view = wait_in_sync(&cluster, topic, replicas).await?;
        let options = ProducerOptions { delivery_timeout: PATIENCE, ..ProducerOptions::default() };
        let producer = Producer::new(cluster, options);
        let mut deliveries = Vec::new();
        // Retention would soon delete an older record.
        let now = Timestamp(i64::try_from(std::time::UNIX_EPOCH.elapsed()?.as_millis())?);
        for partition in &view.partitions {
            let at = at(topic, partition.partition.0)?;
            let record = OwnedRecord::of_value(now, Bytes::from_static(b"first"));
            deliveries.push(producer.send(&at, record).await?);
        }
        for delivery in deliveries {
            delivery.wait().await?;
        }
        Ok(())
    }
}

pub(crate) fn at(topic: &str, partition: i32) -> anyhow::Result<TopicPartition> {
    Ok(TopicPartition::new(TopicName::new(topic)?, PartitionId(partition)))
}

/// Waits until all partitions of a topic have leaders and `replicas` replicas in sync.
pub(crate) async fn wait_in_sync(
    cluster: &Client,
    topic: &str,
    replicas: usize,
) -> anyhow::Result<TopicView> {
    let is_settled = |partition: &PartitionView| {
        partition.leader.is_some() && partition.in_sync_replicas.len() >= replicas
    };
    wait_shown(cluster, topic, "all replicas are in sync", |view| view.partitions.iter().all(is_settled))
        .await
}

/// Waits until `is_wanted` is true for the reported topic, checking every two milliseconds.
pub(crate) async fn wait_shown(
    cluster: &Client,
    topic: &str,
    what: &str,
    is_wanted: impl Fn(&TopicView) -> bool,
) -> anyhow::Result<TopicView> {
    let (admin, start) = (Admin::new(cluster.clone()), Instant::now());
    loop {
        let view = admin.wait_for_leaders(topic).await?;
        if is_wanted(&view) {
            return Ok(view);
        }
        ensure!(start.elapsed() < PATIENCE, "{topic}: not seen in {} s: {what}", PATIENCE.as_secs());
        sleep(Duration::from_millis(2)).await;
    }
}

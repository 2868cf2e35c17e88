//! The contenders of a run, which all run on this machine for its whole duration.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use klamm_client::{Admin, ClientOptions, Cluster as Client, Isolation, NewTopic, NodeAddress, OffsetSpec};
use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::kafka::{Kafka, KafkaSpec};
use klamm_tests::stores::TestStore;
use klamm_tests::tools::Jars;
use klamm_tests::volume::{Cap, FileSystem};
use klamm_types::{TopicName, TopicPartition};
use tokio::time::{Instant, sleep};

use self::security::{Access, SecuredListener};
use self::volumes::Volumes;
use crate::chosen::IfChosen;

pub(crate) mod nodes;
pub(crate) mod security;
pub(crate) mod store;
pub(crate) mod volumes;

/// Kafka uses the broker's value, regardless of the topic's setting.
pub(crate) const DELETE_DELAY: (&str, &str) = ("log.segment.delete.delay.ms", "100");
/// The delay has a purpose, but says nothing about the speed of rebalances.
const REBALANCE_DELAY: (&str, &str) = ("group.initial.rebalance.delay.ms", "0");
/// The same for the new protocol.
const ASSIGNMENT_INTERVAL: (&str, &str) = ("group.consumer.assignment.interval.ms", "0");
/// With Kafka's default of 50, some of 100 members that connect at once wait a second for the kernel.
pub(crate) const LISTEN_BACKLOG: (&str, &str) = ("socket.listen.backlog.size", "4096");
/// Kafka deletes no files before this delay, which is 30 s by default.
pub(crate) const FIRST_TASK_DELAY: (&str, &str) = ("log.initial.task.delay.ms", "100");
/// How long a deleted topic's files may stay.
const DELETION_TIME_MAX: Duration = Duration::from_secs(120);

/// The measured system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum System {
    Klamm,
    /// This build on the disks of `--slow-disks`, without TLS.
    OnSlowDisks,
    /// Another build of Klamm.
    Baseline,
    Kafka,
    /// The same work without a broker.
    Bare,
}

/// The clusters to start.
pub(crate) struct BedSpec<'a> {
    pub(crate) nodes: u16,
    /// Whether all loads and the nodes themselves use TLS.
    pub(crate) has_tls: bool,
    /// Whether there is a listener for [`Bed::tls_access`] even if they do not.
    pub(crate) has_tls_listener: bool,
    /// Further settings of all nodes.
    pub(crate) settings: &'static [(&'static str, &'static str)],
    /// Whether Klamm has an object store.
    pub(crate) has_store: bool,
    pub(crate) kafka: Option<&'a Jars>,
    /// The program of another build of Klamm.
    pub(crate) baseline: Option<&'a Path>,
    /// As [`ClusterSpec::data_disks`].
    pub(crate) data_disks: &'a [PathBuf],
    /// The same for [`System::OnSlowDisks`], which is not started without any.
    pub(crate) slow_disks: &'a [PathBuf],
    /// If set, each node has a volume of its own with this file system, instead of `data_disks`.
    pub(crate) volumes: Option<FileSystem>,
    /// The throughput and IOPS in the nodes' `klamm.disk.*` settings.
    pub(crate) stated_cap: Option<Cap>,
}

/// A cluster of each system, all with the same number of nodes.
pub(crate) struct Bed {
    pub(crate) klamm: Cluster,
    on_slow_disks: IfChosen<Cluster>,
    baseline: IfChosen<Cluster>,
    pub(crate) kafka: IfChosen<Kafka>,
    pub(crate) store: IfChosen<TestStore>,
    secured: Option<SecuredListener>,
    has_tls: bool,
    pub(crate) nodes: u16,
    data_disks: Vec<PathBuf>,
    paused: Vec<System>,
    /// Must be dropped after the clusters.
    volumes: Vec<(System, Volumes)>,
}

/// The information needed to put load on one of them.
pub(crate) struct Side {
    pub(crate) bootstrap: String,
    pub(crate) pids: Vec<u32>,
    pub(crate) admin: Admin,
    /// Where load generators connect instead of `bootstrap`, if the cluster is secured.
    pub(crate) secured: Option<Access>,
}

impl BedSpec<'_> {
    fn make_volumes(&self) -> anyhow::Result<Vec<(System, Volumes)>> {
        let Some(file_system) = self.volumes else { return Ok(Vec::new()) };
        let mut counts = vec![(System::Klamm, self.nodes), (System::Bare, 1)];
        counts.extend(self.baseline.map(|_| (System::Baseline, self.nodes)));
        counts.extend(self.kafka.map(|_| (System::Kafka, self.nodes)));
        counts.into_iter().map(|(system, count)| Ok((system, Volumes::new(count, file_system)?))).collect()
    }
}

impl Bed {
    /// Starts the clusters with their defaults, except that files are removed soon after they are deleted, groups
    /// rebalance without a delay, and the listen backlog is the same.
    pub(crate) async fn start(spec: &BedSpec<'_>) -> anyhow::Result<Self> {
        let nodes = spec.nodes;
        let volumes = spec.make_volumes()?;
        let data_disks = |system| match volumes.iter().find(|(owner, _)| *owner == system) {
            Some((_, volumes)) => volumes.directories(),
            None => spec.data_disks.to_vec(),
        };
        // As recommended for Kafka: internal topics on all brokers, up to three.
        let replicas = nodes.min(3).to_string();
        let mut theirs = KafkaSpec::as_shipped(nodes)
            .with("offsets.topic.replication.factor", &replicas)
            .with("default.replication.factor", &replicas)
            .with("share.coordinator.state.topic.replication.factor", &replicas)
            .with("share.coordinator.state.topic.min.isr", &nodes.min(2).to_string())
            .with(FIRST_TASK_DELAY.0, FIRST_TASK_DELAY.1);
        theirs.data_disks = data_disks(System::Kafka);
        let mut ours = ClusterSpec { nodes, data_disks: data_disks(System::Klamm), ..ClusterSpec::default() };
        ours = ours.with_default_timeouts();
        // A trash would keep the files of each pass for a day. A baseline may be too old to have one.
        ours = ours.with("klamm.trash.retention.ms", "0").with("klamm.unknown.settings", "warn");
        for &(name, value) in
            [REBALANCE_DELAY, ASSIGNMENT_INTERVAL, DELETE_DELAY, LISTEN_BACKLOG].iter().chain(spec.settings)
        {
            (ours, theirs) = (ours.with(name, value), theirs.with(name, value));
        }
        if let Some(Cap { bytes_per_second, iops }) = spec.stated_cap {
            ours = ours.with("klamm.disk.bytes.per.second", &bytes_per_second.to_string());
            ours = ours.with("klamm.disk.iops", &iops.to_string());
        }
        let store = spec.has_store.then(store::start).transpose()?;
        if let Some(store) = &store {
            ours = store::configure(ours, store);
        }
        let slow = ClusterSpec { data_disks: spec.slow_disks.to_vec(), ..ours.clone() };
        let mut older = ClusterSpec { data_disks: data_disks(System::Baseline), ..ours.clone() };
        let secured =
            (spec.has_tls || spec.has_tls_listener).then(|| SecuredListener::new(nodes)).transpose()?;
        if let Some(secured) = &secured {
            ours.settings.extend(secured.settings(System::Klamm, spec.has_tls));
            older.settings.extend(secured.settings(System::Baseline, spec.has_tls));
            theirs.settings.extend(secured.settings(System::Kafka, spec.has_tls));
        }
        // First, because it waits until no test runs a cluster.
        let klamm = Cluster::start(&ours).await.context("start Klamm")?;
        let mut on_slow_disks = None;
        if !spec.slow_disks.is_empty() && !spec.has_tls && !spec.has_store {
            on_slow_disks = Some(Cluster::start(&slow).await.context("start Klamm on slow disks")?);
        }
        let (mut baseline, mut kafka) = (None, None);
        if let Some(program) = spec.baseline {
            baseline =
                Some(Cluster::start_program(&older, program.to_owned()).await.context("start the baseline")?);
        }
        if let Some(jars) = spec.kafka {
            kafka = Some(Kafka::start(jars, &theirs).await.context("start Kafka")?);
        }
        Ok(Self {
            klamm,
            on_slow_disks: IfChosen(on_slow_disks),
            baseline: IfChosen(baseline),
            kafka: IfChosen(kafka),
            store: IfChosen(store),
            secured,
            has_tls: spec.has_tls,
            nodes,
            data_disks: spec.data_disks.to_vec(),
            paused: Vec::new(),
            volumes,
        })
    }

    pub(crate) fn has(&self, system: System) -> bool {
        match system {
            System::Klamm => true,
            // The bare programs have no TLS.
            System::Bare => !self.is_secured(),
            System::OnSlowDisks => self.on_slow_disks.is_chosen(),
            System::Baseline => self.baseline.is_chosen(),
            System::Kafka => self.kafka.is_chosen(),
        }
    }

    /// The systems that have a cluster.
    pub(crate) fn systems(&self) -> Vec<System> {
        [System::Klamm, System::OnSlowDisks, System::Baseline, System::Kafka]
            .into_iter()
            .filter(|system| self.has(*system))
            .collect()
    }

    /// The cluster of a system other than Kafka.
    fn build(&self, system: System) -> &Cluster {
        match system {
            System::Baseline => &self.baseline,
            System::OnSlowDisks => &self.on_slow_disks,
            _ => &self.klamm,
        }
    }

    fn build_mut(&mut self, system: System) -> &mut Cluster {
        match system {
            System::Baseline => &mut self.baseline,
            System::OnSlowDisks => &mut self.on_slow_disks,
            _ => &mut self.klamm,
        }
    }

    pub(crate) fn is_secured(&self) -> bool {
        self.has_tls
    }

    pub(crate) fn tls_access(&self, system: System) -> Option<Access> {
        self.secured.as_ref().map(|secured| secured.access(system))
    }

    pub(crate) fn side(&mut self, system: System) -> Side {
        let secured = self.tls_access(system).filter(|_| self.has_tls);
        let (bootstrap, pids) = if system == System::Kafka {
            (self.kafka.bootstrap(), self.kafka.pids())
        } else {
            let cluster = self.build_mut(system);
            (cluster.bootstrap(), cluster.ids().filter_map(|id| cluster.node(id).pid()).collect())
        };
        let list: Vec<String> = bootstrap.iter().map(NodeAddress::to_string).collect();
        Side { bootstrap: list.join(","), pids, admin: Admin::new(client(bootstrap)), secured }
    }

    /// Deletes a topic, and waits until its files are removed, so that this work does not affect the next
    /// measurement.
    pub(crate) async fn delete(&mut self, system: System, topic: &str) -> anyhow::Result<()> {
        let side = self.side(system);
        for (name, result) in side.admin.delete_topics(&[topic.to_owned()]).await? {
            result.with_context(|| format!("delete {name}"))?;
        }
        let start = Instant::now();
        let prefix = format!("{topic}-");
        for directory in self.data_directories(system) {
            while has_entry(&directory, &prefix)? {
                ensure!(start.elapsed() < DELETION_TIME_MAX, "the files of {topic} do not go");
                sleep(Duration::from_millis(10)).await;
            }
        }
        Ok(())
    }

    pub(crate) fn data_directories(&self, system: System) -> Vec<PathBuf> {
        self.ids().map(|id| self.data(system, id)).collect()
    }

    /// # Panics
    /// If the system was started without [volumes](BedSpec::volumes).
    pub(crate) fn volumes(&self, system: System) -> &Volumes {
        &self.volumes.iter().find(|(owner, _)| *owner == system).expect("the row has volumes").1
    }

    /// A directory on the file system on which the contenders keep their data.
    pub(crate) fn scratch(&self) -> &Path {
        self.klamm.path()
    }

    /// A directory on the disk that the contenders' node with this index has, counted from 0.
    pub(crate) fn disk_of(&self, index: usize) -> &Path {
        self.data_disks.iter().cycle().nth(index).map_or(self.scratch(), PathBuf::as_path)
    }
}

fn client(bootstrap: Vec<NodeAddress>) -> Client {
    let options = ClientOptions {
        client_id: "klamm-bench".to_owned(),
        request_timeout: Duration::from_secs(60),
        retry_backoff: Duration::from_millis(2),
        retry_backoff_max: Duration::from_millis(10),
        operation_timeout: Duration::from_secs(120),
        ..ClientOptions::default()
    };
    Client::new(bootstrap, options)
}

impl Side {
    /// The arguments with which `klamm perf` and Kafka's tools connect.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let bootstrap = self.secured.as_ref().map_or(&self.bootstrap, |access| &access.bootstrap);
        let mut arguments = vec!["--bootstrap-server".to_owned(), bootstrap.clone()];
        if let Some(access) = &self.secured {
            arguments.extend(["--command-config".to_owned(), access.properties.display().to_string()]);
        }
        arguments
    }

    /// Creates a topic, and waits until its leaders lead.
    pub(crate) async fn create(
        &self,
        name: &str,
        partitions: i32,
        replicas: i16,
        configs: &[(&str, &str)],
    ) -> anyhow::Result<()> {
        let config = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let configs = configs.iter().map(config).collect();
        let topic = NewTopic {
            partitions: Some(partitions),
            replication_factor: Some(replicas),
            configs,
            ..NewTopic::named(name)
        };
        let (_, created) = self.admin.create_topics(&[topic], false).await?.pop().context("no result")?;
        created.with_context(|| format!("create {name}"))?;
        let view = self.admin.wait_for_leaders(name).await?;
        // The metadata may show a broker as leader before the broker knows it. Then it rejects this request, which is
        // retried.
        let topic = TopicName::new(name)?;
        let partitions =
            view.partitions.iter().map(|view| TopicPartition::new(topic.clone(), view.partition));
        let ends: Vec<_> = partitions.map(|at| (at, OffsetSpec::Latest)).collect();
        let ends = self.admin.cluster().offsets(&ends, Isolation::ReadUncommitted).await;
        ends.into_values().try_for_each(|end| end.map(drop))?;
        Ok(())
    }
}

fn has_entry(directory: &Path, prefix: &str) -> anyhow::Result<bool> {
    for entry in fs::read_dir(directory)? {
        if entry?.file_name().to_string_lossy().starts_with(prefix) {
            return Ok(true);
        }
    }
    Ok(false)
}

//! Kafka Streams with `group.protocol=streams`: three instances with standbys join, repartition and count, while
//! instances and nodes are killed. The application begins with the classic protocol, and migrates.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use klamm_client::{ClientOptions, Connection, OwnedRecord, Producer, ProducerOptions, partition_of_key};
use klamm_protocol::messages::StreamsGroupDescribeRequest;
use klamm_protocol::messages::streams_group_describe_response::{DescribedGroup, TaskIds};
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::setup::bootstrap;
use klamm_tests::skip;
use klamm_tests::tools::JavaProgram;
use klamm_types::{PartitionId, Timestamp, TopicName, TopicPartition};
use tokio::task::spawn_blocking;

use super::application::{Application, jars, sources};
use super::committed::Committed;
use super::{PATIENCE, create, three};

const GROUP: &str = "orders-by-region";
/// `orders` has fewer, so that its repartition topic only fits `customers` if the two are co-partitioned.
const PARTITIONS: i32 = 3;
const ORDER_PARTITIONS: i32 = 2;
const CUSTOMERS: usize = 20;
const REGIONS: usize = 5;
/// The orders that are written before each fault, and again during it.
const ORDERS: usize = 200;
const ROUNDS: usize = 3;

struct Run {
    cluster: Cluster,
    program: JavaProgram,
    producer: Producer,
    counts: Committed,
    orders: usize,
}

#[ignore = "three instances of Kafka Streams, and minutes"]
#[tokio::test(flavor = "multi_thread")]
async fn a_streams_group_counts_each_order_once_while_instances_and_nodes_are_killed() {
    let test = "a_streams_group_counts_each_order_once_while_instances_and_nodes_are_killed";
    let Some(jars) = skip::unless(test, jars("streams").await) else { return };
    let source = sources("streams").join("OrdersByRegion.java");
    let compiled = spawn_blocking(move || JavaProgram::compile(jars, &source)).await;
    let Some(program) = skip::unless(test, compiled.unwrap()) else { return };
    let mut run = Run::start(program).await;
    run.work_as_a_classic_group().await;

    let mut instances = [0, 1, 2].map(|number| run.instance(number, "streams"));
    for round in 0..ROUNDS {
        run.until_stable(&mut instances).await;
        let victim = round % instances.len();
        run.write_orders().await;
        // It is in the middle of its work.
        run.counts.read_until(run.orders - ORDERS + 1).await;
        instances[victim].kill().await;
        let coordinator = run.coordinator().await.unwrap();
        run.cluster.node(coordinator).kill().unwrap();
        run.write_orders().await;
        run.counts.read_until(run.orders).await;
        println!(
            "round {round}: {} orders are counted without instance {victim} and node {coordinator}",
            run.orders
        );
        run.cluster.node(coordinator).restart().unwrap();
        run.cluster.wait_ready().await.unwrap();
        instances[victim] = run.instance(victim, "streams");
        // These are processed while tasks move back.
        run.write_orders().await;
    }
    run.until_stable(&mut instances).await;
    // An order that was counted twice would come before the last of these.
    run.write_orders().await;
    run.check_results().await;
}

impl Run {
    async fn start(program: JavaProgram) -> Self {
        let spec = three()
            // The records have fixed timestamps, years ago.
            .with("log.retention.ms", "-1")
            .with("group.streams.num.standby.replicas", "1")
            .with("group.streams.min.session.timeout.ms", "10000")
            .with("group.streams.session.timeout.ms", "10000")
            .with("group.streams.min.heartbeat.interval.ms", "1500")
            .with("group.streams.heartbeat.interval.ms", "1500");
        let cluster = Cluster::start(&spec).await.unwrap();
        create(&cluster, &["customers", "counts", "addresses"], PARTITIONS, 3).await;
        create(&cluster, &["orders"], ORDER_PARTITIONS, 3).await;
        create(&cluster, &["regions"], 1, 3).await;
        let producer = Producer::new(cluster.client(), ProducerOptions::default());
        let counts = Committed::of(&cluster, "counts", PARTITIONS);
        let run = Self { cluster, program, producer, counts, orders: 0 };
        // The tables are older than all orders, so a task reads them first.
        let time = Timestamp(1_700_000_000_000);
        run.write(
            "regions",
            1,
            time,
            (0..REGIONS).map(|region| [format!("r{region}"), format!("name{region}")]),
        )
        .await;
        let customers =
            (0..CUSTOMERS).map(|customer| [format!("c{customer}"), format!("r{}", customer % REGIONS)]);
        run.write("customers", PARTITIONS, time, customers).await;
        run
    }

    fn instance(&self, number: usize, protocol: &str) -> Application {
        let home = self.cluster.path().join(format!("instance-{number}"));
        let mut command = self.program.command();
        command.arg(bootstrap(&self.cluster)).arg(&home).arg(protocol).arg((1 + number).to_string());
        Application::start(command, &home.with_extension("log"))
    }

    /// Leaves an empty classic group, with offsets and internal topics.
    async fn work_as_a_classic_group(&mut self) {
        let mut instance = self.instance(0, "classic");
        instance.until_it_prints("RUNNING").await;
        self.write_orders().await;
        self.counts.read_until(self.orders).await;
        instance.kill().await;
        let empty = wait_for("the classic group is empty", PATIENCE, async || {
            let groups = self.cluster.admin().list_groups().await.map_err(|error| error.to_string())?;
            if groups.iter().all(|group| group.state == "Empty") {
                Ok(())
            } else {
                Err(format!("{groups:?}"))
            }
        });
        empty.await.unwrap();
    }

    async fn write(
        &self,
        topic: &str,
        partitions: i32,
        time: Timestamp,
        pairs: impl Iterator<Item = [String; 2]>,
    ) {
        let mut deliveries = Vec::new();
        for [key, value] in pairs {
            let partition = partition_of_key(key.as_bytes(), usize::try_from(partitions).unwrap());
            let at = TopicPartition::new(
                TopicName::new(topic).unwrap(),
                PartitionId(partition.try_into().unwrap()),
            );
            let record =
                OwnedRecord { key: Some(key.into()), ..OwnedRecord::of_value(time, Bytes::from(value)) };
            deliveries.push(self.producer.send(&at, record).await.unwrap());
        }
        for delivery in deliveries {
            delivery.wait().await.unwrap();
        }
    }

    async fn write_orders(&mut self) {
        let numbers = self.orders..self.orders + ORDERS;
        let orders = numbers.map(|order| [format!("o{order}"), format!("c{}", order % CUSTOMERS)]);
        self.write("orders", ORDER_PARTITIONS, Timestamp(1_700_000_001_000), orders).await;
        self.orders += ORDERS;
    }

    async fn coordinator(&self) -> Result<u16, String> {
        let coordinator =
            self.cluster.admin().group_coordinator(GROUP).await.map_err(|error| error.to_string())?;
        Ok(u16::try_from(coordinator.0).unwrap())
    }

    async fn describe(&self) -> Result<DescribedGroup, String> {
        let node = self.cluster.endpoint(self.coordinator().await?);
        let connection =
            Connection::open(node, &ClientOptions::default()).await.map_err(|error| error.to_string())?;
        let request = StreamsGroupDescribeRequest { group_ids: vec![GROUP.to_owned()], ..Default::default() };
        Ok(connection.call(&request).await.map_err(|error| error.to_string())?.groups.remove(0))
    }

    /// Waits until all instances run tasks, and each task with state has a standby.
    async fn until_stable(&self, instances: &mut [Application]) {
        let stable = wait_for("the group is stable", PATIENCE, async || {
            instances.iter_mut().for_each(Application::check_alive);
            let group = self.describe().await?;
            let states: Vec<String> = instances.iter().map(last_state).collect();
            let is_stable = group.group_state == "Stable" && group.members.len() == instances.len();
            if is_stable && states.iter().all(|state| state == "RUNNING") {
                return Ok(group);
            }
            Err(format!("{} with {} members; {states:?}", group.group_state, group.members.len()))
        });
        let group = stable.await.unwrap_or_else(|error| {
            panic!("{error}\n{}", instances.iter().map(Application::log).collect::<Vec<_>>().join("\n"))
        });
        for subtopology in group.topology.unwrap().subtopologies.unwrap() {
            let count = |lists: &[TaskIds]| -> usize {
                let own = lists.iter().filter(|ids| ids.subtopology_id == subtopology.subtopology_id);
                own.map(|ids| ids.partitions.len()).sum()
            };
            let assignments = group.members.iter().map(|member| &member.assignment);
            let active: usize = assignments.clone().map(|tasks| count(&tasks.active_tasks)).sum();
            let standby: usize = assignments.map(|tasks| count(&tasks.standby_tasks)).sum();
            let expected = if subtopology.state_changelog_topics.is_empty() { 0 } else { active };
            assert!(active > 0 && standby == expected, "{active} active, {standby} standby: {subtopology:?}");
        }
    }

    async fn check_results(&mut self) {
        self.counts.read_until(self.orders).await;
        // Nothing more may follow.
        let quiet_until = tokio::time::Instant::now() + Duration::from_secs(3);
        while tokio::time::Instant::now() < quiet_until {
            self.counts.poll().await;
        }
        let mut last: BTreeMap<String, usize> = BTreeMap::new();
        for (region, count) in self.counts.texts() {
            let last = last.entry(region.clone()).or_default();
            *last += 1;
            assert_eq!(count, last.to_string(), "{region} has skipped or repeated a count");
        }
        assert_eq!(Vec::from_iter(last.into_values()), [self.orders / REGIONS; REGIONS]);

        let mut addresses = Committed::of(&self.cluster, "addresses", PARTITIONS);
        addresses.read_until(CUSTOMERS).await;
        let expected =
            (0..CUSTOMERS).map(|customer| (format!("c{customer}"), format!("name{}", customer % REGIONS)));
        assert_eq!(addresses.texts().collect::<BTreeMap<_, _>>(), expected.collect());
    }
}

/// The last state that an instance has printed. Its log messages have lower-case letters.
fn last_state(instance: &Application) -> String {
    let is_state = |line: &&str| !line.is_empty() && line.chars().all(|c| c.is_ascii_uppercase() || c == '_');
    instance.log().lines().rfind(is_state).unwrap_or_default().to_owned()
}

//! A node's own work does not depend on its clients, and no client is served before that work has begun.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use klamm_client::{
    AclBinding, AclEntry, Admin, NewTopic, NodeAddress, Operation, OwnedRecord, PatternType, Permission,
    Producer, ProducerOptions, ResourcePattern, ResourceType, SecurityAdmin,
};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use klamm_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use klamm_protocol::messages::metadata_request::MetadataRequestTopic;
use klamm_protocol::messages::{
    ApiVersionsRequest, FetchRequest, IncrementalAlterConfigsRequest, MetadataRequest,
};
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::setup;
use klamm_types::{BrokerId, Timestamp, TopicPartition};
use tokio::net::TcpStream;
use tokio::runtime::Builder;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::security::socket::{Socket, encoded};
use crate::security::{PATIENCE, wait_for_counter};

const REQUEST_BYTES: u32 = 1 << 20;
/// The consumers of a fetch storm that read their responses. As many again never read theirs.
const STORM_CONSUMERS: usize = 100;

fn metadata_of(topic: &str) -> MetadataRequest {
    let topic = MetadataRequestTopic { name: Some(topic.to_owned()), ..Default::default() };
    MetadataRequest { topics: Some(vec![topic]), ..MetadataRequest::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replication_recovery_and_compaction_need_no_memory_of_clients() {
    // Broker 1 must lead throughout.
    let spec = ClusterSpec::default()
        .with_long_timeouts()
        .with("socket.request.max.bytes", &REQUEST_BYTES.to_string())
        .with("queued.max.request.bytes", &(16 * REQUEST_BYTES).to_string())
        .with("klamm.connection.read.timeout.ms", "3600000")
        .with("log.cleaner.backoff.ms", "100");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    let configs = [("segment.bytes", "1048576"), ("min.insync.replicas", "1"), ("retention.ms", "-1")];
    let topic = NewTopic {
        assignment: vec![vec![BrokerId(1), BrokerId(2)]],
        configs: configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        ..NewTopic::named("t")
    };
    setup::create_topic(&cluster.admin(), topic).await;
    // Node 3 has no replica, and shows the state of the others.
    let mut observer = Socket::open(&cluster.endpoint(3)).await;
    cluster.node(2).kill().unwrap();
    wait_for_isr(&mut observer, 1).await;
    let producer = Producer::new(cluster.client_at(1), ProducerOptions::default());
    let partition = TopicPartition::parse_dir_name("t-0").unwrap();
    for _ in 0..30 {
        let record = OwnedRecord::of_value(Timestamp(1_700_000_000_000), vec![7; 100_000].into());
        let record = OwnedRecord { key: Some("key".into()), ..record };
        producer.send(&partition, record).await.unwrap().wait().await.unwrap();
    }

    let stalled = exhaust_memory(&cluster).await;
    let mut waiting = Socket::open(&cluster.endpoint(1)).await;
    // Small requests have memory of their own, so only a large one waits.
    waiting.call(0, &ApiVersionsRequest::default()).await;
    let topics = metadata_of("t").topics.map(|topic| vec![topic[0].clone(); 15_000]);
    waiting.write(&encoded(12, &MetadataRequest { topics, ..MetadataRequest::default() })).await;
    cluster.node(2).restart().unwrap();
    wait_for_isr(&mut observer, 2).await;
    enable_compaction(&mut observer).await;
    wait_for_counter(&cluster, 1, "broker_cleaner_removed_bytes", 1).await;

    assert!(waiting.0.try_read(&mut [0]).is_err(), "the memory of clients was not exhausted");
    drop(stalled);
    assert!(waiting.response::<MetadataRequest>(12).await.is_some());
}

/// Sends node 1 more unfinished requests than it has memory for.
async fn exhaust_memory(cluster: &Cluster) -> JoinSet<()> {
    let mut stalled = JoinSet::new();
    for _ in 0..32 {
        let mut socket = Socket::open(&cluster.endpoint(1)).await;
        stalled.spawn(async move {
            socket
                .write(&[&REQUEST_BYTES.to_be_bytes()[..], &vec![0; REQUEST_BYTES as usize - 1]].concat())
                .await;
            std::future::pending::<()>().await;
        });
    }
    wait_for_counter(cluster, 1, "front_memory_waits", 16).await;
    stalled
}

/// Not by an admin client, which might choose node 1.
async fn enable_compaction(observer: &mut Socket) {
    let value = Some("compact".to_owned());
    let configs = vec![AlterableConfig { name: "cleanup.policy".to_owned(), config_operation: 0, value }];
    let resources = vec![AlterConfigsResource { resource_type: 2, resource_name: "t".to_owned(), configs }];
    let response =
        observer.call(1, &IncrementalAlterConfigsRequest { resources, validate_only: false }).await;
    assert_eq!(response.responses[0].error_code, 0);
}

async fn wait_for_isr(observer: &mut Socket, replicas: usize) {
    let reached = wait_for("the size of the ISR", PATIENCE, async || {
        let topic = observer.call(12, &metadata_of("t")).await.topics.remove(0);
        let is_reached =
            topic.partitions.first().is_some_and(|partition| partition.isr_nodes.len() == replicas);
        if is_reached { Ok(()) } else { Err(format!("{topic:?}")) }
    });
    reached.await.unwrap();
}

/// Node 1 is the target of the storm. Times are printed, not asserted.
#[ignore = "a measurement"]
#[tokio::test]
async fn records_are_replicated_beside_a_fetch_storm() {
    let cluster = Cluster::start(&ClusterSpec::default()).await.unwrap();
    for (name, replicas) in [("stored", &[1][..]), ("leader", &[1, 2]), ("follower", &[2, 1])] {
        let topic = NewTopic {
            assignment: vec![replicas.iter().copied().map(BrokerId).collect()],
            configs: vec![("min.insync.replicas".to_owned(), replicas.len().to_string())],
            ..NewTopic::named(name)
        };
        setup::create_topic(&cluster.admin(), topic).await;
    }
    let producer = Producer::new(cluster.client(), ProducerOptions::default());
    let write = async |topic: &str, len: usize| {
        let partition = TopicPartition::parse_dir_name(&format!("{topic}-0")).unwrap();
        let record = OwnedRecord::of_value(Timestamp(1_700_000_000_000), vec![7; len].into());
        let started = Instant::now();
        producer.send(&partition, record).await.unwrap().wait().await.unwrap();
        started.elapsed()
    };
    for topic in ["stored"; 10].into_iter().chain(["leader", "follower"]) {
        write(topic, 100_000).await;
    }
    let print_times = async |what: &str| {
        for role in ["leader", "follower"] {
            let mut times = Vec::new();
            for _ in 0..100 {
                times.push(write(role, 1_000).await);
            }
            times.sort();
            let times = [49, 89, 99].map(|rank| times[rank]);
            println!("acks=all {what}, node 1 as {role}: median, p90 and maximum {times:.1?}");
        }
    };
    print_times("without a storm").await;

    // On threads of its own, so that the producer does not wait for the storm within this process.
    let threads = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let fetched = Arc::new(AtomicUsize::new(0));
    let storm = threads.spawn(start_storm(cluster.endpoint(1), fetched.clone()));
    let (mut storm, stalled) = storm.await.unwrap();
    let (started, before) = (Instant::now(), fetched.load(Ordering::Relaxed));
    print_times("beside the storm").await;
    let count = fetched.load(Ordering::Relaxed) - before;
    println!("the storm had {:.0} fetches of 1 MB a second", count as f64 / started.elapsed().as_secs_f64());
    let has_lasted = count > 0 && storm.try_join_next().is_none();
    drop((storm, stalled));
    threads.shutdown_background();
    assert!(has_lasted);
}

/// Lets consumers fetch as fast as they can, and counts their responses. Also returns the sockets of those that never read.
async fn start_storm(node: NodeAddress, fetched: Arc<AtomicUsize>) -> (JoinSet<()>, Vec<Socket>) {
    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..FetchPartition::default() }];
    let topics = vec![FetchTopic { topic: "stored".to_owned(), partitions, ..FetchTopic::default() }];
    let request = FetchRequest { topics, ..FetchRequest::default() };
    let (mut storm, mut stalled, mut reading) = (JoinSet::new(), Vec::new(), Vec::new());
    for _ in 0..STORM_CONSUMERS {
        let mut socket = Socket::open(&node).await;
        socket.write(&encoded(12, &request).repeat(20)).await;
        stalled.push(socket);
        reading.push(Socket::open(&node).await);
    }
    for mut socket in reading {
        let (request, fetched) = (encoded(12, &request), fetched.clone());
        storm.spawn(async move {
            loop {
                socket.write(&request).await;
                assert!(socket.read_frame().await.unwrap().len() > 1_000_000);
                fetched.fetch_add(1, Ordering::Relaxed);
            }
        });
    }
    (storm, stalled)
}

/// Without its metadata, such a node would allow everything, and with its own old copy it would miss the denial.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_connects_during_the_start_gets_the_current_acls() {
    let spec = ClusterSpec::default()
        .with_long_timeouts()
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with("allow.everyone.if.no.acl.found", "true");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    cluster.node(1).terminate(PATIENCE).await.unwrap();
    let denial = AclBinding {
        pattern: ResourcePattern {
            resource: ResourceType::Topic,
            pattern: PatternType::Literal,
            name: "secret".to_owned(),
        },
        entry: AclEntry {
            principal: "User:*".to_owned(),
            host: "*".to_owned(),
            operation: Operation::All,
            permission: Permission::Deny,
        },
    };
    SecurityAdmin::new(&Admin::new(cluster.client_at(2))).create_acls(&[denial]).await.unwrap();
    // Node 1 cannot finish its start without the others.
    [2, 3].into_iter().for_each(|id| cluster.node(id).pause().unwrap());
    cluster.node(1).restart().unwrap();
    let port = cluster.endpoint(1).port;
    let connected = wait_for("the socket of the starting node", PATIENCE, async || {
        TcpStream::connect(("127.0.0.1", port)).await.map_err(|error| error.to_string())
    });
    let mut socket = Socket(connected.await.unwrap());
    socket.write(&encoded(12, &metadata_of("secret"))).await;
    [2, 3].into_iter().for_each(|id| cluster.node(id).resume().unwrap());
    let response = socket.response::<MetadataRequest>(12).await.unwrap();
    assert_eq!(response.topics[0].error_code, ErrorCode::TopicAuthorizationFailed.code());
}

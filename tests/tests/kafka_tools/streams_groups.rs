//! Sends the same heartbeats to a node of Apache Kafka and to one of Klamm, runs `kafka-streams-groups.sh` on the
//! resulting groups, and compares all responses and output.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_client::{Admin, ClientOptions, Cluster as Client, Connection, NewTopic, NodeAddress};
use klamm_protocol::messages::streams_group_heartbeat_request::{CopartitionGroup, TaskIds};
use klamm_protocol::messages::streams_group_heartbeat_response::TaskIds as Assigned;
use klamm_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::kafka::{Kafka, KafkaSpec};
use klamm_tests::setup;
use klamm_tests::skip;
use klamm_tests::streams_requests::{heartbeat, join, subtopology};
use klamm_tests::tools::Jars;
use klamm_types::{Offset, PartitionId, TopicName, TopicPartition};

use crate::kafka_tools::bench::{Bench, Tools};
use crate::kafka_tools::compare::unexplained;
use crate::kafka_tools::script::Script;
use crate::kafka_tools::tool_runner::ToolRunner;

/// Tasks are assigned within the heartbeat, and members stay without further heartbeats.
const SETTINGS: [(&str, &str); 8] = [
    ("offsets.topic.replication.factor", "1"),
    ("offsets.topic.num.partitions", "1"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
    ("group.streams.assignment.interval.ms", "0"),
    ("group.streams.assignor.offload.enable", "false"),
    ("group.streams.num.standby.replicas", "1"),
    ("group.streams.max.session.timeout.ms", "1800000"),
    ("group.streams.session.timeout.ms", "1800000"),
];
const PATIENCE: Duration = Duration::from_secs(60);
/// The steps of the script that run after the members have left have this prefix.
const AFTER_LEAVING: &str = "empty-";

/// The lines of each step.
type Transcript = Vec<(String, Vec<String>)>;

#[ignore = "starts a node of Apache Kafka, and takes a minute"]
#[tokio::test]
async fn streams_groups_look_as_they_do_in_kafka() {
    let Some(jars) =
        skip::unless("streams_groups_look_as_they_do_in_kafka", crate::kafka_tools::jars().await)
    else {
        return;
    };
    let expected = {
        let spec = SETTINGS.iter().fold(KafkaSpec::light(1), |spec, (name, value)| spec.with(name, value));
        let kafka = Kafka::start(&jars, &spec).await.unwrap();
        transcript(&jars, kafka.bootstrap(), crate::kafka_tools::names_of(&kafka)).await
    };
    let one = ClusterSpec { nodes: 1, ..ClusterSpec::default() };
    let spec = SETTINGS.iter().fold(one, |spec, (name, value)| spec.with(name, value));
    let cluster = Cluster::start(&spec).await.unwrap();
    let found = transcript(&jars, cluster.bootstrap(), crate::kafka_tools::names_of_nodes(&cluster)).await;
    let mut findings = Vec::new();
    for ((step, kafka), (_, klamm)) in expected.iter().zip(&found) {
        println!("== {step}\n{}", kafka.join("\n"));
        findings.extend(unexplained(step, kafka, klamm));
    }
    assert!(findings.is_empty(), "{}", findings.join("\n"));
}

async fn transcript(jars: &Jars, nodes: Vec<NodeAddress>, names: BTreeMap<String, String>) -> Transcript {
    let admin = Admin::new(Client::new(nodes.clone(), ClientOptions::default()));
    for (name, partitions) in [("in", 2), ("other", 3)] {
        let topic = NewTopic { partitions: Some(partitions), ..NewTopic::named(name) };
        setup::create_topic(&admin, topic).await;
    }
    let listed = wait_for("the coordinator", PATIENCE, async || {
        admin.committed_offsets("app").await.map_err(|error| error.to_string())
    });
    listed.await.unwrap();
    let connection = Connection::open(nodes[0].clone(), &ClientOptions::default()).await.unwrap();
    let mut members = Members { connection, transcript: Vec::new() };
    members.fail_to_start().await;
    members.share_tasks(&admin).await;

    let mut bench = Bench::new(Tools::Kafka(Box::new(ToolRunner::start(jars).unwrap())), nodes, names);
    let mut have_left = false;
    for step in Script::parse(&crate::kafka_tools::read("streams-groups.txt")).steps() {
        if step.name.starts_with(AFTER_LEAVING) && !std::mem::replace(&mut have_left, true) {
            members.send("a leaves", heartbeat("app", "a", -1)).await;
            members.send("b leaves", heartbeat("app", "b", -1)).await;
            // The tool resets only topics for which the group has offsets.
            let input = |number| TopicPartition::new(TopicName::new("in").unwrap(), PartitionId(number));
            let offsets = BTreeMap::from([(input(0), Offset(1)), (input(1), Offset(1))]);
            admin.alter_committed_offsets("app", &offsets).await.unwrap();
        }
        members.transcript.push((step.name.clone(), bench.run(step, |_| true).await));
    }
    members.transcript
}

struct Members {
    connection: Connection,
    transcript: Transcript,
}

impl Members {
    /// Notes the error, the epoch and the statuses. Klamm repeats tasks more often than Kafka, so the tools show those.
    async fn send(
        &mut self,
        step: &str,
        request: StreamsGroupHeartbeatRequest,
    ) -> StreamsGroupHeartbeatResponse {
        let response = self.connection.call(&request).await.unwrap();
        let mut lines = vec![format!("error {}, epoch {}", response.error_code, response.member_epoch)];
        let statuses = response.status.iter().flatten();
        lines.extend(
            statuses.map(|status| format!("status {}: {}", status.status_code, status.status_detail)),
        );
        self.transcript.push((step.to_owned(), lines));
        response
    }

    async fn fail_to_start(&mut self) {
        let mut mismatched = subtopology("0", ["in other", "", "", ""]);
        mismatched
            .copartition_groups
            .push(CopartitionGroup { source_topics: vec![0, 1], ..Default::default() });
        let mut by_regex = subtopology("0", ["in", "", "", ""]);
        by_regex.source_topic_regex.push("i.*".to_owned());
        let cases = [
            ("waiting", vec![subtopology("0", ["absent", "", "", ""])]),
            ("mismatched", vec![mismatched]),
            ("regex", vec![by_regex]),
            ("cycle", vec![subtopology("0", ["", "x", "y", ""]), subtopology("1", ["", "y", "x", ""])]),
            ("no-writer", vec![subtopology("0", ["in", "x", "", ""])]),
            ("internal", vec![subtopology("0", ["__consumer_offsets", "", "", ""])]),
            ("invalid-name", vec![subtopology("0", ["a/b", "", "", ""])]),
        ];
        for (group, subtopologies) in cases {
            self.send(group, join(group, "a", subtopologies)).await;
        }
        self.send("unknown group", heartbeat("unknown", "a", 1)).await;
        self.send("unknown member", heartbeat("waiting", "b", 2)).await;
        self.send("wrong epoch", heartbeat("waiting", "a", 9)).await;
        self.send("other topology", join("waiting", "b", vec![subtopology("0", ["in", "", "", ""])])).await;
    }

    /// Makes `app` a stable group of two members.
    async fn share_tasks(&mut self, admin: &Admin) {
        let topology = || {
            vec![
                subtopology("0", ["in", "", "app-words-repartition", ""]),
                subtopology("1", ["", "app-words-repartition", "", "app-counts-changelog"]),
            ]
        };
        let mut a = self.send("a joins", join("app", "a", topology())).await;
        for topic in ["app-words-repartition", "app-counts-changelog"] {
            let created = wait_for(topic, PATIENCE, async || {
                admin.wait_for_leaders(topic).await.map_err(|error| error.to_string())
            });
            created.await.unwrap();
        }
        // The coordinator may learn of the topics later than the node's other parts.
        let ready = wait_for("the coordinator knows the topics", PATIENCE, async || {
            a = self.send("a gets all tasks", heartbeat("app", "a", a.member_epoch)).await;
            if a.active_tasks.as_ref().is_some_and(|tasks| !tasks.is_empty()) {
                return Ok(());
            }
            Err(format!("{:?}", self.transcript.pop()))
        });
        ready.await.unwrap();
        let b = self.send("b joins", join("app", "b", topology())).await;
        a = self.send("a must revoke", heartbeat("app", "a", a.member_epoch)).await;
        let owned = |tasks: Option<Vec<Assigned>>| {
            let tasks = tasks.expect("the response has the member's tasks").into_iter();
            Some(
                tasks
                    .map(|ids| TaskIds { subtopology_id: ids.subtopology_id, partitions: ids.partitions })
                    .collect(),
            )
        };
        let revoked = StreamsGroupHeartbeatRequest {
            active_tasks: owned(a.active_tasks),
            standby_tasks: owned(a.standby_tasks),
            warmup_tasks: Some(Vec::new()),
            ..heartbeat("app", "a", a.member_epoch)
        };
        self.send("a has revoked", revoked).await;
        self.send("b gets its tasks", heartbeat("app", "b", b.member_epoch)).await;
    }
}

//! What a deleted topic costs running consumers of Java, librdkafka and kafka-python. No node fails, so the numbers of
//! both systems can be compared.

use std::collections::BTreeMap;
use std::process::Stdio;

use klamm_tests::node_process::binary;
use klamm_tests::skip;
use klamm_tests::tools::{self, Jars, JavaProgram, PythonEnvironment, ToolError};
use serde::Deserialize;

use crate::twins::run::{Nodes, System};

/// What `tests/clients/python/deleted_topic.py` reports for a group.
#[derive(Debug, Deserialize)]
struct Costs {
    /// Records of the history that it has got again.
    replayed: usize,
    duplicates: usize,
    missed: usize,
    failed_commits: usize,
    orders_offset: Option<i64>,
}

struct Clients {
    jars: Jars,
    java: JavaProgram,
    python: PythonEnvironment,
}

impl Clients {
    fn install() -> Result<Self, ToolError> {
        let tests = tools::workspace().join("tests");
        let jars = Jars::of_pom("interop", &tests.join("interop/java/pom.xml"))?;
        let packages: Vec<_> = include_str!("../../interop/requirements.txt").lines().collect();
        Ok(Self {
            java: JavaProgram::compile(jars.clone(), &tests.join("clients/java/Subscribers.java"))?,
            python: PythonEnvironment::with("clients", &packages)?,
            jars,
        })
    }

    async fn run(&self, system: System, scenario: &str) -> BTreeMap<String, Costs> {
        let nodes = Nodes::start(system, &self.jars).await.unwrap();
        let java = self.java.command();
        let mut command = tokio::process::Command::from(self.python.command());
        command.arg(tools::workspace().join("tests/clients/python/deleted_topic.py")).arg(scenario);
        command.arg(nodes.bootstrap()[0].to_string()).arg(binary().unwrap());
        command.arg(java.get_program()).args(java.get_args()).stdout(Stdio::piped());
        let output = command.spawn().unwrap().wait_with_output().await.unwrap();
        assert!(output.status.success(), "{scenario} has failed on {system:?}");
        let costs: BTreeMap<String, Costs> = serde_json::from_slice(&output.stdout).unwrap();
        for (group, costs) in &costs {
            eprintln!("{system:?}, {group}: {costs:?}");
        }
        costs
    }
}

#[tokio::test]
#[ignore = "takes minutes"]
async fn a_recreated_topic_costs_no_more_than_on_kafka() {
    let test = "a_recreated_topic_costs_no_more_than_on_kafka";
    let Some(clients) = skip::unless(test, Clients::install()) else { return };
    let on_klamm = clients.run(System::Klamm, "recreate").await;
    let on_kafka = clients.run(System::Kafka, "recreate").await;
    // A member with the consumer protocol misses the first new records if its heartbeat comes before its fetch.
    let missed = |all: &BTreeMap<String, Costs>| all.values().map(|costs| costs.missed).sum::<usize>();
    assert!(missed(&on_klamm) <= missed(&on_kafka));
    for (group, kafka) in on_kafka {
        let klamm = &on_klamm[&group];
        let counts = |costs: &Costs| [costs.replayed, costs.duplicates, costs.failed_commits];
        let is_no_worse = counts(klamm).into_iter().zip(counts(&kafka)).all(|(ours, theirs)| ours <= theirs);
        assert!(is_no_worse, "{group} has {klamm:?}, and on Kafka {kafka:?}");
        assert_eq!(klamm.orders_offset, kafka.orders_offset, "{group}");
    }
}

#[tokio::test]
#[ignore = "takes minutes"]
async fn an_undelete_repeats_no_committed_record() {
    let test = "an_undelete_repeats_no_committed_record";
    let Some(clients) = skip::unless(test, Clients::install()) else { return };
    for (group, costs) in clients.run(System::Klamm, "undelete").await {
        assert_eq!([costs.replayed, costs.duplicates, costs.missed], [0; 3], "{group}");
    }
}

//! Old releases of Kafka's Java client, each as the first client of a new cluster.

use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::setup::bootstrap;
use klamm_tests::skip;
use klamm_tests::tools::{Jars, JavaProgram, workspace};
use tokio::process::Command;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::DRIVER_TIME_MAX;

/// The oldest release that Kafka 4 serves, and one that adds offsets to a transaction before it looks up their group.
const RELEASES: [&str; 2] = ["2.1.1", "3.4.1"];

#[tokio::test(flavor = "multi_thread")]
async fn old_java_clients_use_transactions_and_groups() {
    for release in RELEASES {
        let compiled = spawn_blocking(move || {
            let sources = workspace().join("tests/clients/java-old");
            let jars =
                Jars::of_pom(&format!("clients-{release}"), &sources.join(format!("pom-{release}.xml")))?;
            JavaProgram::compile(jars, &sources.join("OldClient.java"))
        });
        let test = "old_java_clients_use_transactions_and_groups";
        let Some(program) = skip::unless(test, compiled.await.unwrap()) else { return };
        let one = ClusterSpec { nodes: 1, ..ClusterSpec::default() }
            .with("group.initial.rebalance.delay.ms", "0")
            .with("offsets.topic.num.partitions", "2")
            .with("transaction.state.log.num.partitions", "2");
        let cluster = Cluster::start(&one).await.unwrap();
        let mut command = Command::from(program.command());
        let output =
            timeout(DRIVER_TIME_MAX, command.arg(bootstrap(&cluster)).kill_on_drop(true).output()).await;
        let output = output.unwrap_or_else(|_| panic!("{release}: too late")).unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(String::from_utf8_lossy(&output.stdout), "bd 6\n", "{release}: {errors}");
    }
}

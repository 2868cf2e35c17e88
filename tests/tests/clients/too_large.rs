//! A Java producer whose first batch is too large, while its second one is in flight.

use klamm_client::NewTopic;
use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::tools::{Jars, JavaProgram, workspace};
use klamm_tests::workload::read_all;
use klamm_tests::{setup, skip};
use tokio::process::Command;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::DRIVER_TIME_MAX;

#[tokio::test(flavor = "multi_thread")]
async fn java_goes_on_after_a_first_batch_that_is_too_large() {
    let compiled = spawn_blocking(|| {
        let jars = Jars::of_pom("interop", &workspace().join("tests/interop/java/pom.xml"))?;
        JavaProgram::compile(jars, &workspace().join("tests/clients/java/TooLarge.java"))
    });
    let test = "java_goes_on_after_a_first_batch_that_is_too_large";
    let Some(program) = skip::unless(test, compiled.await.unwrap()) else { return };
    let cluster = Cluster::start(&ClusterSpec { nodes: 1, ..ClusterSpec::default() }).await.unwrap();
    // The producer's batches have up to 4,000 bytes.
    for (name, sizes, printed, stored) in [
        ("alone", &[5_000, 1_001, 1_002][..], "RecordTooLargeException\n0\n1\n", &[1_001, 1_002][..]),
        ("split", &[1_201, 1_202, 1_203, 1_204], "0\n1\n2\n3\n", &[1_201, 1_202, 1_203, 1_204]),
    ] {
        let configs = setup::configs(&[("max.message.bytes", "2500")]);
        let partitions =
            setup::create_topic(&cluster.admin(), NewTopic { configs, ..NewTopic::named(name) }).await;
        let mut command = Command::from(program.command());
        command.arg(setup::bootstrap(&cluster)).arg(name).args(sizes.iter().map(usize::to_string));
        let output = timeout(DRIVER_TIME_MAX, command.kill_on_drop(true).output()).await.unwrap().unwrap();
        assert_eq!(
            String::from_utf8_lossy(&output.stdout),
            printed,
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        let log = read_all(&cluster.client(), partitions.into_iter()).await.unwrap().into_values().flatten();
        assert_eq!(Vec::from_iter(log.map(|record| record.value.unwrap().len())), stored, "{name}");
    }
}

//! Unmodified serializers write and read all three formats, with references, through nodes that are not the writer.
//!
//! `tests/clients/README.md` describes the drivers.

use std::process::Command;

use klamm_tests::cluster::ClusterSpec;
use klamm_tests::skip;
use klamm_tests::tools::{self, GoProgram, NodePackages, PythonEnvironment};
use serde_json::{Value, json};

use crate::registry::harness::{leader, start};
use crate::registry::terminal::{Terminal, registry_url};

const TEST: &str = "serializers_read_what_the_others_and_the_command_line_write";

/// Makes the command of a driver.
type Driver = Box<dyn Fn() -> Command>;

/// The drivers that this machine can run, by name.
fn drivers() -> Vec<(&'static str, Driver)> {
    let clients = tools::workspace().join("tests/clients");
    let mut drivers: Vec<(_, Driver)> = Vec::new();
    let with_script = |mut command: Command, script: &str| {
        command.arg(tools::workspace().join("tests/clients").join(script));
        command
    };
    if let Some(python) = skip::unless(TEST, PythonEnvironment::schema_registry()) {
        drivers.push(("python", Box::new(move || with_script(python.command(), "python/schema_driver.py"))));
    }
    if let Some(node) =
        skip::unless(TEST, NodePackages::of_lock("schemaregistry", &clients.join("schemaregistry")))
    {
        drivers
            .push(("javascript", Box::new(move || with_script(node.command(), "schemaregistry/driver.js"))));
    }
    if let Some(go) = skip::unless(TEST, GoProgram::build("franz-go-sr", &clients.join("franz-go-sr"))) {
        drivers.push(("go", Box::new(move || go.command())));
    }
    drivers
}

fn order() -> Value {
    json!({"id": 7, "customer": {"name": "Zoë"}})
}

#[tokio::test(flavor = "multi_thread")]
async fn serializers_read_what_the_others_and_the_command_line_write() {
    let drivers = drivers();
    let mut cluster = start(ClusterSpec::default().with_long_timeouts()).await;
    cluster.wait_ready().await.unwrap();
    let terminal = Terminal::new(&cluster.endpoint(1));
    // The first change creates the topic, whose leader is the writer.
    terminal.klamm("schema config --compatibility full").await.text();
    let writer = leader(&cluster).await;
    let others: Vec<_> =
        cluster.ids().filter(|id| *id != writer).map(|id| registry_url(&cluster, id)).collect();

    let mut records = Vec::new();
    for (name, driver) in &drivers {
        let mut write = driver();
        write.args(["write", &others[0]]).arg(tools::workspace().join("tests/clients/schemas"));
        let written = terminal.run(write, b"").await.text();
        assert_eq!(written.lines().count(), 3, "{written}");
        for line in written.lines() {
            let [format, hex, status] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
            assert_eq!(status, "409", "the incompatible change of {name} in {format}");
            records.extend(through_command_line(&terminal, &format!("{name}-{format}"), hex).await);
        }
    }
    for (name, driver) in &drivers {
        let mut read = driver();
        read.args(["read", &others[1]]).args(&records);
        assert_eq!(terminal.run(read, b"").await.rows(), vec![order(); records.len()], "{name}");
    }
}

/// Checks that the command line decodes a serializer's record. Returns it and the same order as the command line
/// encodes it, each as `TOPIC=HEX`.
async fn through_command_line(terminal: &Terminal, topic: &str, hex: &str) -> Vec<String> {
    terminal.klamm(&format!("topic create {topic} --partitions 1")).await.text();
    terminal.klamm_with(&format!("topic produce {topic} --value-encoding hex"), hex).await.text();
    terminal.klamm_with(&format!("topic produce {topic} --schema"), order().to_string()).await.text();
    assert_eq!(terminal.klamm(&format!("topic consume {topic}")).await.rows(), [order(), order()], "{topic}");
    let both = terminal.klamm(&format!("topic consume {topic} --value-encoding hex")).await.text();
    assert!(both.starts_with(hex), "{both}");
    both.lines().map(|hex| format!("{topic}={hex}")).collect()
}

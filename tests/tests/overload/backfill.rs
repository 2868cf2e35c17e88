//! Installs the clients for `tests/memory/backfill.py`, and runs it.

use std::collections::BTreeMap;
use std::process::Command;

use klamm_tests::scripts::run_isolated;
use klamm_tests::tools::{
    GoProgram, Jars, JavaProgram, NodePackages, PythonEnvironment, ToolError, workspace,
};
use klamm_tests::{disk, skip};

#[ignore = "a long campaign"]
#[test]
fn every_client_backfills_a_small_node() {
    let test = "every_client_backfills_a_small_node";
    let Some(()) = skip::unless(test, disk::available()) else { return };
    let packages: Vec<&str> = include_str!("../../interop/requirements.txt").lines().collect();
    let Some(python) = skip::unless(test, PythonEnvironment::with("clients", &packages)) else { return };
    let Some(commands) = skip::unless(test, commands(&python)) else { return };
    let commands = serde_json::to_string(&commands).unwrap();
    let status = run_isolated(python.command().arg("tests/memory/backfill.py").arg(commands));
    assert!(status.unwrap().success());
}

/// The command line of each client's program.
fn commands(python: &PythonEnvironment) -> Result<BTreeMap<&'static str, Vec<String>>, ToolError> {
    let clients = workspace().join("tests/clients");
    let jars = Jars::of_pom("interop", &workspace().join("tests/interop/java/pom.xml"))?;
    let java = JavaProgram::compile(jars, &clients.join("java/Backfill.java"))?;
    let go = GoProgram::build("go-groups", &clients.join("go-groups"))?;
    let node = NodePackages::of_lock("kafkajs", &clients.join("kafkajs"))?;
    let mut commands = BTreeMap::from([
        ("java", words(&java.command())),
        ("kafkajs", words(node.command().arg(clients.join("kafkajs/backfill.js")))),
    ]);
    for client in ["librdkafka", "kafka-python"] {
        commands.insert(client, words(python.command().arg(clients.join("python/backfill.py")).arg(client)));
    }
    for client in ["franz-go", "sarama", "kafka-go"] {
        commands.insert(client, words(go.command().args(["backfill", client])));
    }
    Ok(commands)
}

/// A command with its environment, as arguments of `env`.
fn words(command: &Command) -> Vec<String> {
    let mut words = vec!["env".to_owned()];
    for (name, value) in command.get_envs() {
        words.push(format!("{}={}", name.display(), value.unwrap_or_default().display()));
    }
    words.push(command.get_program().display().to_string());
    words.extend(command.get_args().map(|argument| argument.display().to_string()));
    words
}

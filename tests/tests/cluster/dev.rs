//! `klamm dev --ephemeral`, and `klamm health` beside a `klamm dev`.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _};
use std::path::Path;
use std::process::{Command, Stdio};

use klamm_tests::node_process::binary;
use klamm_tests::process::Process;
use klamm_tests::single_node::{get, poll};
use serde_json::Value;

/// A command whose temporary files and state are in `home`.
fn command(program: &Path, home: &Path) -> Command {
    let mut command = Command::new(program);
    command.env("TMPDIR", home).env("XDG_STATE_HOME", home).stdin(Stdio::piped()).stdout(Stdio::piped());
    command
}

fn klamm(home: &Path, line: &str) -> Command {
    let mut command = command(&binary().unwrap(), home);
    command.args(line.split(' '));
    command
}

fn ephemeral(home: &Path) -> Process {
    Process::spawn(klamm(home, "dev --ephemeral").stderr(Stdio::piped())).unwrap()
}

/// The ports of the broker and of the registry.
fn ports(node: &mut Process) -> [u16; 2] {
    let mut line = String::new();
    BufReader::new(node.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    let addresses: Value = serde_json::from_str(&line).unwrap();
    let port = |name| addresses[name].as_str().unwrap().rsplit(':').next().unwrap().parse().unwrap();
    ["bootstrap.servers", "schema.registry.url"].map(port)
}

fn entries(dir: &Path) -> usize {
    fs::read_dir(dir).unwrap().count()
}

#[test]
fn twenty_ephemeral_nodes_start_at_once_and_leave_nothing() {
    let home = tempfile::tempdir().unwrap();
    let mut nodes: Vec<_> = (0..20).map(|_| ephemeral(home.path())).collect();
    let ports: Vec<_> = nodes.iter_mut().map(ports).collect();
    assert_eq!(ports.iter().flatten().collect::<BTreeSet<_>>().len(), 40);
    assert_eq!(entries(home.path()), 20);
    for [_, registry] in ports {
        assert_eq!(get(registry, "/subjects"), "[]");
    }
    nodes[0].send_terminate().unwrap();
    assert!(poll(|| nodes[0].try_wait().unwrap().is_some()));
    for node in &mut nodes {
        drop(node.stdin.take());
    }
    for node in &mut nodes {
        let mut log = String::new();
        node.stderr.take().unwrap().read_to_string(&mut log).unwrap();
        assert!(node.wait().unwrap().success() && !log.contains("temporary"), "{log}");
    }
    assert_eq!(entries(home.path()), 0);
}

#[test]
fn an_ephemeral_node_ends_with_a_killed_test_and_removes_what_a_killed_node_left() {
    let home = tempfile::tempdir().unwrap();
    let mut killed = ephemeral(home.path());
    ports(&mut killed);
    drop(killed);
    assert_eq!(entries(home.path()), 1);

    // The shell stands for a test: it alone holds the other end of the node's input.
    let script = r#"exec 3> >(exec "$0" dev --ephemeral --set klamm.log.level=info 2>&1 >&4); read -r _"#;
    let mut shell = command(Path::new("bash"), home.path());
    shell.args(["-c", &format!("exec 4>&1 >/dev/full; {script}")]).arg(binary().unwrap());
    let mut test = Process::spawn(&mut shell).unwrap();
    ports(&mut test);
    let mut output = test.stdout.take().unwrap();
    drop(test);
    // This returns when the node has ended, although it cannot write its log.
    output.read_to_end(&mut Vec::new()).unwrap();
    assert_eq!(entries(home.path()), 0);

    let refused = klamm(home.path(), "dev --ephemeral").stdin(Stdio::null()).output().unwrap();
    assert_eq!(refused.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("give it a pipe"), "{refused:?}");
}

#[test]
fn health_finds_a_local_cluster_on_any_port_while_it_runs() {
    let home = tempfile::tempdir().unwrap();
    let port = klamm_tests::ports::for_dev().unwrap();
    let mut dev = klamm(home.path(), &format!("dev --brokers 1 --port {port} --data data"));
    let mut dev = Process::spawn(dev.current_dir(&home)).unwrap();
    let mut lines = BufReader::new(dev.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.contains(&format!("export KLAMM_BOOTSTRAP_SERVER=127.0.0.1:{port} "))));
    assert!(lines.any(|line| line.starts_with("Ctrl-C")));
    let second =
        klamm(home.path(), &format!("dev --port {port} --data data")).current_dir(&home).output().unwrap();
    let refusal = format!("already runs at 127.0.0.1:{port}, as process {}", dev.id());
    assert!(String::from_utf8_lossy(&second.stderr).contains(&refusal), "{second:?}");
    let health = || klamm(home.path(), "health").output().unwrap();
    let ready = health();
    let expected = format!("klamm dev at 127.0.0.1:{port}:\n  node 1: ");
    assert!(ready.status.success() && ready.stdout.starts_with(expected.as_bytes()), "{ready:?}");
    dev.send_terminate().unwrap();
    assert!(dev.wait().unwrap().success());
    let gone = health();
    assert_eq!(gone.status.code(), Some(3));
    assert!(String::from_utf8_lossy(&gone.stderr).contains("`klamm dev`"), "{gone:?}");
}

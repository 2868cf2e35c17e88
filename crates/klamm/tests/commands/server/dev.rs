//! `klamm dev`: what it prints can be pasted into a shell.

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use klamm_tests::process::Process;

use crate::fixture::{klamm, wait_for};

/// A running `klamm dev` with three nodes.
struct Dev {
    process: Process,
    output: PathBuf,
}

impl Dev {
    fn start(dir: &Path, port: u16, more: &[&str]) -> Self {
        let output = dir.join("output");
        let mut command = klamm();
        command.args(["dev", "--port", &port.to_string(), "--data"]).arg(dir.join("Tom's data")).args(more);
        command.env("XDG_STATE_HOME", dir);
        let process = Process::spawn(command.stdout(File::create(&output).unwrap())).unwrap();
        let mut dev = Self { process, output };
        wait_for("the last suggestion", || {
            assert_eq!(dev.process.try_wait().unwrap(), None, "{}", dev.printed());
            dev.printed().contains("Ctrl-C")
        });
        dev
    }

    fn printed(&self) -> String {
        fs::read_to_string(&self.output).unwrap()
    }

    /// The words that follow `marker` in the output.
    fn words_after(&self, marker: &str) -> Vec<String> {
        let word = |rest: &str| rest.split_whitespace().next().unwrap().to_owned();
        self.printed().split(marker).skip(1).map(word).collect()
    }

    /// Runs the printed command that contains `text`, with `more` arguments, and returns its output.
    fn paste(&self, text: &str, more: &str) -> String {
        let printed = self.printed();
        let command = format!("{} {more}", printed.lines().find(|line| line.contains(text)).unwrap());
        let output = Command::new("sh").args(["-c", &command]).stdin(Stdio::null()).output().unwrap();
        assert!(output.status.success(), "{command}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Kills only the parent, so that the nodes get no signal, and waits for their end.
    fn kill(mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
        for pid in [self.words_after("  pid "), self.words_after("as process ")].concat() {
            wait_for("the end of a node", || !Path::new("/proc").join(&pid).exists());
        }
    }
}

/// What all three nodes have logged.
fn logs(dir: &Path) -> String {
    let log = |id| fs::read_to_string(dir.join(format!("Tom's data/node-{id}/server.log"))).unwrap();
    (1..=3).map(log).collect()
}

#[test]
#[ignore = "needs an idle machine: a node that is starved warns for good reasons"]
fn a_healthy_cluster_under_load_logs_no_warning() {
    let dir = tempfile::tempdir().unwrap();
    let port = klamm_tests::ports::for_dev().unwrap();
    let dev = Dev::start(dir.path(), port, &[]);
    for line in [
        "klamm perf produce --topic load --create 12 --replication-factor 3 --duration 5 --rate 2000",
        "klamm perf keyed --topic load --producers 20 --rate 2000 --duration 5",
        "kafka-console-consumer.sh --topic load --group readers --from-beginning --max-messages 5000",
        "klamm group delete readers",
        "klamm topic delete load --yes",
    ] {
        let words: Vec<_> = line.split(' ').collect();
        let mut command = klamm();
        command.arg0(words[0]).args(&words[1..]).args(["--bootstrap-server", &format!("127.0.0.1:{port}")]);
        let output = command.stdout(Stdio::null()).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    }
    let logs = logs(dir.path());
    let warnings: Vec<_> =
        logs.lines().filter(|line| line.contains("WARN") || line.contains("ERROR")).collect();
    // The test's own directory causes this one.
    let warnings: Vec<_> = warnings.into_iter().filter(|line| !line.contains("temporary files")).collect();
    assert!(logs.contains("INFO") && warnings.is_empty(), "{warnings:#?}");
    dev.kill();
}

#[test]
fn what_a_local_cluster_prints_works_after_a_kill_and_at_the_second_start() {
    const PATIENT: &str = "--timeout 60";
    let dir = tempfile::tempdir().unwrap();
    let port = klamm_tests::ports::for_dev().unwrap();
    let first = Dev::start(dir.path(), port, &["--set", "log.retention.ms=7654321"]);
    assert_eq!(first.words_after("  pid ").len(), 3);
    first.paste("topic create", PATIENT);
    first.paste("topic produce", PATIENT);
    assert_eq!(first.paste("topic consume", "--timeout 60 --count 1"), "the first\n");
    assert!(first.paste("topic describe", "--timeout 60 --settings").contains("7654321"));
    assert!(!logs(dir.path()).contains("log may be truncated"), "{}", logs(dir.path()));
    let schema = dir.path().join("order.avsc");
    fs::write(&schema, "\"string\"").unwrap();
    let bootstrap = first.words_after("bootstrap.servers=").remove(0);
    let mut register = klamm();
    register
        .args(["schema", "register", "orders-value"])
        .arg(schema)
        .args(["--bootstrap-server", &bootstrap]);
    let output = register.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    first.paste("kill -9", "");
    wait_for("the report of the kill", || first.printed().contains("node 1 has ended"));
    first.paste("topic describe", PATIENT);
    wait_for("the restart", || first.printed().contains("node 1 runs again"));
    let metrics = first.words_after("  http://");
    assert_eq!(metrics.len(), 3);
    first.kill();

    let second = Dev::start(dir.path(), port, &[]);
    assert_eq!(second.words_after("  http://"), metrics);
    second.paste("topic create", PATIENT);
    assert_eq!(second.paste("topic consume", "--timeout 60 --count 1"), "the first\n");
    let registries = second.words_after("schema.registry.url=").remove(0);
    assert_eq!(registries.split(',').count(), 3);
    for url in registries.split(',') {
        let port = url.strip_prefix("http://127.0.0.1:").unwrap().parse().unwrap();
        wait_for(url, || klamm_tests::single_node::get(port, "/subjects").ends_with(r#"["orders-value"]"#));
    }
    second.kill();
}

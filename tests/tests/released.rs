//! Promises to users: this build opens the data of every release, offers the interface of the last one, and behaves
//! as that did. The recordings are in `tests/released`, beside the scripts that check them.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use klamm_tests::tools::{self, PythonEnvironment};
use klamm_tests::{node_process, skip};

/// Stored controllers need the ports that they had. In a network namespace of their own no other test has taken them,
/// and outgoing connections get lower ones.
const IN_NAMESPACE: &str =
    r#""$0" link set lo up && echo 10000 30000 >/proc/sys/net/ipv4/ip_local_port_range && exec "$@""#;

#[test]
fn the_data_of_every_release_opens_whole() {
    let archives = recordings(".tar.gz");
    assert!(archives.len() >= 6, "releases are missing: {archives:?}");
    check("the_data_of_every_release_opens_whole", "cluster.py", &archives);
}

#[test]
fn the_interface_of_the_last_release_is_still_there() {
    check("the_interface_of_the_last_release_is_still_there", "interface.py", &recordings(".json"));
}

#[test]
fn the_transcript_of_the_last_release_replays() {
    let test = "the_transcript_of_the_last_release_replays";
    let programs = tools::on_path("unshare").and(tools::on_path("openssl")).and(tools::administration("ip"));
    let Some(_) = skip::unless(test, programs) else { return };
    let Some(helm) = skip::unless(test, tools::conda_program("kubernetes-helm", "4.2.0")) else { return };
    let Some(python) = transcript_python(test) else { return };
    for transcript in recordings(".transcript") {
        let mut replay = python.command();
        replay.env("HELM", helm.with_file_name("helm")).args(["tests/released/transcript.py", "replay"]);
        run(replay.arg(node_process::binary().unwrap()).arg(transcript));
    }
}

#[test]
fn a_replay_detects_differences() {
    let Some(python) = transcript_python("a_replay_detects_differences") else { return };
    run(python.command().arg("tests/released/test_transcript.py"));
}

fn transcript_python(test: &str) -> Option<PythonEnvironment> {
    skip::unless(
        test,
        PythonEnvironment::with("transcripts", &[PythonEnvironment::CONFLUENT_KAFKA, "pyyaml==6.0.5"]),
    )
}

fn run(command: &mut Command) {
    let output = command.current_dir(tools::workspace()).output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{command:?}:\n{}", String::from_utf8_lossy(&text));
}

/// Checks each file with the script beside it.
fn check(test: &str, script: &str, files: &[PathBuf]) {
    let packages: Vec<_> = include_str!("../interop/requirements.txt").lines().collect();
    let Some(ip) = skip::unless(test, tools::on_path("unshare").and(tools::administration("ip"))) else {
        return;
    };
    let Some(python) = skip::unless(test, PythonEnvironment::with("clients", &packages)) else { return };
    let python = python.command();
    let klamm = node_process::binary().unwrap();
    for file in files {
        let mut command = Command::new("unshare");
        command.args(["--net", "--map-root-user", "sh", "-c", IN_NAMESPACE]).arg(&ip);
        command.arg(python.get_program()).arg(file.with_file_name(script));
        command.envs(python.get_envs().filter_map(|(name, value)| Some((name, value?))));
        run(command.arg("check").args([&klamm, file]));
    }
}

fn recordings(suffix: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(tools::workspace().join("tests/released")).unwrap();
    let files = entries.map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = files.filter(|file| file.to_string_lossy().ends_with(suffix)).collect();
    assert!(!files.is_empty(), "no recording ends with {suffix}");
    files.sort();
    files
}

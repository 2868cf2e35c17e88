//! Promises to users: this build opens the data of every released build, offers all of its interface, and behaves
//! as it did.
//!
//! Each release leaves an archive of a cluster's data, a list of commands, flags, metrics and routes, and a transcript in
//! `tests/released`, beside the scripts that check them. A folder `../shared/released` beside the checkout may have newer
//! releases.

use std::collections::BTreeMap;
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
    check("the_data_of_every_release_opens_whole", "cluster.py", ".tar.gz");
}

#[test]
fn the_interface_of_every_release_is_still_there() {
    check("the_interface_of_every_release_is_still_there", "interface.py", ".json");
}

#[test]
fn the_transcript_of_every_release_replays() {
    let test = "the_transcript_of_every_release_replays";
    let programs = tools::on_path("unshare").and(tools::on_path("openssl")).and(tools::administration("ip"));
    let Some(_) = skip::unless(test, programs) else { return };
    let Some(helm) = skip::unless(test, tools::conda_program("kubernetes-helm", "4.2.0")) else { return };
    let Some(python) = transcript_python(test) else { return };
    let transcripts = files_of_releases(".transcript");
    assert!(transcripts.len() >= 3, "transcripts are missing: {transcripts:?}");
    for transcript in transcripts {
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

/// Checks each file with that suffix by the script beside it.
fn check(test: &str, script: &str, suffix: &str) {
    let packages: Vec<_> = include_str!("../interop/requirements.txt").lines().collect();
    let Some(ip) = skip::unless(test, tools::on_path("unshare").and(tools::administration("ip"))) else {
        return;
    };
    let Some(python) = skip::unless(test, PythonEnvironment::with("clients", &packages)) else { return };
    let python = python.command();
    let klamm = node_process::binary().unwrap();
    let files = files_of_releases(suffix);
    assert!(files.len() >= 6, "releases are missing: {files:?}");
    for file in files {
        let mut command = Command::new("unshare");
        command.args(["--net", "--map-root-user", "sh", "-c", IN_NAMESPACE]).arg(&ip);
        command.arg(python.get_program()).arg(file.with_file_name(script));
        command.envs(python.get_envs().filter_map(|(name, value)| Some((name, value?))));
        run(command.arg("check").args([&klamm, &file]));
    }
}

/// One file for each release. That of the repository counts if both folders have one.
fn files_of_releases(suffix: &str) -> Vec<PathBuf> {
    let folders = ["../shared/released", "tests/released"].map(|folder| tools::workspace().join(folder));
    let entries = folders.iter().filter_map(|folder| fs::read_dir(folder).ok()).flatten().map(Result::unwrap);
    let by_name: BTreeMap<_, _> = entries.map(|entry| (entry.file_name(), entry.path())).collect();
    by_name.into_values().filter(|file| file.to_string_lossy().ends_with(suffix)).collect()
}

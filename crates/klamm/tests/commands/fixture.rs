//! The harness of `klamm-tests`, applied to the program of this package.

use std::fs::File;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use klamm_tests::process::{Process, server_command};
use klamm_tests::single_node::{SingleNode, poll};

pub(crate) fn klamm() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_klamm"));
    command.stdin(Stdio::null());
    command
}

/// The program, started by a shell after `limits`, such as a `ulimit`.
pub(crate) fn klamm_after(limits: &str) -> Command {
    let mut shell = Command::new("sh");
    shell.arg("-c").arg(format!(r#"{limits}; exec "$0" "$@""#)).arg(env!("CARGO_BIN_EXE_klamm"));
    shell
}

pub(crate) fn server(settings: &[(&str, &str)]) -> Command {
    server_command(klamm(), settings)
}

/// Starts a node with a new, empty `log`, and does not wait for it.
pub(crate) fn spawn_node(server: Command, log: &Path) -> Process {
    Process::spawn_node(server, File::create(log).unwrap()).unwrap()
}

/// Starts a node that is broker and controller, and waits until it is ready.
pub(crate) fn single_node(data: &Path) -> SingleNode {
    SingleNode::start(klamm(), data, &[]).unwrap()
}

pub(crate) fn ports<const N: usize>() -> [u16; N] {
    klamm_tests::ports::free_array().unwrap()
}

pub(crate) fn topic(bootstrap: &str, args: &[&str]) -> Output {
    klamm().arg("topic").args(args).arg("--bootstrap-server").arg(bootstrap).output().unwrap()
}

#[track_caller]
pub(crate) fn wait_for(what: &str, condition: impl FnMut() -> bool) {
    assert!(poll(condition), "timed out waiting for {what}");
}

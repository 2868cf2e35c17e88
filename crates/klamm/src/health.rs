//! `klamm health`: whether the node on this machine is ready, or else the clusters of `klamm dev`.

use std::io::{self, Write};
use std::process::ExitCode;

use crate::args::HealthArgs;
use crate::dev::running::{self, RunningCluster};
use crate::{EXIT_FAILED, EXIT_UNREACHABLE, complain, probe};

/// Where a node serves its health by default.
const USUAL: [&str; 2] = ["127.0.0.1:9190", "[::1]:9190"];

pub(crate) fn run(args: &HealthArgs) -> ExitCode {
    let addresses = args.admin.as_deref().map_or(USUAL.to_vec(), |address| vec![address]);
    let mut rejected = None;
    for address in addresses {
        match probe::readiness(address) {
            Ok(readiness) => {
                print(&readiness.text);
                return exit_code(readiness.is_ready);
            }
            Err(error) => rejected = rejected.or(Some((address, error))),
        }
    }
    let clusters = if args.admin.is_none() { running::clusters() } else { Vec::new() };
    if !clusters.is_empty() {
        let ready: Vec<bool> = clusters.iter().map(report).collect();
        return exit_code(!ready.contains(&false));
    }
    if let Some((address, error)) = rejected {
        let fix = if args.admin.is_some() {
            "check that the node runs, and that this is its klamm.admin.listener"
        } else {
            "start a cluster with `klamm dev`, or name a node's admin listener with --admin"
        };
        complain(&format!("{address} does not answer: {error}; {fix}"));
    }
    ExitCode::from(EXIT_UNREACHABLE)
}

/// Prints a line for each node, and returns whether all are ready.
fn report(cluster: &RunningCluster) -> bool {
    let mut is_ready = true;
    print(&format!("klamm dev at {}:", cluster.bootstrap));
    for (id, address) in (1..).zip(&cluster.admin_addresses) {
        let readiness = probe::readiness(address);
        is_ready &= readiness.as_ref().is_ok_and(|readiness| readiness.is_ready);
        let text = readiness.map_or_else(|_| "does not answer".to_owned(), |readiness| readiness.text);
        print(&format!("  node {id}: {text}"));
    }
    is_ready
}

/// If stdout is closed, the exit code still shows the result.
fn print(line: &str) {
    let _ = writeln!(io::stdout().lock(), "{line}");
}

fn exit_code(is_ready: bool) -> ExitCode {
    ExitCode::from(if is_ready { 0 } else { EXIT_FAILED })
}

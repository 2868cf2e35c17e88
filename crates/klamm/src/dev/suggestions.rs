//! The text printed when the cluster is ready: its address, and commands that can be pasted into a shell.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use klamm_cli::{DEFAULT_BROKER, shell_word};

use super::containers::HOST;
use super::layout::{Layout, NodePlan};

/// The nodes with their process ids, the console if it could start, and what to try.
pub(super) fn ready(
    layout: &Layout,
    processes: &[(u16, u32)],
    console: Option<SocketAddr>,
    after: Duration,
) -> String {
    let pids: BTreeMap<u16, u32> = processes.iter().copied().collect();
    let bootstrap = layout.bootstrap();
    let mut text = format!("ready after {} ms: bootstrap.servers={bootstrap}\n", after.as_millis());
    for node in layout.nodes() {
        let pid = pids.get(&node.id).copied().unwrap_or_default();
        let NodePlan { id, client_port, admin_port, log, .. } = node;
        let log = shell_word(&log.to_string_lossy());
        // Writing to a string does not fail.
        let _ = writeln!(
            text,
            "  node {id}  127.0.0.1:{client_port}  pid {pid}  http://127.0.0.1:{admin_port}/metrics  {log}"
        );
    }
    let registry = layout.registry_urls();
    if !registry.is_empty() {
        let _ = writeln!(text, "  schema.registry.url={registry}");
    }
    if let Some(line) = for_containers(layout.nodes()) {
        let _ = writeln!(text, "  in containers: {line}");
    }
    if let Some(address) = console {
        let _ = writeln!(text, "  console in the browser: http://{address}");
    }
    let program = std::env::current_exe().unwrap_or_else(|_| PathBuf::from("klamm"));
    let program = shell_word(&program.to_string_lossy());
    let replicas = layout.nodes().len().min(3);
    let _ = writeln!(text, "try, in another window:");
    if !bootstrap.split(',').any(|address| address == DEFAULT_BROKER) {
        let _ = writeln!(
            text,
            "  export KLAMM_BOOTSTRAP_SERVER={bootstrap}    # or commands go to {DEFAULT_BROKER}"
        );
    }
    let mut suggest = |verb: &str| {
        let _ = writeln!(text, "  {program} topic {verb} --bootstrap-server {bootstrap}");
    };
    suggest(&format!("create orders --partitions 3 --replication-factor {replicas} --if-not-exists"));
    suggest("produce orders --value 'the first'");
    suggest("consume orders --from beginning --follow");
    suggest("describe orders");
    // With fewer than three nodes, killing one loses the majority.
    if layout.nodes().len() >= 3 {
        let victim = processes.first().map_or(0, |(_, pid)| *pid);
        let _ = writeln!(
            text,
            "  kill -9 {victim}    # and describe the topic again: others lead what node 1 led"
        );
    }
    let _ = writeln!(text, "Ctrl-C stops all nodes; the data stays.");
    text
}

/// The addresses for clients in containers, if the nodes serve them.
fn for_containers(nodes: &[NodePlan]) -> Option<String> {
    let brokers = nodes.iter().map(|node| Some(format!("{HOST}:{}", node.container_port?)));
    let registries = nodes.iter().map(|node| Some(format!("http://{HOST}:{}", node.registry_port?)));
    let brokers = brokers.collect::<Option<Vec<_>>>()?.join(",");
    let registries = registries.collect::<Option<Vec<_>>>()?.join(",");
    Some(format!("bootstrap.servers={brokers} schema.registry.url={registries}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_one_word() {
        assert_eq!(shell_word("/usr/bin/klamm"), "/usr/bin/klamm");
        assert_eq!(shell_word("/my files/klamm"), "'/my files/klamm'");
        assert_eq!(shell_word("/Tom's/$x"), r"'/Tom'\''s/$x'");
    }
}

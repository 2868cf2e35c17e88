//! The CPU time and the steps that nodes spend on a steady load.

use std::collections::HashMap;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use serde::Serialize;
use tokio::time::Instant;

use crate::machine;

/// The steps are those of all nodes together, for one record.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Usage {
    pub(crate) node_cores: f64,
    pub(crate) client_cores: f64,
    /// The cores that the host of a virtual machine gave to others, although this machine had work for them.
    stolen_cores: f64,
    pub(crate) switches: f64,
    /// The context switches in which a thread began to wait.
    waits: f64,
    /// The calls of `read`, `write` and their variants. The kernel does not count `recv` and `send` among them.
    reads: f64,
    writes: f64,
    /// Those of the whole network namespace, and so of the client too.
    tcp_segments: f64,
}

struct Counters {
    at: Instant,
    node_cpu: f64,
    client_cpu: f64,
    stolen_cpu: f64,
    /// The voluntary and the other context switches of each thread.
    threads: HashMap<PathBuf, [f64; 2]>,
    reads: f64,
    writes: f64,
    tcp_segments: f64,
}

/// Blocks for `time`, in which `rate` records a second pass. It misses the switches of threads that end meanwhile.
pub(crate) fn watch(nodes: &[u32], client: u32, time: Duration, rate: u32) -> anyhow::Result<Usage> {
    let before = Counters::read(nodes, client)?;
    std::thread::sleep(time.saturating_sub(before.at.elapsed()));
    let after = Counters::read(nodes, client)?;
    let seconds = (after.at - before.at).as_secs_f64();
    let records = seconds * f64::from(rate);
    let mut waits = 0.0;
    let mut preemptions = 0.0;
    for (thread, now) in &after.threads {
        let earlier = before.threads.get(thread).copied().unwrap_or_default();
        waits += now[0] - earlier[0];
        preemptions += now[1] - earlier[1];
    }
    Ok(Usage {
        node_cores: (after.node_cpu - before.node_cpu) / seconds,
        client_cores: (after.client_cpu - before.client_cpu) / seconds,
        stolen_cores: (after.stolen_cpu - before.stolen_cpu) / seconds,
        switches: (waits + preemptions) / records,
        waits: waits / records,
        reads: (after.reads - before.reads) / records,
        writes: (after.writes - before.writes) / records,
        tcp_segments: (after.tcp_segments - before.tcp_segments) / records,
    })
}

impl Counters {
    fn read(nodes: &[u32], client: u32) -> anyhow::Result<Self> {
        let mut counters = Self {
            at: Instant::now(),
            node_cpu: machine::cpu_of(nodes)?,
            client_cpu: machine::cpu_of(&[client])?,
            stolen_cpu: machine::stolen()?,
            threads: HashMap::new(),
            reads: 0.0,
            writes: 0.0,
            tcp_segments: sent_segments(&fs::read_to_string("/proc/net/snmp")?).unwrap_or(f64::NAN),
        };
        for pid in nodes {
            let io = fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
            counters.reads += field(&io, "syscr:");
            counters.writes += field(&io, "syscw:");
            for entry in fs::read_dir(format!("/proc/{pid}/task"))? {
                let path = entry?.path().join("status");
                let Ok(status) = fs::read_to_string(&path) else { continue };
                let names = ["voluntary_ctxt_switches:", "nonvoluntary_ctxt_switches:"];
                counters.threads.insert(path, names.map(|name| field(&status, name)));
            }
        }
        Ok(counters)
    }
}

/// NaN if the kernel does not count it.
fn field(text: &str, name: &str) -> f64 {
    text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap_or(f64::NAN)
}

fn sent_segments(snmp: &str) -> Option<f64> {
    let mut lines = snmp.lines().filter(|line| line.starts_with("Tcp:"));
    let column = lines.next()?.split(' ').position(|name| name == "OutSegs")?;
    lines.next()?.split(' ').nth(column)?.parse().ok()
}

impl std::fmt::Display for Usage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { node_cores, client_cores, stolen_cores, switches, waits, reads, writes, tcp_segments } =
            self;
        write!(f, "cores: nodes {node_cores:.3}, client {client_cores:.3}, stolen {stolen_cores:.3}; ")?;
        write!(f, "per record: {switches:.2} switches ({waits:.2} waits), ")?;
        write!(f, "{reads:.2} reads, {writes:.2} writes, {tcp_segments:.2} TCP segments")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_found_by_their_names() {
        assert_eq!(field("nonvoluntary:\t3\nvoluntary:\t7\n", "voluntary:"), 7.0);
        assert!(field("", "syscr:").is_nan());
        assert_eq!(sent_segments("Ip: 1\nTcp: InSegs OutSegs\nTcp: 4 5\n"), Some(5.0));
    }
}

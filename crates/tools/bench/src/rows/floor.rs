//! The least work of a row: bare programs in place of the nodes and the client.

use std::fs;
use std::path::PathBuf;
use std::process::Child;

use anyhow::{Context, ensure};
use klamm_tests::ports;

use super::consume::wait_listening;
use super::{BARE, Entry, Run};
use crate::load::{Found, Produce, Sample, bare_line, measured, this_program};

/// The options of a bare node stand in place of the topic's settings.
pub(super) const SEGMENTS: Entry =
    Entry { name: "bare, syncs each partition", topic: &[("--design", "segments")], replicas: 3, ..BARE };
pub(super) const JOURNAL: Entry =
    Entry { name: "bare, syncs a journal", topic: &[("--design", "journal")], ..SEGMENTS };
pub(super) const ONE_FILE: Entry =
    Entry { name: "bare, syncs one file for all", topic: &[("--design", "one-file")], ..SEGMENTS };
pub(super) const CACHED: Entry = Entry { name: "bare, no sync", topic: &[], ..SEGMENTS };

/// A leader and its followers, which end with their client.
pub(super) struct Chain {
    /// The leader is the last.
    nodes: Vec<Node>,
}

struct Node {
    port: String,
    directory: PathBuf,
    process: Child,
}

impl Chain {
    pub(super) fn start(run: &Run<'_>, entry: &Entry, partitions: i32) -> anyhow::Result<Self> {
        let count = usize::try_from(entry.replicas)?;
        let mut nodes: Vec<Node> = Vec::new();
        for port in ports::free(count)?.iter().map(u16::to_string) {
            let is_relay = count > 1 && nodes.len() + 1 == count;
            let mut arguments = vec![if is_relay { "relay" } else { "sink" }, &port];
            arguments.extend(nodes.iter().filter(|_| is_relay).map(|node| node.port.as_str()));
            arguments.extend(entry.topic.iter().flat_map(|(name, value)| [*name, *value]));
            let directory = run.bed.disk_of(nodes.len()).join(format!("bare-{port}"));
            let mut command = this_program(&arguments, Some(&directory))?;
            let process = command.args(["--partitions", &partitions.to_string()]).spawn()?;
            wait_listening(&port)?;
            nodes.push(Node { port, directory, process });
        }
        Ok(Self { nodes })
    }

    /// Runs the bare client `verb` against the leader, with the size of records and its other arguments.
    pub(super) fn measure(
        self,
        verb: &str,
        record_size: usize,
        arguments: &[&dyn ToString],
        read: impl FnOnce(&str) -> anyhow::Result<Found>,
    ) -> anyhow::Result<Sample> {
        let leader = &self.nodes.last().context("no bare node")?.port;
        let mut command = this_program(&[verb, leader, &record_size.to_string()], None)?;
        command.args(arguments.iter().map(|argument| argument.to_string()));
        let pids: Vec<u32> = self.nodes.iter().map(|node| node.process.id()).collect();
        let sample = measured(&mut command, &pids, record_size, read);
        for mut node in self.nodes.into_iter().rev() {
            let status = node.process.wait()?;
            ensure!(status.success(), "a bare node: {status}");
            fs::remove_dir_all(node.directory)?;
        }
        sample
    }
}

/// The batches of `load` through one leader, with as many in flight as all partitions have together.
pub(super) fn produce(
    run: &Run<'_>,
    entry: &Entry,
    partitions: i32,
    load: &Produce,
) -> anyhow::Result<Sample> {
    let in_flight = u64::from(load.in_flight) * u64::from(load.connections) * u64::try_from(partitions)?;
    let arguments: [&dyn ToString; _] = [&load.batch_size, &in_flight, &load.records, &load.codec];
    let read = |text: &str| bare_line(text, load.record_size);
    Chain::start(run, entry, partitions)?.measure("send", load.record_size, &arguments, read)
}

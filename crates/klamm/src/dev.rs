//! `klamm dev`: a cluster on this machine, with one process per node.
//!
//! Each node runs `klamm server` in its own process group, so that Ctrl-C reaches only this process. This process
//! holds the other end of the nodes' standard input. A node stops in order when that is closed, so the nodes always
//! end with this process, even if it crashes. With `--ephemeral`, one node runs in this process instead.

pub(crate) mod containers;
mod ephemeral;
mod error;
mod layout;
mod locked_path;
mod node;
mod output;
mod ports;
pub(crate) mod running;
mod saved;
mod suggestions;

use std::io::{self, Write};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use klamm_console::ConsoleOptions;
use klamm_node::StopReason;

use crate::args::DevArgs;
use crate::{console, probe};
pub(crate) use error::DevError;
use layout::Layout;
use node::{Ended, RunningNode};
use output::print_text;

/// How often the nodes are polled while they start, while they stop, and in between.
const TICK: Duration = Duration::from_millis(50);
const STOPPING_TICK: Duration = Duration::from_millis(10);
const RUNNING_TICK: Duration = Duration::from_millis(500);
/// A killed node is restarted after this time, which is long enough to watch the others take over.
const REVIVE_AFTER: Duration = Duration::from_secs(5);
/// How long nodes may take to become ready before this prints repeatedly what they wait for.
const PATIENCE: Duration = Duration::from_secs(15);
/// How long nodes may take to stop before they are killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(40);

/// Runs the cluster until the user stops it.
///
/// # Errors
/// If the cluster cannot run.
pub(crate) fn run(args: &DevArgs) -> Result<(), DevError> {
    if args.ephemeral {
        return ephemeral::run(&args.set);
    }
    if let Some(cluster) = running::in_dir(&args.data) {
        return Err(DevError::Running {
            dir: args.data.clone(),
            bootstrap: cluster.bootstrap,
            pid: cluster.pid,
        });
    }
    let console = console::options_of_dev(args).map_err(DevError::Console)?;
    let stop = klamm_node::stop_requests()?;
    let layout = Layout::plan(args)?;
    if let Some(address) = args.containers {
        let ports = layout.nodes().iter().flat_map(|node| [node.container_port, node.registry_port]);
        containers::relay(address, ports.flatten())?;
    }
    if cfg!(debug_assertions) {
        // A closed stderr is no reason to stop the cluster.
        let _ =
            writeln!(io::stderr(), "this build is for trying; build with --release to serve or to measure");
    }
    print_text(&layout.head())?;
    let announced = running::announce(&layout);
    if let Err(error) = &announced {
        print_text(&format!("`klamm health` finds this cluster only with --admin: {error}\n"))?;
    }
    let mut cluster = DevCluster { nodes: Vec::new(), stop };
    for plan in layout.nodes() {
        let node = RunningNode::start(plan).map_err(|source| DevError::Start { node: plan.id, source })?;
        cluster.nodes.push(node);
    }
    let outcome = cluster.live(&layout, &console);
    let stopped = cluster.stop_all();
    outcome.and(stopped)
}

#[expect(clippy::disallowed_methods, reason = "the one place that reads the clock for the cluster")]
fn now() -> Instant {
    Instant::now()
}

struct DevCluster {
    nodes: Vec<RunningNode>,
    stop: Receiver<StopReason>,
}

impl DevCluster {
    /// Waits until all nodes are ready, then watches them until the user stops the cluster.
    fn live(&mut self, layout: &Layout, console: &ConsoleOptions) -> Result<(), DevError> {
        let started = now();
        if !self.wait_until_ready(started)? {
            return Ok(());
        }
        let nodes: Vec<(u16, u32)> = self.nodes.iter().map(|node| (node.plan.id, node.pid())).collect();
        let console = match console::start_on_free_port(console, &layout.bootstrap()) {
            Ok(address) => Some(address),
            Err(error) => {
                print_text(&format!("{error}\n"))?;
                None
            }
        };
        print_text(&suggestions::ready(layout, &nodes, console, now().duration_since(started)))?;
        while !self.stop_wanted(RUNNING_TICK) {
            self.revive()?;
        }
        Ok(())
    }

    /// Waits at most `patience`, and returns whether the user wants to stop the cluster.
    fn stop_wanted(&self, patience: Duration) -> bool {
        !matches!(self.stop.recv_timeout(patience), Err(RecvTimeoutError::Timeout))
    }

    /// Waits until all nodes are ready. Returns `false` if the user stops the cluster first.
    fn wait_until_ready(&mut self, started: Instant) -> Result<bool, DevError> {
        let mut next_word = started + PATIENCE;
        loop {
            let mut waiting = Vec::new();
            for node in &mut self.nodes {
                if let Some(ended) = node.ended()? {
                    return Err(ended.into_error(&node.plan));
                }
                match probe::readiness(&format!("127.0.0.1:{}", node.plan.admin_port)) {
                    Ok(readiness) if readiness.is_ready => {}
                    Ok(readiness) => waiting.push((node.plan.id, readiness.text)),
                    Err(_) => waiting.push((node.plan.id, "it does not answer yet".to_owned())),
                }
            }
            if waiting.is_empty() {
                return Ok(true);
            }
            if now() >= next_word {
                next_word += PATIENCE;
                for (id, text) in waiting {
                    print_text(&format!("node {id} is not ready: {text}\n"))?;
                }
            }
            if self.stop_wanted(TICK) {
                return Ok(false);
            }
        }
    }

    /// Reports nodes that have ended, and restarts them a little later.
    fn revive(&mut self) -> Result<(), DevError> {
        for node in &mut self.nodes {
            if let Some(since) = node.down_since {
                if now().duration_since(since) < REVIVE_AFTER {
                    continue;
                }
                let id = node.plan.id;
                *node =
                    RunningNode::start(&node.plan).map_err(|source| DevError::Start { node: id, source })?;
                print_text(&format!("node {id} runs again, as process {}\n", node.pid()))?;
            } else if let Some(Ended { status, .. }) = node.ended()? {
                node.down_since = Some(now());
                let (id, seconds) = (node.plan.id, REVIVE_AFTER.as_secs());
                print_text(&format!(
                    "node {id} has ended ({status}); it will be started again in {seconds} s\n"
                ))?;
            }
        }
        Ok(())
    }

    /// Stops all nodes in order and in parallel. Kills those that take too long, or all of them at a second request.
    fn stop_all(mut self) -> Result<(), DevError> {
        let started = now();
        print_text("\nstopping\n")?;
        self.nodes.iter_mut().for_each(RunningNode::ask_to_stop);
        loop {
            let mut left = 0;
            for node in &mut self.nodes {
                if node.down_since.is_none() && node.ended()?.is_none() {
                    left += 1;
                }
            }
            if left == 0 {
                break;
            }
            let asked_again = self.stop.try_recv().is_ok();
            if asked_again || now().duration_since(started) > STOP_TIMEOUT {
                print_text(&format!("killing {left} nodes that have not stopped\n"))?;
                self.nodes.iter_mut().for_each(RunningNode::kill);
                break;
            }
            thread::sleep(STOPPING_TICK);
        }
        let millis = now().duration_since(started).as_millis();
        Ok(print_text(&format!("stopped after {millis} ms; the data stays\n"))?)
    }
}

//! The thread that notices stuck work, gives up the affected role, and finally ends the process.
//!
//! [`klamm_replica::watchdog`] has the rules. This thread has a runtime of its own, and waits for no other thread.

pub(crate) mod health;
mod waits;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_broker::broker::Broker;
use klamm_control::ControlConfig;
use klamm_controller::ControllerSupervision;
use klamm_os::ThreadProgress;
use klamm_replica::watchdog::{Peers, Pending, SAMPLE_MS, Verdict, Watchdog, Work};
use klamm_rpc::{NodeAddress, ProbeOutcome, probe_node};
use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::error::NodeError;
use crate::monitoring::log_writer;
use crate::roles::broker::Runtimes;
use health::Health;
use waits::{Threads, WATCHDOG_THREAD};

/// How many brokers are asked whether they are stalled too.
const PEERS_MAX: usize = 6;
/// How long each may take to respond, and for how long its response counts.
const SURVEY_TIME: Duration = Duration::from_millis(700);
/// How many locked partitions a message names.
const PARTITIONS_MAX: usize = 5;

/// The roles that are running.
#[derive(Clone, Default)]
pub(crate) struct Watched {
    pub(crate) controller: Option<ControllerSupervision>,
    pub(crate) broker: Option<Arc<Broker>>,
}

/// Starts the watchdog, which ends when the result is dropped.
pub(crate) fn start(
    runtimes: &Runtimes,
    config: &ControlConfig,
    health: Arc<Health>,
) -> Result<watch::Sender<Watched>, NodeError> {
    let rules = match config.silence_timeout_ms {
        Some(timeout_ms) => Watchdog::new(timeout_ms, 0),
        None => {
            Watchdog::new(ControlConfig::default().silence_timeout_ms.unwrap_or(0), config.session_timeout_ms)
        }
    };
    let Runtimes { liveness, control, data } = runtimes.clone();
    let canaries = [(Work::LivenessTasks, liveness), (Work::ControlTasks, control), (Work::DataTasks, data)];
    let canaries = canaries.map(|(work, runtime)| Canary { work, runtime, task: None, steps: 0 });
    let task = WatchdogTask {
        rules,
        canaries,
        health,
        progress: Vec::new(),
        survey: None,
        fence: None,
        successor: None,
    };
    let (sender, watched) = watch::channel(Watched::default());
    let started = Builder::new_current_thread().enable_all().build().and_then(|runtime| {
        std::thread::Builder::new()
            .name(WATCHDOG_THREAD.to_owned())
            .spawn(move || runtime.block_on(task.run(watched)))
    });
    started.map(|_| sender).map_err(|source| NodeError::System { what: "start the watchdog", source })
}

/// An empty task that waits in the queue of a runtime, like its real ones.
struct Canary {
    work: Work,
    runtime: Handle,
    task: Option<JoinHandle<()>>,
    steps: u64,
}

struct WatchdogTask {
    rules: Watchdog,
    canaries: [Canary; 3],
    health: Arc<Health>,
    /// As of the last sample.
    progress: Vec<ThreadProgress>,
    /// The last answers of the peers, while there is something to decide.
    survey: Option<(Instant, Peers)>,
    /// Why the broker asks to be fenced.
    fence: Option<&'static str>,
    /// The voter that was last asked to take over during this stall.
    successor: Option<NodeAddress>,
}

impl WatchdogTask {
    async fn run(mut self, watched: watch::Receiver<Watched>) {
        while watched.has_changed().is_ok() {
            let roles = watched.borrow().clone();
            self.sample(&roles);
            self.publish_stuck_work(&roles);
            self.act(&roles).await;
            drop(roles);
            sleep(Duration::from_millis(SAMPLE_MS.into())).await;
        }
    }

    fn sample(&mut self, roles: &Watched) {
        let before = std::mem::replace(&mut self.progress, klamm_os::thread_progress());
        let mut pending = Vec::new();
        for canary in &mut self.canaries {
            canary.steps += u64::from(canary.task.take_if(|task| task.is_finished()).is_some());
            pending.push(Pending { work: canary.work, id: 0, steps: canary.steps });
        }
        if let Some(controller) = &roles.controller {
            pending.push(Pending { work: Work::Decisions, id: 0, steps: controller.steps() });
            pending.extend(controller.poll_log().map(|steps| Pending {
                work: Work::MetadataLog,
                id: 0,
                steps,
            }));
        }
        if let Some(broker) = &roles.broker {
            let queues = (0..).zip(broker.flush_progress());
            pending.extend(
                queues.filter_map(|(id, steps)| Some(Pending { work: Work::FlushQueue, id, steps: steps? })),
            );
            let busy = self.progress.iter().filter(|thread| thread.is_in_operation || thread.is_reading);
            pending.extend(busy.map(|thread| Pending {
                work: if thread.is_in_operation { Work::Operation } else { Work::Read },
                id: thread.id,
                steps: thread.steps,
            }));
        }
        let mut threads = None;
        let read_threads = || Threads {
            states: klamm_os::thread_states(),
            before: &before,
            now: &self.progress,
            has_stalled_disk: roles.broker.as_ref().is_some_and(|broker| broker.has_stalled_disk()),
        };
        self.rules.on_sample(&pending, |one| threads.get_or_insert_with(read_threads).wait_of(one));
        // These wake threads, so they come after the look at their states.
        for canary in &mut self.canaries {
            canary.task.get_or_insert_with(|| canary.runtime.spawn(async {}));
        }
        self.health.0.lock().is_stalled = self.rules.is_stalled();
    }

    fn publish_stuck_work(&self, roles: &Watched) {
        let stuck: Vec<_> = self.rules.stuck().iter().map(ToString::to_string).collect();
        let stuck = Some(stuck.join("; ")).filter(|stuck| !stuck.is_empty());
        if stuck == self.health.stuck_work() {
            return;
        }
        if let Some(stuck) = &stuck {
            let locked = roles.broker.iter().flat_map(|broker| broker.locked_partitions());
            let locked_partitions: Vec<_> = locked.take(PARTITIONS_MAX).map(|at| at.to_string()).collect();
            tracing::error!(stuck, ?locked_partitions, "this node makes no progress");
        } else {
            tracing::info!("this node makes progress again");
        }
        self.health.0.lock().stuck_work = stuck;
    }

    async fn act(&mut self, roles: &Watched) {
        let is_due = self.rules.verdict(Peers { working: 1, ..Peers::default() }) != Verdict::default();
        self.survey.take_if(|_| !is_due);
        let is_surveyed = is_due && self.survey.is_none_or(|(at, _)| at.elapsed() >= SURVEY_TIME);
        if is_surveyed {
            let peers = survey(roles).await;
            if self.survey.replace((Instant::now(), peers)).is_none() && peers.share_the_cause() {
                tracing::warn!(
                    ?peers,
                    "most other nodes are stalled too, so this one keeps running; look for a common cause"
                );
            }
        }
        let verdict = self.survey.map(|(_, peers)| self.rules.verdict(peers)).unwrap_or_default();
        self.health.0.lock().is_dead = verdict.is_dead;
        if verdict.exits {
            tracing::error!(
                stuck = self.health.stuck_work(),
                "this node is still stuck; exiting so that it is restarted"
            );
            log_writer::flush();
            std::process::exit(1);
        }
        if let Some(broker) = &roles.broker {
            self.fence_broker(broker, verdict);
        }
        self.successor.take_if(|_| !verdict.resigns_controller);
        if let Some(controller) =
            roles.controller.as_ref().filter(|_| verdict.resigns_controller && is_surveyed)
            && let Ok(Some(successor)) =
                timeout(Duration::from_millis(SAMPLE_MS.into()), controller.resign()).await
            && self.successor.replace(successor.clone()).as_ref() != Some(&successor)
        {
            tracing::warn!(%successor, "this controller makes no progress; another voter takes over");
        }
    }

    fn fence_broker(&mut self, broker: &Broker, verdict: Verdict) {
        broker.set_in_doubt(self.rules.may_fence_broker());
        let fence = if self.rules.on_hung_disk(broker.hung_disk()) {
            Some("a hung disk blocks this broker; it is fenced until the disk responds")
        } else {
            verdict.fences_broker.then_some("this broker makes no progress; it is fenced until it does")
        };
        if std::mem::replace(&mut self.fence, fence) == fence {
            return;
        }
        broker.lifecycle().set_hung(fence.is_some());
        match fence {
            Some(reason) => tracing::warn!("{reason}"),
            None => tracing::info!("this broker is no longer blocked, and asks to be unfenced"),
        }
    }
}

/// Asks the nodes that could take over. A node whose liveness thread is stuck accepts the connection and stays silent.
async fn survey(roles: &Watched) -> Peers {
    let brokers = roles.broker.iter().flat_map(|broker| broker.other_brokers());
    let mut addresses: Vec<_> = brokers.take(PEERS_MAX).collect();
    if let Some(controller) = roles.controller.as_ref().filter(|_| addresses.is_empty()) {
        addresses = controller.other_voters();
    }
    let mut peers = Peers::default();
    for outcome in join_all(addresses.iter().map(|address| probe_node(address, SURVEY_TIME))).await {
        match outcome {
            ProbeOutcome::Answered { is_stalled: true, .. } | ProbeOutcome::Silent => peers.stalled += 1,
            ProbeOutcome::Answered { .. } | ProbeOutcome::Closed => peers.working += 1,
            ProbeOutcome::Foreign => peers.unknown += 1,
            ProbeOutcome::Unreachable => {}
        }
    }
    peers
}

//! `klamm cluster health`.

use std::collections::BTreeSet;
use std::io::Write;
use std::time::Duration;

use klamm_client::duration::seconds;
use klamm_client::status::{AddingReplicas, DiskSpace, MIN_ISR_SETTING, PartitionCounts, min_isr};
use klamm_client::{
    Admin, BrokerAlarm, BrokerAlarms, ClientError, ClusterDescription, ConfigEntry, LogDirDescription,
    LogDirs, QuorumDescription, Reassignment, TopicSummary,
};
use klamm_types::{AlarmSeverity, BrokerId};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::{complain, say};
use crate::clock::{now, shown};
use crate::exit::{Exit, Failure};
use crate::output::columns::printable;
use crate::output::{Format, json};
use crate::session::{ConnectArgs, FormatArgs};

/// The polling interval of `--wait` and `--watch`.
const TICK: Duration = Duration::from_millis(200);
/// How often `--wait` says what it waits for. A second fault would otherwise keep an operator waiting in vain.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);

/// Options of the check.
///
/// Exit codes: 0 no problems; 1 problems, which are listed; 3 no broker responds.
#[derive(Debug, clap::Args)]
pub struct HealthArgs {
    /// Repeat the check and print changes; end with Ctrl-C.
    #[arg(long)]
    watch: bool,
    /// Wait up to this long until there are no problems: seconds, or a duration such as 10m.
    #[arg(long, value_name = "DURATION", value_parser = seconds(0..=u32::MAX), conflicts_with = "watch")]
    wait: Option<u32>,
    /// The minimum number of brokers.
    #[arg(long, value_name = "N")]
    brokers: Option<usize>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// One look, in JSON.
#[derive(Clone, PartialEq, Debug, Serialize)]
struct HealthRow {
    healthy: bool,
    cluster_id: String,
    active_controller: Option<i32>,
    brokers: usize,
    fenced_brokers: Vec<i32>,
    partitions: usize,
    leaderless_partitions: usize,
    under_replicated_partitions: usize,
    /// The problems, one sentence each.
    problems: Vec<String>,
}

/// The data on which the check is based.
struct Seen {
    cluster: ClusterDescription,
    quorum: QuorumDescription,
    topics: Vec<TopicSummary>,
    log_dirs: LogDirs,
    alarms: BrokerAlarms,
    reassignments: Vec<Reassignment>,
}

/// The moves of all partitions but those that are below `min.insync.replicas` until their new replicas are in sync.
async fn harmless_moves(admin: &Admin, topics: &[TopicSummary]) -> Result<Vec<Reassignment>, ClientError> {
    let mut moves = admin.list_reassignments().await?;
    let names: BTreeSet<_> = moves.iter().map(|one| one.partition.topic.to_string()).collect();
    if names.is_empty() {
        return Ok(moves);
    }
    let settings = ConfigEntry::of_topics(admin, &Vec::from_iter(names), &[MIN_ISR_SETTING]).await?;
    let mut refusing = BTreeSet::new();
    for topic in topics.iter().map(|topic| &topic.view) {
        let Some(minimum) = settings.get(&topic.name).and_then(|entries| min_isr(entries)) else { continue };
        let below = topic.partitions.iter().filter(|view| view.is_under_min_isr(minimum));
        refusing.extend(below.map(|view| (topic.name.as_str(), view.partition)));
    }
    moves.retain(|one| !refusing.contains(&(one.partition.topic.as_str(), one.partition.partition)));
    Ok(moves)
}

impl Seen {
    async fn look(admin: &Admin) -> Result<Self, Failure> {
        let cluster = admin.describe_cluster().await?;
        let active: Vec<BrokerId> =
            cluster.brokers.iter().filter(|broker| !broker.is_fenced).map(|broker| broker.id).collect();
        let quorum = QuorumDescription::survey(admin).await?;
        let topics = admin.list_topics().await?;
        let (log_dirs, alarms) =
            tokio::join!(admin.describe_log_dirs(&active, None), BrokerAlarm::of_brokers(admin, &active));
        // The reassignments are needed so that replicas that are being added do not count as missing.
        let is_lacking =
            topics.iter().flat_map(|topic| &topic.view.partitions).any(|view| view.is_under_replicated());
        let reassignments = if is_lacking && quorum.leader.is_some() {
            harmless_moves(admin, &topics).await.unwrap_or_default()
        } else {
            Vec::new()
        };
        Ok(Self { cluster, quorum, topics, log_dirs, alarms, reassignments })
    }

    fn classify(&self, brokers_min: Option<usize>) -> HealthRow {
        let fenced: Vec<i32> =
            self.cluster.brokers.iter().filter(|broker| broker.is_fenced).map(|broker| broker.id.0).collect();
        let brokers = self.cluster.brokers.len() - fenced.len();
        let partitions = PartitionCounts::new(
            self.topics.iter().map(|topic| &topic.view),
            &AddingReplicas::new(&self.reassignments),
        );
        let mut problems = Vec::new();
        if self.quorum.leader.is_none() {
            problems.push("no controller is active; `klamm cluster quorum` shows the voters".to_owned());
        }
        for voter in self.quorum.voters.iter().filter(|voter| self.quorum.is_down(voter)) {
            problems.push(format!("voter {} of the metadata quorum does not respond", voter.id));
        }
        problems.extend(fenced.iter().map(|id| {
            format!("broker {id} is fenced: it is down, cut off, blocked by a hung disk, or was just started")
        }));
        if let Some(wanted) = brokers_min.filter(|wanted| brokers < *wanted) {
            problems.push(format!("{brokers} brokers are active, expected at least {wanted}"));
        }
        for (count, what, flag) in [
            (partitions.offline, "have no leader", "--unavailable"),
            (partitions.under_replicated, "lack in-sync replicas", "--under-replicated"),
        ] {
            if count > 0 {
                problems.push(format!("{count} partitions {what}; `klamm partition list {flag}` shows them"));
            }
        }
        for (broker, dirs) in &self.log_dirs {
            match dirs {
                Ok(dirs) => problems.extend(dirs.iter().filter_map(|dir| problem_of(*broker, dir))),
                Err(error) => {
                    problems.push(format!("broker {broker} does not report its log directories: {error}"));
                }
            }
        }
        problems.extend(self.alarm_problems());
        HealthRow {
            healthy: problems.is_empty(),
            cluster_id: self.cluster.cluster_id.clone(),
            active_controller: self.quorum.leader.map(|id| id.0),
            brokers,
            fenced_brokers: fenced,
            partitions: partitions.total,
            leaderless_partitions: partitions.offline,
            under_replicated_partitions: partitions.under_replicated,
            problems,
        }
    }

    fn alarm_problems(&self) -> Vec<String> {
        let is_listed = |id| self.log_dirs.iter().any(|(broker, dirs)| *broker == id && dirs.is_err());
        let mut problems = Vec::new();
        for (broker, alarms) in &self.alarms {
            match alarms {
                Ok(alarms) => problems.extend(
                    alarms
                        .iter()
                        .filter(|alarm| alarm.severity != AlarmSeverity::Warning)
                        .map(|alarm| format!("broker {broker}: {} [{}]", alarm.message, alarm.code)),
                ),
                Err(_) if is_listed(*broker) => {}
                Err(error) => problems.push(format!("broker {broker} does not report its alarms: {error}")),
            }
        }
        problems
    }
}

fn problem_of(broker: BrokerId, dir: &LogDirDescription) -> Option<String> {
    let path = &dir.path;
    if let Some(error) = &dir.error {
        return Some(format!("directory {path} of broker {broker} is out of service: {error}"));
    }
    let (total, free) = (dir.total_bytes?, dir.usable_bytes?);
    let is_full = DiskSpace::new(total, free) == DiskSpace::Full;
    is_full.then(|| format!("the disk of {path} of broker {broker} is full: {} MiB are free", free >> 20))
}

pub(super) async fn run(args: &HealthArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let deadline = Instant::now() + Duration::from_secs(args.wait.unwrap_or(0).into());
    if args.watch {
        return watch(args, stdout).await;
    }
    let mut progress_at = Instant::now() + PROGRESS_INTERVAL;
    loop {
        let looked = look(args).await;
        let is_done = looked.as_ref().is_ok_and(|row| row.healthy) || Instant::now() >= deadline;
        if is_done {
            let row = looked?;
            print(args, &row, stdout)?;
            return Ok(if row.healthy { Exit::Done } else { Exit::Failed });
        }
        if Instant::now() >= progress_at {
            progress_at = Instant::now() + PROGRESS_INTERVAL;
            let problem = looked.map_or_else(
                |failure| failure.to_string(),
                |row| row.problems.into_iter().next().unwrap_or_default(),
            );
            say(&format!("still waiting: {}; if this does not change, run `klamm why`", printable(&problem)));
        }
        sleep(TICK).await;
    }
}

/// Use a new connection each time, since a broker may have gone down since the last check.
async fn look(args: &HealthArgs) -> Result<HealthRow, Failure> {
    Ok(Seen::look(&args.connect.admin().await?).await?.classify(args.brokers))
}

async fn watch(args: &HealthArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let mut last = None;
    loop {
        match look(args).await {
            Ok(row) if last.as_ref() != Some(&row) => {
                if args.format.format() == Format::Table {
                    write!(stdout, "{} ", shown(Some(now())))?;
                }
                print(args, &row, stdout)?;
                stdout.flush()?;
                last = Some(row);
            }
            Ok(_) => {}
            Err(failure @ Failure::Client(_)) => {
                if last.take().is_some() {
                    say(&format!("at {}:", shown(Some(now()))));
                    complain(&failure);
                }
            }
            Err(failure) => return Err(failure),
        }
        sleep(5 * TICK).await;
    }
}

fn print(args: &HealthArgs, row: &HealthRow, stdout: &mut impl Write) -> std::io::Result<()> {
    if args.format.format() == Format::Json {
        return json::line(stdout, row);
    }
    let verdict = if row.healthy { "healthy" } else { "NOT HEALTHY" };
    let HealthRow { cluster_id, brokers, partitions, .. } = row;
    writeln!(stdout, "{verdict}: cluster {cluster_id}, {brokers} brokers, {partitions} partitions")?;
    row.problems.iter().try_for_each(|problem| writeln!(stdout, "  {problem}"))
}

#[cfg(test)]
mod tests {
    use klamm_client::BrokerDescription;
    use klamm_types::{Alarm, AlarmCode, Offset};

    use super::*;

    fn seen(fenced: bool, log_dirs: LogDirs) -> Seen {
        let broker = |id, is_fenced| BrokerDescription {
            id: BrokerId(id),
            host: "h".to_owned(),
            port: 1,
            rack: None,
            is_fenced,
        };
        Seen {
            cluster: ClusterDescription {
                cluster_id: "c".to_owned(),
                controller: Some(BrokerId(1)),
                brokers: vec![broker(1, false), broker(2, fenced)],
            },
            quorum: QuorumDescription {
                leader: Some(BrokerId(1)),
                leader_epoch: 1,
                high_watermark: Offset(1),
                voters: Vec::new(),
                observers: Vec::new(),
                nodes: Vec::new(),
            },
            topics: Vec::new(),
            log_dirs,
            alarms: Vec::new(),
            reassignments: Vec::new(),
        }
    }

    fn dir(usable_bytes: u64) -> LogDirDescription {
        let path = "/data".to_owned();
        LogDirDescription {
            path,
            error: None,
            total_bytes: Some(100 << 30),
            usable_bytes: Some(usable_bytes),
            replicas: Vec::new(),
        }
    }

    #[test]
    fn an_alarm_of_a_broker_is_a_problem_unless_it_is_a_warning() {
        let alarms = [
            (AlarmCode::DefaultsDiffer, "has another retention"),
            (AlarmCode::ReplicaOffline, "t-0 is offline"),
            (AlarmCode::Overloaded, "is busy"),
        ];
        let alarms = alarms.map(|(code, message)| BrokerAlarm::from(Alarm::new(code, message.to_owned())));
        let seen = Seen { alarms: vec![(BrokerId(2), Ok(alarms.into()))], ..seen(false, Vec::new()) };
        assert_eq!(seen.classify(None).problems, ["broker 2: t-0 is offline [replica-offline]"]);
    }

    #[test]
    fn problems_are_reported() {
        let well = seen(false, vec![(BrokerId(1), Ok(vec![dir(50 << 30)]))]).classify(Some(2));
        assert!(well.healthy && well.problems.is_empty(), "{well:?}");
        let full = seen(false, vec![(BrokerId(1), Ok(vec![dir(1 << 30)]))]).classify(None);
        assert_eq!(full.problems, ["the disk of /data of broker 1 is full: 1024 MiB are free"]);
        let fenced = seen(true, Vec::new()).classify(Some(2));
        assert_eq!((fenced.fenced_brokers.as_slice(), fenced.problems.len()), (&[2][..], 2), "{fenced:?}");
    }
}

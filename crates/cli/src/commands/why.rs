//! `klamm why`.

mod group;
mod syncs;
mod topic;

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use klamm_client::why::{DiskLimits, Facts, Finding, MANUAL_PAGE, Remedy, Severity, Step};
use klamm_client::{Admin, ClusterVersions, TopicView};
use klamm_types::{AlarmCode, BrokerId, RebalanceHistory, TopicName, TopicPartition};
use serde::Serialize;

use crate::clock::{duration, now, shown};
use crate::exit::{Exit, Failure};
use crate::input::places::PartitionArg;
use crate::output::columns::printable;
use crate::output::{Format, json, say};
use crate::session::{ConnectArgs, FormatArgs};

/// The node versions are left out if they take longer than the findings.
const VERSIONS_TIMEOUT: Duration = Duration::from_millis(1_800);
const REBALANCES_SHOWN_MAX: usize = 10;

/// What to explain.
///
/// It only reads, and needs no quorum. Exit codes: 0 no findings, or only notices; 1 findings; 3 no broker responds.
#[derive(Debug, clap::Args)]
pub struct WhyArgs {
    /// TOPIC, the partition TOPIC-N, group/NAME or node/ID; without it, the whole cluster. topic/NAME is never taken
    /// for a partition.
    #[arg(value_name = "SUBJECT", value_parser = subject)]
    subject: Option<Subject>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

#[derive(Clone, Debug)]
enum Subject {
    /// Only the cluster knows whether `orders-0` is a partition or a topic.
    PartitionOrTopic(TopicPartition, Option<TopicName>),
    Topic(TopicName),
    Group(String),
    Node(BrokerId),
}

impl Subject {
    /// Whether it is `broker`, or has a replica there.
    fn is_on(&self, broker: BrokerId, topics: &[Arc<TopicView>]) -> bool {
        let find = |name: &TopicName| topics.iter().find(|topic| topic.name == name.as_str());
        let has_topic = |name: &TopicName| {
            find(name).is_some_and(|topic| topic.partitions.iter().any(|one| one.replicas.contains(&broker)))
        };
        match self {
            Self::PartitionOrTopic(at, name) => match find(&at.topic).and_then(|t| t.partition(at.partition))
            {
                Some(partition) => partition.replicas.contains(&broker),
                None => name.as_ref().is_some_and(has_topic),
            },
            Self::Topic(name) => has_topic(name),
            Self::Group(_) => false,
            Self::Node(id) => *id == broker,
        }
    }
}

fn subject(text: &str) -> Result<Subject, String> {
    match text.split_once('/') {
        Some(("group", name)) if !name.is_empty() => Ok(Subject::Group(name.to_owned())),
        Some(("node", id)) => {
            id.parse().map(|id| Subject::Node(BrokerId(id))).map_err(|_| "a node's id is a number".to_owned())
        }
        Some(("topic", name)) => TopicName::new(name).map(Subject::Topic).map_err(|error| error.to_string()),
        _ => match (text.parse(), TopicName::new(text).ok()) {
            (Ok(PartitionArg(at)), name) => Ok(Subject::PartitionOrTopic(at, name)),
            (Err(_), Some(name)) => Ok(Subject::Topic(name)),
            (Err(_), None) => Err("write TOPIC, TOPIC-N, group/NAME or node/ID".to_owned()),
        },
    }
}

/// A finding, in JSON.
#[derive(Serialize)]
struct FindingRow<'a> {
    code: &'a str,
    is_failing: bool,
    what: &'a str,
    since_timestamp_ms: Option<i64>,
    evidence: &'a [String],
    /// The advice and the remedies in one line.
    advice: String,
    remedies: Vec<RemedyRow<'a>>,
    command: &'a str,
    nodes: Vec<i32>,
}

#[derive(Serialize)]
struct RemedyRow<'a> {
    condition: Option<&'a str>,
    cost: Option<&'a str>,
    steps: Vec<StepRow<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum StepRow<'a> {
    Act(&'a str),
    Run(&'a str),
}

pub(super) async fn run(args: &WhyArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let (exit, upgrade) = tokio::join!(
        Box::pin(explain(admin.clone(), args, stdout)),
        Box::pin(unfinished_upgrade(&admin, args))
    );
    let exit = exit?;
    // Mixed versions are no finding: a script may wait for exit code 0 before it upgrades the next node.
    match (upgrade, args.format.format()) {
        (Some(note), Format::Table) => writeln!(stdout, "note: {note}")?,
        (Some(note), Format::Json) => say(&note),
        (None, _) => {}
    }
    Ok(exit)
}

async fn unfinished_upgrade(admin: &Admin, args: &WhyArgs) -> Option<String> {
    if !matches!(args.subject, None | Some(Subject::Node(_))) {
        return None;
    }
    let apart = Admin::new(admin.cluster().apart());
    tokio::time::timeout(VERSIONS_TIMEOUT, ClusterVersions::describe(&apart))
        .await
        .ok()?
        .ok()?
        .unfinished_upgrade()
}

async fn explain(admin: Admin, args: &WhyArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let topics: Vec<_> = admin.list_topics().await?.into_iter().map(|topic| Arc::new(topic.view)).collect();
    let find = |name: &TopicName| topics.iter().find(|topic| topic.name == name.as_str());
    // The watch runs beside the search for findings, so that it does not add to the command's time limit.
    let watch = DiskLimits::watch(admin.cluster().apart());
    let may_note =
        matches!(args.format.format(), Format::Table) && !matches!(args.subject, Some(Subject::Group(_)));
    let watching = may_note.then(|| tokio::spawn(watch));
    let mut history = RebalanceHistory::default();
    let (name, findings) = match &args.subject {
        None => {
            ("the cluster".to_owned(), Facts::collect(&admin, topics.clone(), 0, now()).await?.findings())
        }
        Some(Subject::Node(id)) => (format!("node {id}"), of_node(&admin, topics.clone(), *id).await?),
        Some(Subject::PartitionOrTopic(at, _))
            if find(&at.topic).is_some_and(|topic| topic.partition(at.partition).is_some()) =>
        {
            (at.to_string(), Box::pin(topic::of_partition(&admin, &topics, at)).await?)
        }
        Some(Subject::Topic(name) | Subject::PartitionOrTopic(_, Some(name))) if find(name).is_some() => {
            (format!("topic {name}"), Box::pin(topic::of_topic(&admin, &topics, name)).await?)
        }
        Some(Subject::Topic(name) | Subject::PartitionOrTopic(_, Some(name)))
            if Box::pin(group::exists(&admin, name.as_str())).await =>
        {
            return Err(Failure::GroupForTopic { name: name.clone() });
        }
        Some(Subject::PartitionOrTopic(at, _)) => {
            let hint = "`klamm topic describe` shows the partitions that exist and that you may see";
            return Err(Failure::Usage { message: format!("there is no partition {at}"), hint });
        }
        Some(Subject::Topic(name)) => {
            let hint = "choose one of `klamm topic list`, or write group/NAME or node/ID";
            return Err(Failure::Usage { message: format!("topic {name} does not exist"), hint });
        }
        Some(Subject::Group(name)) => {
            let findings;
            (findings, history) = Box::pin(group::findings(&admin, &topics, name)).await?;
            (format!("group {}", printable(name)), findings)
        }
    };
    match args.format.format() {
        Format::Json => findings.iter().try_for_each(|finding| json::line(stdout, &row(finding)))?,
        Format::Table if findings.is_empty() => {
            writeln!(stdout, "nothing is wrong with {name}")?;
            say_unchecked(args.subject.as_ref());
            let mut limits = match watching {
                Some(watching) => watching.await.unwrap_or_default(),
                None => DiskLimits::default(),
            };
            limits
                .retain_brokers(|broker| args.subject.as_ref().is_none_or(|one| one.is_on(broker, &topics)));
            syncs::print(&limits, stdout)?;
        }
        Format::Table => findings.iter().try_for_each(|finding| print(finding, stdout))?,
    }
    if matches!(args.format.format(), Format::Table) {
        print_rebalances(&history, stdout)?;
    }
    Ok(if findings.iter().all(Finding::is_notice) { Exit::Done } else { Exit::Failed })
}

/// Says what "nothing is wrong" does not cover.
fn say_unchecked(subject: Option<&Subject>) {
    match subject {
        None | Some(Subject::Node(_)) => say(
            "consumer lag, rebalances and open transactions were not checked; if a consumer is stuck, run \
             `klamm why group/NAME` or `klamm why TOPIC`",
        ),
        Some(Subject::Topic(_) | Subject::PartitionOrTopic(..)) => {
            say("its consumers were not checked; if one is behind, run `klamm why group/NAME`");
        }
        Some(Subject::Group(_)) => {}
    }
}

fn print_rebalances(history: &RebalanceHistory, out: &mut impl Write) -> io::Result<()> {
    if !history.recent.is_empty() {
        writeln!(out, "recent rebalances:")?;
    }
    for one in history.recent.iter().take(REBALANCES_SHOWN_MAX) {
        writeln!(out, "  {}  {}", shown(Some(one.at)), printable(&one.to_string()))?;
    }
    Ok(())
}

async fn of_node(admin: &Admin, topics: Vec<Arc<TopicView>>, id: BrokerId) -> Result<Vec<Finding>, Failure> {
    let facts = Facts::collect(admin, topics, 0, now()).await?;
    let mut findings = facts.findings();
    findings.retain(|finding| finding.nodes.is_empty() || finding.nodes.contains(&id));
    let is_voter = facts.quorum.iter().flat_map(|quorum| &quorum.voters).any(|voter| voter.id == id);
    if findings.is_empty() && !is_voter && facts.cluster.brokers.iter().all(|broker| broker.id != id) {
        return Err(super::node::unknown(id));
    }
    Ok(findings)
}

/// The findings about `group`, about the partitions that are `wanted`, about their brokers, and about the whole cluster.
async fn concerning(
    admin: &Admin,
    topics: &[Arc<TopicView>],
    group: Option<&str>,
    wanted: impl Fn(&str, i32) -> bool,
) -> Result<Vec<Finding>, Failure> {
    let narrow = |topic: &Arc<TopicView>| {
        let partitions =
            topic.partitions.iter().filter(|view| wanted(&topic.name, view.partition.0)).cloned().collect();
        Arc::new(TopicView { name: topic.name.clone(), partitions, ..**topic })
    };
    let topics = topics.iter().map(narrow).filter(|topic| !topic.partitions.is_empty()).collect();
    let facts = Facts::collect_about(admin, topics, group, now()).await?;
    let replicas = || facts.topics.iter().flat_map(|topic| &topic.partitions).flat_map(|view| &view.replicas);
    let mut findings = facts.findings();
    findings.retain(|finding| {
        finding.nodes.is_empty() || replicas().any(|broker| finding.nodes.contains(broker))
    });
    Ok(findings)
}

fn row(finding: &Finding) -> FindingRow<'_> {
    FindingRow {
        code: &finding.code,
        is_failing: finding.severity == Severity::Failing,
        what: &finding.what,
        since_timestamp_ms: finding.since.map(|since| since.0),
        evidence: &finding.evidence,
        advice: finding.advice_text().replace('\n', " "),
        remedies: finding.remedies.iter().map(remedy_row).collect(),
        command: &finding.command,
        nodes: finding.nodes.iter().map(|node| node.0).collect(),
    }
}

fn remedy_row(remedy: &Remedy) -> RemedyRow<'_> {
    let steps = remedy.steps.iter().map(|step| match step {
        Step::Act(act) => StepRow::Act(act),
        Step::Run(command) => StepRow::Run(command),
    });
    RemedyRow { condition: remedy.condition.as_deref(), cost: remedy.cost.as_deref(), steps: steps.collect() }
}

/// The cost comes before the steps, so that the operator reads it in time.
fn print_remedy(remedy: &Remedy, out: &mut impl Write) -> io::Result<()> {
    let cost = printable(remedy.shown_cost());
    match &remedy.condition {
        Some(condition) => writeln!(out, "  choice    if {}\n    cost    {cost}", printable(condition))?,
        None => writeln!(out, "  remedy    {cost}")?,
    }
    remedy.steps.iter().zip(1..).try_for_each(|(step, number)| match step {
        Step::Act(act) => writeln!(out, "   {number:>2}. do   {}", printable(act)),
        Step::Run(command) => writeln!(out, "   {number:>2}. run  {}", printable(command)),
    })
}

/// Findings quote what clients and operators have chosen, which must not control the terminal.
fn print(finding: &Finding, out: &mut impl Write) -> io::Result<()> {
    writeln!(out, "{}: {}", printable(&finding.code), printable(&finding.what))?;
    if let Some(since) = finding.since {
        let ago = u64::try_from(now().millis_since(since)).unwrap_or(0);
        writeln!(out, "  since     {} ({} ago)", shown(Some(since)), duration(ago))?;
    }
    finding.evidence.iter().try_for_each(|line| writeln!(out, "  evidence  {}", printable(line)))?;
    if !finding.advice.is_empty() {
        writeln!(out, "  advice    {}", printable(&finding.advice))?;
    }
    finding.remedies.iter().try_for_each(|remedy| print_remedy(remedy, out))?;
    let command = Step::Run(finding.command.clone());
    if !finding.remedies.iter().any(|remedy| remedy.steps.contains(&command)) {
        writeln!(out, "  command   {}", printable(&finding.command))?;
    }
    let alarm = AlarmCode::from_name(&finding.code);
    if let Some(metric) = alarm.and_then(AlarmCode::metric) {
        writeln!(out, "  metric    {metric}")?;
    }
    writeln!(out, "  manual    {MANUAL_PAGE}#{}", printable(&finding.code))?;
    if let Some(page) = alarm.map(AlarmCode::page).filter(|page| *page != MANUAL_PAGE) {
        writeln!(out, "  see also  {page}")?;
    }
    Ok(())
}

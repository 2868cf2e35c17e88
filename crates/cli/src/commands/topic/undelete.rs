//! `klamm topic undelete`.

use std::io::Write;
use std::time::Duration;

use klamm_client::duration::seconds;
use klamm_client::undelete::{self, DRAIN_SECONDS, Outcome, Plan};
use klamm_client::{
    Admin, ClientError, DeletedTopic, Isolation, OffsetSpec, TopicView, TrashAdmin, UndeleteRequest,
};
use klamm_protocol::ErrorCode;
use klamm_types::{Timestamp, TopicId, TopicName, TopicPartition};
use serde::Serialize;

use super::{say, trash};
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::input::ask::ConfirmArgs;
use crate::output::{Format, json};
use crate::session::{ConnectArgs, FormatArgs};

/// The topic to bring back.
#[derive(Debug, clap::Args)]
pub struct UndeleteArgs {
    /// Name that the topic had.
    name: TopicName,
    /// Bring it back under this name.
    #[arg(long = "as", value_name = "NEW")]
    new_name: Option<TopicName>,
    /// Id of the topic, if several of this name were deleted; by default the one deleted last.
    #[arg(long)]
    id: Option<TopicId>,
    /// Bring back what is left, even if that loses acknowledged records.
    #[arg(long)]
    accept_loss: bool,
    /// If a new topic has the name, put that one aside under this name. Default without --as: NAME-interim.
    #[arg(long, value_name = "OTHER")]
    aside: Option<TopicName>,
    /// Pause writes to such a topic for at most this long, until its running groups have finished it: seconds, or a
    /// duration such as 1m.
    #[arg(long, value_name = "DURATION", value_parser = seconds(0..=80_u64), default_value_t = DRAIN_SECONDS)]
    drain: u64,
    /// Do not bring back the ACLs that were removed with the topic.
    #[arg(long)]
    keep_acls: bool,
    /// Only show what would be restored.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// The topic that is back, in JSON.
#[derive(Serialize)]
struct UndeletedRow<'a> {
    topic: &'a str,
    topic_id: String,
    deleted_as: &'a str,
    partitions: usize,
    /// Unknown if an earlier request has brought the topic back.
    incomplete_partitions: Option<usize>,
    /// The new name of the topic that had taken the name.
    put_aside_as: Option<&'a str>,
    /// The groups that may have records left in that topic, if that is known.
    unfinished_groups: Option<&'a [String]>,
    retention_paused_until: Option<i64>,
    dry_run: bool,
}

impl UndeletedRow<'_> {
    fn print(&self, format: Format, stdout: &mut impl Write) -> Result<(), Failure> {
        let Self { topic, deleted_as, .. } = self;
        match format {
            Format::Json => json::line(stdout, self)?,
            Format::Table if self.dry_run => {
                writeln!(stdout, "{deleted_as} can come back; nothing was changed")?;
            }
            Format::Table if topic == deleted_as => writeln!(stdout, "{topic} is back")?,
            Format::Table => writeln!(stdout, "{deleted_as} is back as {topic}")?,
        }
        Ok(())
    }
}

pub(super) async fn run(args: &UndeleteArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let name = &args.name;
    let listed = trash::load(&admin).await?;
    let candidates = trash::named(&listed, name.as_str(), args.id);
    let Some((topic, older)) = candidates.split_last() else {
        return not_in_trash(&admin, args, stdout).await;
    };
    if !older.is_empty() {
        say(&format!(
            "this is the {name} that was deleted last; --id chooses one of the {} before it",
            older.len()
        ));
        for one in candidates.iter().rev().take(5) {
            let at = clock::shown(one.deleted_at);
            say(&format!("  --id={} was deleted at {at}; partitions: {}", one.id, one.partitions));
        }
    }
    let mut plan = Box::pin(planned(&admin, args, topic)).await?;
    let mut result = Box::pin(carry_out(&admin, args, &plan)).await?;
    // A producer may have created the name since the plan was made.
    if matches!(&result, Err(ClientError::Api(refused)) if refused.code == ErrorCode::TopicAlreadyExists) {
        plan = Box::pin(planned(&admin, args, topic)).await?;
        result = Box::pin(carry_out(&admin, args, &plan)).await?;
    }
    let outcome = result.map_err(|error| refusal(name, &plan, error))?;
    let new_name = args.new_name.as_ref().unwrap_or(name);
    let mut id = topic.id;
    if let Some(outcome) = &outcome {
        note_next_steps(&plan, outcome);
        let view = outcome.view.as_ref().map_err(|error| leaderless(new_name.as_str(), error))?;
        id = view.topic_id.into();
        if topic.incomplete_partitions > 0 {
            say(&format!(
                "{} of its {} partitions may lack records",
                topic.incomplete_partitions, topic.partitions
            ));
        }
        if args.accept_loss {
            note_open_transactions(&admin, new_name, view).await;
        }
    }
    let row = UndeletedRow {
        topic: new_name.as_str(),
        topic_id: id.to_string(),
        deleted_as: name.as_str(),
        partitions: topic.partitions,
        incomplete_partitions: Some(topic.incomplete_partitions),
        put_aside_as: plan.request.aside_name.as_deref(),
        unfinished_groups: outcome.as_ref().and_then(|outcome| outcome.unfinished_groups.as_deref()),
        retention_paused_until: outcome.as_ref().and_then(|outcome| outcome.retention_pause).map(|end| end.0),
        dry_run: args.dry_run,
    };
    row.print(args.format.format(), stdout)?;
    Ok(Exit::Done)
}

async fn planned(admin: &Admin, args: &UndeleteArgs, topic: &DeletedTopic) -> Result<Plan, Failure> {
    let name = &args.name;
    let request = UndeleteRequest {
        new_name: args.new_name.as_ref().unwrap_or(name).to_string(),
        aside_name: args.aside.as_ref().map(ToString::to_string),
        accept_loss: args.accept_loss,
        keeps_acls: args.keep_acls,
    };
    let mut plan = Plan::new(admin, topic.clone(), request).await?;
    // A script without --yes gets the topic back with no permission added.
    let is_unattended = !args.dry_run && !args.confirm.is_possible();
    if is_unattended && plan.gives_access() && !plan.needs_removed_acls(admin).await {
        plan.request.keeps_acls = true;
    }
    // Otherwise a repeated command would replace the topic that it has brought back with an older one.
    if args.id.is_none() && plan.displaces_undeleted(admin).await? {
        return Err(Failure::Impossible {
            message: format!("{} exists, and has come back from the trash itself", plan.request.new_name),
            hint: "to put it aside for another deleted one, choose that with --id; or use --as NEW",
        });
    }
    Ok(plan)
}

/// Says what the plan does, and applies it unless this is a dry run. The inner error is the cluster's.
async fn carry_out(
    admin: &Admin,
    args: &UndeleteArgs,
    plan: &Plan,
) -> Result<Result<Option<Outcome>, ClientError>, Failure> {
    if let Err(error) = plan.check(admin).await {
        return Ok(Err(error));
    }
    for sentence in plan.effects().iter().chain(&plan.warnings()) {
        say(sentence);
    }
    if args.dry_run {
        return Ok(Ok(None));
    }
    if plan.gives_access() {
        let hint = "--yes gives these users access; to refuse it, use --keep-acls for a removed ACL, and `klamm acl remove` for a newer one";
        args.confirm.confirm(&args.connect, "give these users access?", hint)?;
    }
    if !plan.memberless_groups.is_empty() {
        let hint =
            "stop the consumers of the groups without members, repeat this with --yes, and start them again";
        args.confirm.confirm(
            &args.connect,
            "are the consumers of the groups without members stopped?",
            hint,
        )?;
    }
    Ok(Box::pin(plan.apply(admin, Duration::from_secs(args.drain))).await.map(Some))
}

pub(super) fn note_retention_pause(name: &str, end: Option<Timestamp>) {
    if end.is_some() {
        let end = clock::shown(end);
        say(&format!("Retention by time pauses in {name} until {end}, or until you lower its retention.ms."));
    }
}

fn note_next_steps(plan: &Plan, outcome: &Outcome) {
    note_retention_pause(&plan.request.new_name, outcome.retention_pause);
    let Some(aside) = &plan.request.aside_name else { return };
    say(&format!(
        "The records that were sent meanwhile are in {aside}. A group that did not begin at its start has skipped the first ones."
    ));
    match outcome.unfinished_groups.as_deref() {
        Some([]) => {}
        Some(groups) => say(&format!(
            "These groups have not finished {aside}: {}. Let them read it too; their positions in it are kept.",
            groups.join(", ")
        )),
        None => {
            say(&format!("Its groups cannot be listed; `klamm group describe` shows their lag in {aside}."));
        }
    }
}

/// The command may be repeated because its response was lost. Only the id shows whether a topic that exists is
/// the deleted one.
async fn not_in_trash(admin: &Admin, args: &UndeleteArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let name = &args.name;
    let new_name = args.new_name.as_ref().unwrap_or(name).as_str();
    let existing = undelete::find(admin, new_name).await?;
    match (existing.map(|topic| (TopicId(topic.topic_id.0), topic.partitions.len())), args.id) {
        (Some((id, partitions)), Some(wanted)) if id.is_same_topic(wanted) => {
            undelete::wait_for_leaders(admin, new_name, id)
                .await
                .map_err(|error| leaderless(new_name, &error))?;
            let row = UndeletedRow {
                topic: new_name,
                topic_id: id.to_string(),
                deleted_as: name.as_str(),
                partitions,
                incomplete_partitions: None,
                put_aside_as: None,
                unfinished_groups: None,
                retention_paused_until: None,
                dry_run: false,
            };
            row.print(args.format.format(), stdout)?;
            Ok(Exit::Done)
        }
        (Some((id, _)), None) => Err(Failure::Impossible {
            message: format!(
                "{new_name} exists with the id {id}, and no deleted {name} is left in the trash"
            ),
            hint: match TrashAdmin::new(admin.clone()).facts(new_name, id).await {
                Ok(facts) if !facts.is_undeleted => trash::LIST_HINT,
                _ => "an earlier undelete may have brought it back; `klamm topic describe` shows its records",
            },
        }),
        (_, wanted) => {
            let id = wanted.map(|id| format!(" with the id {id}")).unwrap_or_default();
            Err(Failure::Impossible {
                message: format!("the trash has no topic {name}{id}"),
                hint: trash::LIST_HINT,
            })
        }
    }
}

fn leaderless(name: &str, error: &ClientError) -> Failure {
    Failure::Impossible {
        message: format!("{name} is back, but not all its partitions have a leader yet: {error}"),
        hint: "`klamm why` says what they wait for",
    }
}

fn refusal(name: &TopicName, plan: &Plan, error: ClientError) -> Failure {
    let ClientError::Api(refused) = &error else { return error.into() };
    let hint = match refused.code {
        ErrorCode::TopicAlreadyExists | ErrorCode::InvalidTopicException if plan.interim.is_some() => {
            "--aside chooses another name for the new topic, and --as for the deleted one"
        }
        ErrorCode::TopicAuthorizationFailed if plan.interim.is_some() => {
            "a new topic has the name; to put it aside, you also need Read and DescribeConfigs on it, and Create and Write on the name of --aside"
        }
        ErrorCode::PolicyViolation => "ask an administrator, whose undelete also brings the ACLs back",
        ErrorCode::TopicAlreadyExists | ErrorCode::InvalidTopicException => {
            "--as NEW chooses another name, and --aside OTHER moves a topic that has it"
        }
        ErrorCode::EligibleLeadersNotAvailable => {
            "--accept-loss brings back what is left, and loses the rest"
        }
        ErrorCode::BrokerNotAvailable => {
            "start it; if it is gone, --accept-loss brings back what is left, and loses the rest"
        }
        ErrorCode::UnknownTopicId => trash::LIST_HINT,
        _ => return Failure::of_topic(name, error),
    };
    Failure::Impossible { message: format!("topic {name}: {}", refused.text()), hint }
}

/// Names the partitions with an open transaction. Its marker may be among the lost records, and it then holds
/// back consumers with `read_committed`.
async fn note_open_transactions(admin: &Admin, name: &TopicName, view: &TopicView) {
    let latest = |one: &klamm_client::PartitionView| {
        (TopicPartition::new(name.clone(), one.partition), OffsetSpec::Latest)
    };
    let queries: Vec<_> = view.partitions.iter().map(latest).collect();
    let ends = admin.cluster().offsets(&queries, Isolation::ReadUncommitted).await;
    let stable = admin.cluster().offsets(&queries, Isolation::ReadCommitted).await;
    for (at, end) in &ends {
        if let (Ok(end), Some(Ok(stable))) = (end, stable.get(at))
            && stable.offset < end.offset
        {
            say(&format!("a transaction is open in {at}; `klamm txn why {at}` says whether it hangs"));
        }
    }
}

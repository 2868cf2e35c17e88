//! `klamm topic undelete`.

use std::io::Write;

use klamm_client::{Admin, ClientError, Isolation, OffsetSpec, TopicView, TrashAdmin};
use klamm_protocol::ErrorCode;
use klamm_types::{TopicId, TopicName, TopicPartition};
use serde::Serialize;

use super::{say, trash};
use crate::exit::{Exit, Failure};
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
}

impl UndeletedRow<'_> {
    fn print(&self, format: Format, stdout: &mut impl Write) -> Result<(), Failure> {
        let Self { topic, deleted_as, .. } = self;
        match format {
            Format::Json => json::line(stdout, self)?,
            Format::Table if topic == deleted_as => writeln!(stdout, "{topic} is back")?,
            Format::Table => writeln!(stdout, "{deleted_as} is back as {topic}")?,
        }
        Ok(())
    }
}

pub(super) async fn run(args: &UndeleteArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let name = &args.name;
    let new_name = args.new_name.as_ref().unwrap_or(name);
    let listed = trash::load(&admin).await?;
    let candidates = trash::named(&listed, name.as_str(), args.id);
    let Some((topic, older)) = candidates.split_last() else {
        return not_in_trash(&admin, args, stdout).await;
    };
    let undeleted = TrashAdmin::new(admin.clone()).undelete(topic, new_name.as_str(), args.accept_loss).await;
    undeleted.map_err(|error| refusal(name, error))?;
    if !older.is_empty() {
        say(&format!(
            "this is the {name} that was deleted last; --id chooses one of the {} before it",
            older.len()
        ));
    }
    let mut waited = admin.wait_for_leaders(new_name.as_str()).await;
    // If a complete replica is down, the election waits for it about as long as one operation may take. So
    // the command waits a second time.
    if waited.is_err() {
        say("still waiting for the leaders of its partitions");
        waited = admin.wait_for_leaders(new_name.as_str()).await;
    }
    let view = waited.map_err(|error| Failure::Impossible {
        message: format!("{new_name} is back, but not all its partitions have a leader yet: {error}"),
        hint: "`klamm why` says what they wait for",
    })?;
    let row = UndeletedRow {
        topic: new_name.as_str(),
        topic_id: topic.id.to_string(),
        deleted_as: name.as_str(),
        partitions: topic.partitions,
        incomplete_partitions: Some(topic.incomplete_partitions),
    };
    row.print(args.format.format(), stdout)?;
    if topic.incomplete_partitions > 0 {
        say(&format!(
            "{} of its {} partitions may lack records",
            topic.incomplete_partitions, topic.partitions
        ));
        note_open_transactions(&admin, new_name, &view).await;
    }
    Ok(Exit::Done)
}

/// The command may be repeated because its response was lost. Only the id shows whether a topic that exists is
/// the deleted one.
async fn not_in_trash(admin: &Admin, args: &UndeleteArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let name = &args.name;
    let new_name = args.new_name.as_ref().unwrap_or(name).as_str();
    let topics = admin.cluster().metadata(Some(&[new_name.to_owned()])).await?.topics;
    let existing = topics.iter().find(|topic| topic.error_code == 0);
    match (existing.map(|topic| (TopicId(topic.topic_id.0), topic.partitions.len())), args.id) {
        (Some((id, partitions)), Some(wanted)) if id == wanted => {
            let row = UndeletedRow {
                topic: new_name,
                topic_id: id.to_string(),
                deleted_as: name.as_str(),
                partitions,
                incomplete_partitions: None,
            };
            row.print(args.format.format(), stdout)?;
            Ok(Exit::Done)
        }
        (Some((id, _)), None) => Err(Failure::Impossible {
            message: format!(
                "{new_name} exists with the id {id}, and no deleted {name} is left in the trash"
            ),
            hint: "an earlier undelete may have brought it back; `klamm topic describe` shows its records",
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

fn refusal(name: &TopicName, error: ClientError) -> Failure {
    let ClientError::Api(refused) = &error else { return error.into() };
    let hint = match refused.code {
        ErrorCode::TopicAlreadyExists | ErrorCode::InvalidTopicException => "--as NEW chooses another name",
        ErrorCode::EligibleLeadersNotAvailable => {
            "--accept-loss brings back what is left, and loses the rest"
        }
        ErrorCode::BrokerNotAvailable => {
            "start it; if it is gone, --accept-loss brings back what is left, and loses the rest"
        }
        ErrorCode::UnknownTopicId => trash::LIST_HINT,
        _ => return Failure::of_topic(name, error),
    };
    Failure::Impossible {
        message: format!("topic {name}: {}", refused.message.as_deref().unwrap_or_default()),
        hint,
    }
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

//! `kafka-topics.sh`.

use std::ffi::OsString;
use std::io::Write;

use klamm_client::{Admin, ApiError, ClientError, NewTopic, TopicSummary};
use klamm_protocol::ErrorCode;
use klamm_types::BrokerId;

use super::connect::Connect;
use super::patterns::Pattern;
use super::{Ended, parse};
use crate::exit::Exit;
use crate::session::block_on;

mod describe;

/// Create, delete, describe, or change a topic.
#[derive(Debug, clap::Parser)]
#[command(name = "kafka-topics.sh", infer_long_args = true)]
struct Args {
    #[command(flatten)]
    connect: Connect,
    #[command(flatten)]
    action: Action,
    /// The topic; a regular expression, except to create one.
    #[arg(long)]
    topic: Option<String>,
    /// The id of the topic to describe.
    #[arg(long)]
    topic_id: Option<String>,
    /// How many partitions the topic gets, or grows to.
    #[arg(long, allow_hyphen_values = true)]
    partitions: Option<i32>,
    /// How many replicas each partition gets.
    #[arg(long, allow_hyphen_values = true)]
    replication_factor: Option<i16>,
    /// The brokers of each partition, as 1:2,2:3.
    #[arg(long, value_parser = assignment)]
    replica_assignment: Option<Assignment>,
    /// A setting of a new topic, as name=value; may be repeated.
    #[arg(long, value_parser = super::properties::property)]
    config: Vec<(String, String)>,
    /// Do nothing if the topic exists.
    #[arg(long)]
    if_not_exists: bool,
    /// Do nothing if the topic does not exist.
    #[arg(long)]
    if_exists: bool,
    /// Leave out internal topics.
    #[arg(long)]
    exclude_internal: bool,
    #[command(flatten)]
    filter: describe::Filter,
    /// Accepted without effect, since the server chooses the page size.
    #[arg(long, hide = true)]
    partition_size_limit_per_response: Option<u32>,
}

/// The action; exactly one of them.
#[derive(Clone, Copy, Debug, clap::Args)]
struct Action {
    /// List all topics.
    #[arg(long)]
    list: bool,
    /// Describe topics.
    #[arg(long)]
    describe: bool,
    /// Create a topic.
    #[arg(long)]
    create: bool,
    /// Add partitions.
    #[arg(long)]
    alter: bool,
    /// Delete topics.
    #[arg(long)]
    delete: bool,
}

#[derive(Clone, Debug)]
struct Assignment(Vec<Vec<BrokerId>>);

fn assignment(text: &str) -> Result<Assignment, &'static str> {
    let brokers = |partition: &str| partition.split(':').map(|id| id.trim().parse().map(BrokerId)).collect();
    let partitions: Result<Vec<Vec<BrokerId>>, _> = text.split(',').map(brokers).collect();
    partitions.map(Assignment).map_err(|_| "brokers are numbers, as in 1:2,2:3")
}

/// Prints an error to stdout, like this tool.
fn failed(message: &str) -> Ended {
    Ended::out(format!("Error while executing topic command : {message}"))
}

fn rejected(error: &ClientError) -> Ended {
    match error {
        ClientError::Api(error) => failed(error.text()),
        error => failed(&error.to_string()),
    }
}

pub(super) fn run(arguments: &[OsString], stdout: &mut impl Write) -> Result<Exit, Ended> {
    let args: Args = parse(arguments)?;
    let Action { list, describe, create, alter, delete } = args.action;
    if [list, describe, create, alter, delete].iter().filter(|is_set| **is_set).count() != 1 {
        let actions = "--list, --describe, --create, --alter or --delete";
        return Err(Ended::err(format!("Command must include exactly one action: {actions}")));
    }
    block_on(async {
        let admin = args.connect.admin().await.map_err(|ended| match ended {
            Ended::Message { out: _, err } => failed(&err),
            other => other,
        })?;
        if create {
            return self::create(&args, &admin, stdout).await;
        }
        let found = matching(&args, &admin).await?;
        if list {
            found.iter().try_for_each(|topic| writeln!(stdout, "{}", topic.view.name))?;
        } else if describe {
            describe::run(args.filter, &admin, found, stdout).await?;
        } else if alter {
            self::alter(&args, &admin, &found).await?;
        } else {
            let names: Vec<String> = found.into_iter().map(|topic| topic.view.name).collect();
            for (_, result) in admin.delete_topics(&names).await.map_err(|error| rejected(&error))? {
                result.map_err(|error| failed(error.text()))?;
            }
        }
        Ok(Exit::Done)
    })
}

/// The topics that the command is about.
async fn matching(args: &Args, admin: &Admin) -> Result<Vec<TopicSummary>, Ended> {
    let mut topics = admin.list_topics().await.map_err(|error| rejected(&error))?;
    topics.retain(|topic| !(args.exclude_internal && topic.view.is_internal));
    if let Some(id) = &args.topic_id {
        topics.retain(|topic| topic.view.topic_id.to_string() == *id);
        return match topics.as_slice() {
            [] if !args.if_exists => Err(failed(&format!("TopicId '{id}' does not exist as expected"))),
            _ => Ok(topics),
        };
    }
    let Some(text) = &args.topic else {
        let needs_one = args.action.alter || args.action.delete;
        return if needs_one { Err(Ended::err("Missing required argument \"[topic]\"")) } else { Ok(topics) };
    };
    let pattern = Pattern::new(text)?;
    topics.retain(|topic| pattern.matches(&topic.view.name));
    let may_be_none = args.action.list || args.if_exists;
    if topics.is_empty() && !may_be_none {
        return Err(failed(&format!("Topic '{text}' does not exist as expected")));
    }
    Ok(topics)
}

async fn create(args: &Args, admin: &Admin, stdout: &mut impl Write) -> Result<Exit, Ended> {
    let Some(name) = &args.topic else { return Err(Ended::err("Missing required argument \"[topic]\"")) };
    if args.partitions.is_some_and(|count| count < 1) {
        return Err(failed("The partitions must be greater than 0"));
    }
    if args.replication_factor.is_some_and(|count| count < 1) {
        return Err(failed("The replication factor must be between 1 and 32767 inclusive"));
    }
    let assigned = args.replica_assignment.as_ref().map_or(&[][..], |assignment| &assignment.0);
    let twice = assigned.iter().find_map(|replicas| {
        let is_twice = |id: &&BrokerId| replicas.iter().filter(|other| other == id).count() > 1;
        replicas.iter().find(is_twice)
    });
    if let Some(id) = twice {
        return Err(failed(&format!("Partition replica lists may not contain duplicate entries: {id}")));
    }
    if name.contains(['.', '_']) {
        writeln!(
            stdout,
            "WARNING: Due to limitations in metric names, topics with a period ('.') or underscore ('_') could collide. \
             To avoid issues it is best to use either, but not both."
        )?;
    }
    let topic = NewTopic {
        name: name.clone(),
        partitions: args.partitions,
        replication_factor: args.replication_factor,
        assignment: assigned.to_vec(),
        configs: args.config.clone(),
    };
    for (_, result) in admin.create_topics(&[topic], false).await.map_err(|error| rejected(&error))? {
        match result {
            Ok(_) => writeln!(stdout, "Created topic {name}.")?,
            Err(ApiError { code: ErrorCode::TopicAlreadyExists, .. }) if args.if_not_exists => {}
            Err(error) => return Err(failed(error.text())),
        }
    }
    Ok(Exit::Done)
}

async fn alter(args: &Args, admin: &Admin, topics: &[TopicSummary]) -> Result<(), Ended> {
    let Some(count) = args.partitions else {
        return Err(Ended::err("Missing required argument \"[partitions]\""));
    };
    for topic in topics {
        // The assignment covers all partitions, but only that of the new ones is sent.
        let all = args.replica_assignment.as_ref().map_or(&[][..], |assignment| &assignment.0);
        let new = all.get(topic.view.partitions.len()..).unwrap_or_default();
        admin.create_partitions(&topic.view.name, count, new).await.map_err(|error| rejected(&error))?;
    }
    Ok(())
}

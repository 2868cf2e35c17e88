//! `kafka-configs.sh`.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;

use klamm_client::{
    Admin, ApiError, ClientError, ConfigEntry, ConfigOperation, ConfigResource, ConfigSource,
};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::ListConfigResourcesRequest;
use klamm_types::BrokerId;

use super::connect::Connect;
use super::exceptions::exception;
use super::properties::settings;
use super::{Ended, parse};
use crate::commands::config::resource::describe_at_once;
use crate::exit::Exit;
use crate::session::block_on;
use crate::session::properties::read_file;

mod quotas;
mod selection;
mod users;

use selection::{Name, Part, SelectionArgs};

/// Types of resources, by their numbers in the protocol.
const CLIENT_METRICS_RESOURCE: i8 = 16;
const GROUP_RESOURCE: i8 = 32;

/// Describe and change settings of topics, brokers, groups and subscriptions to clients' metrics, passwords and quotas.
#[derive(Debug, clap::Parser)]
#[command(name = "kafka-configs.sh", infer_long_args = true)]
struct Args {
    #[command(flatten)]
    connect: Connect,
    /// List settings.
    #[arg(long, required_unless_present = "alter")]
    describe: bool,
    /// Change settings.
    #[arg(long, conflicts_with = "describe")]
    alter: bool,
    /// List all settings, not only those that were set while the cluster ran.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    selection: SelectionArgs,
    /// Settings to set, as a=b,c=[d,e].
    #[arg(long)]
    add_config: Option<String>,
    /// A file with settings to set.
    #[arg(long)]
    add_config_file: Option<PathBuf>,
    /// Names of settings to take back, with commas between them.
    #[arg(long, value_delimiter = ',')]
    delete_config: Vec<String>,
}

/// A resource, and its name in Kafka's tool.
struct Entity {
    resource: ConfigResource,
    /// The name in messages, such as `topic orders`.
    name: String,
    source: ConfigSource,
}

impl Entity {
    fn new(kind: &str, name: &str) -> Result<Self, Ended> {
        let broker = || {
            let id = name.parse().map(BrokerId);
            let what = "The entity name for brokers must be a valid integer broker id";
            id.map_err(|_| Ended::err(format!("{what}, but it is: {name}")))
        };
        let (resource, singular, source) = match kind {
            "topics" => (ConfigResource::Topic(name.to_owned()), "topic", ConfigSource::Topic),
            "brokers" => (ConfigResource::Broker(broker()?), "broker", ConfigSource::DynamicBroker),
            "broker-loggers" => {
                (ConfigResource::BrokerLoggers(broker()?), "broker-logger", ConfigSource::BrokerLogger)
            }
            "groups" => (ConfigResource::Group(name.to_owned()), "group", ConfigSource::Group),
            "client-metrics" => {
                (ConfigResource::ClientMetrics(name.to_owned()), "client-metric", ConfigSource::ClientMetrics)
            }
            other => {
                return Err(Ended::err(format!(
                    "Invalid entity type {other}, the entity type must be one of topics, brokers, broker-loggers, groups, client-metrics, users, clients, ips"
                )));
            }
        };
        Ok(Self { resource, name: format!("{singular} {name}"), source })
    }

    fn defaults() -> Self {
        Self {
            resource: ConfigResource::AllBrokers,
            name: String::new(),
            source: ConfigSource::DynamicDefaultBroker,
        }
    }

    fn is_defaults(&self) -> bool {
        self.resource == ConfigResource::AllBrokers
    }
}

/// The resources whose settings are meant.
async fn entities(admin: &Admin, (kind, name): Part<'_>) -> Result<Vec<Entity>, Ended> {
    let names: Vec<String> = match (kind, name) {
        (_, Name::Given(name)) => vec![name.to_owned()],
        ("brokers", Name::Default) => return Ok(vec![Entity::defaults()]),
        (_, Name::Default) => {
            return Err(Ended::err(format!("--entity-default must not be specified with {kind}")));
        }
        ("topics", Name::All) => {
            admin.list_topics().await?.into_iter().map(|topic| topic.view.name).collect()
        }
        ("brokers", Name::All) => {
            let brokers = admin.describe_cluster().await?.brokers;
            let entities = brokers.iter().map(|broker| Entity::new(kind, &broker.id.to_string()));
            return entities.chain([Ok(Entity::defaults())]).collect();
        }
        ("groups", Name::All) => {
            let mut names = match names_with_settings(admin, GROUP_RESOURCE).await {
                // This needs a permission on the cluster, and only adds groups that do not exist yet.
                Err(error) if error.is_denied() => BTreeSet::new(),
                names => names?,
            };
            names.extend(admin.list_groups().await?.into_iter().map(|group| group.group));
            names.into_iter().collect()
        }
        ("client-metrics", Name::All) => {
            names_with_settings(admin, CLIENT_METRICS_RESOURCE).await?.into_iter().collect()
        }
        (_, Name::All) => {
            return Err(Ended::err(format!("An entity name must be specified with --describe of {kind}")));
        }
    };
    names.iter().map(|name| Entity::new(kind, name)).collect()
}

async fn names_with_settings(admin: &Admin, resource_type: i8) -> Result<BTreeSet<String>, ClientError> {
    let request = ListConfigResourcesRequest { resource_types: vec![resource_type] };
    let answer = admin.cluster().any_broker().await?.call(&request).await?;
    ApiError::check(answer.error_code, None)?;
    Ok(answer.config_resources.into_iter().map(|resource| resource.resource_name).collect())
}

impl Args {
    fn changes(&self) -> Result<Vec<(String, ConfigOperation)>, Ended> {
        let mut added = match &self.add_config_file {
            Some(path) => read_file(path)?,
            None => Vec::new(),
        };
        added.extend(settings(self.add_config.as_deref().unwrap_or_default()).map_err(Ended::err)?);
        let set = added.into_iter().map(|(name, value)| (name, ConfigOperation::Set(value)));
        let deleted = self.delete_config.iter().map(|name| (name.trim().to_owned(), ConfigOperation::Delete));
        let changes: Vec<_> = set.chain(deleted).collect();
        if changes.is_empty() {
            return Err(Ended::err(
                "At least one of --add-config, --add-config-file, or --delete-config must be specified with --alter",
            ));
        }
        Ok(changes)
    }
}

pub(super) fn run(arguments: &[OsString], stdout: &mut impl Write) -> Result<Exit, Ended> {
    if arguments.iter().any(|argument| argument.to_string_lossy().starts_with("--bootstrap-controller")) {
        return Err(Ended::err(
            "Klamm's controllers do not serve the Kafka protocol; name a broker with --bootstrap-server",
        ));
    }
    let args: Args = parse(arguments)?;
    let parts = args.selection.parts(arguments)?;
    // The arguments are not repeated in an error, since they may hold a password.
    let repeated = if parts.iter().any(|(kind, _)| *kind == "users") { &[] } else { arguments };
    let rejected = |stopped| rejected(repeated, stopped);
    block_on(async {
        let admin = args.connect.admin().await?;
        if args.alter {
            alter(&admin, &parts, &args.changes()?, rejected).await?;
            match parts.first() {
                Some((kind, Name::Given(name))) => {
                    writeln!(stdout, "Completed updating config for {} {name}.", kind.trim_end_matches('s'))?;
                }
                Some((kind, _)) => {
                    writeln!(stdout, "Completed updating default config for {kind} in the cluster.")?;
                }
                None => {}
            }
            return Ok(Exit::Done);
        }
        match parts[..] {
            [part @ (kind, _)] if quotas::entity_type(kind).is_none() => {
                for entity in &entities(&admin, part).await? {
                    describe(&args, &admin, entity, stdout).await.map_err(rejected)?;
                }
            }
            _ => quotas::describe(&admin, &parts, stdout).await.map_err(rejected)?,
        }
        match parts[..] {
            [("users", Name::Given(name))] => {
                users::describe(&admin, Some(name), stdout).await.map_err(rejected)?;
            }
            [("users", Name::All)] => users::describe(&admin, None, stdout).await.map_err(rejected)?,
            _ => {}
        }
        Ok(Exit::Done)
    })
}

async fn alter(
    admin: &Admin,
    parts: &[Part<'_>],
    changes: &[(String, ConfigOperation)],
    rejected: impl Fn(Stopped) -> Ended,
) -> Result<(), Ended> {
    if parts.iter().any(|(_, name)| *name == Name::All) {
        return Err(Ended::err("An entity-name or default entity must be specified with --alter"));
    }
    match *parts {
        [part @ (kind, _)] if quotas::entity_type(kind).is_none() => {
            for entity in entities(admin, part).await? {
                admin
                    .alter_configs(&entity.resource, changes)
                    .await
                    .map_err(|error| rejected(error.into()))?;
            }
            Ok(())
        }
        [("users", Name::Given(user))] if users::Change::is_meant(changes) => {
            users::Change::new(user, changes)?.apply(admin).await.map_err(rejected)
        }
        _ => quotas::Change::new(parts, changes)?.apply(admin).await.map_err(rejected),
    }
}

/// Why a description or a change stops.
#[derive(derive_more::From)]
enum Stopped {
    #[from]
    Client(ClientError),
    #[from]
    Output(std::io::Error),
}

/// The message of Kafka's tool for a rejected request: with the arguments, and as a nested exception.
fn rejected(arguments: &[OsString], stopped: Stopped) -> Ended {
    let error = match stopped {
        Stopped::Client(error) => error,
        Stopped::Output(error) => return error.into(),
    };
    let arguments: Vec<_> = arguments.iter().map(|argument| argument.to_string_lossy()).collect();
    let exception = exception(&error);
    Ended::err(format!(
        "Error while executing config command with args '{}'\njava.util.concurrent.ExecutionException: {exception}\n\
         Caused by: {exception}",
        arguments.join(" ")
    ))
}

async fn describe(args: &Args, admin: &Admin, entity: &Entity, out: &mut impl Write) -> Result<(), Stopped> {
    let entries = match describe_at_once(admin, &entity.resource).await {
        Ok(entries) => entries,
        Err(ClientError::Api(error)) if error.code == ErrorCode::UnknownTopicOrPartition => {
            let name = entity.name.trim_start_matches("topic ");
            return Ok(writeln!(out, "The topic '{name}' doesn't exist and doesn't have dynamic config.")?);
        }
        Err(error) => return Err(Stopped::Client(error)),
    };
    let which = if args.all { "All" } else { "Dynamic" };
    if entity.is_defaults() {
        writeln!(out, "Default configs for brokers in the cluster are:")?;
    } else {
        writeln!(out, "{which} configs for {} are:", entity.name)?;
    }
    let shown = entries.iter().filter(|entry| args.all || entry.source == entity.source);
    shown.into_iter().try_for_each(|entry| print_entry(out, entry))?;
    Ok(())
}

fn print_entry(out: &mut impl Write, entry: &ConfigEntry) -> std::io::Result<()> {
    let text = |value: &Option<String>| value.clone().unwrap_or_else(|| "null".to_owned());
    let synonyms = entry.synonyms.iter();
    let synonyms = synonyms.map(|one| format!("{}:{}={}", one.source.name(), one.name, text(&one.value)));
    writeln!(
        out,
        "  {}={} sensitive={} synonyms={{{}}}",
        entry.name,
        text(&entry.value),
        entry.is_sensitive,
        synonyms.collect::<Vec<_>>().join(", ")
    )
}

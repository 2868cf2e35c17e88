//! `kafka-configs.sh`.

use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;

use klamm_client::{Admin, ClientError, ConfigEntry, ConfigOperation, ConfigResource, ConfigSource};
use klamm_protocol::ErrorCode;
use klamm_types::BrokerId;

use super::connect::Connect;
use super::exceptions::exception;
use super::properties::settings;
use super::{Ended, parse};
use crate::exit::Exit;
use crate::properties::read_file;
use crate::session::block_on;

mod users;

/// Describe and change settings of topics, brokers, groups and subscriptions to clients' metrics, and passwords of users.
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
    /// topics, brokers, broker-loggers, groups, client-metrics or users.
    #[arg(long)]
    entity_type: Option<String>,
    /// The name of the topic, the id of the broker and the like.
    #[arg(long)]
    entity_name: Option<String>,
    /// The defaults of all brokers.
    #[arg(long)]
    entity_default: bool,
    /// Short for --entity-type topics --entity-name.
    #[arg(long)]
    topic: Option<String>,
    /// Short for --entity-type brokers --entity-name.
    #[arg(long)]
    broker: Option<String>,
    /// Short for --entity-type brokers --entity-default.
    #[arg(long)]
    broker_defaults: bool,
    /// Short for --entity-type broker-loggers --entity-name.
    #[arg(long)]
    broker_logger: Option<String>,
    /// Short for --entity-type groups --entity-name.
    #[arg(long)]
    group: Option<String>,
    /// Short for --entity-type client-metrics --entity-name.
    #[arg(long)]
    client_metrics: Option<String>,
    /// Short for --entity-type users --entity-name.
    #[arg(long)]
    user: Option<String>,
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
    /// `topic orders`.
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
            "clients" | "ips" => {
                return Err(Ended::err(format!("Settings of {kind} are quotas: use klamm quota")));
            }
            other => {
                return Err(Ended::err(format!(
                    "Invalid entity type {other}, the entity type must be one of topics, brokers, broker-loggers, groups, client-metrics, users"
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

impl Args {
    fn kind_and_name(&self) -> Result<(&str, Option<&str>), Ended> {
        let short = [
            ("topics", &self.topic),
            ("brokers", &self.broker),
            ("broker-loggers", &self.broker_logger),
            ("groups", &self.group),
            ("client-metrics", &self.client_metrics),
            ("users", &self.user),
        ];
        let named = short.into_iter().find_map(|(kind, name)| Some((kind, name.as_deref()?)));
        match (named, &self.entity_type) {
            (Some((kind, name)), _) => Ok((kind, Some(name))),
            (None, _) if self.broker_defaults => Ok(("brokers", None)),
            (None, Some(kind)) => Ok((kind, self.entity_name.as_deref())),
            (None, None) => Err(Ended::err("At least one entity type must be specified")),
        }
    }

    /// The resources whose settings are meant; without a name, all of the kind.
    async fn entities(&self, admin: &Admin) -> Result<Vec<Entity>, Ended> {
        let (kind, name) = self.kind_and_name()?;
        if let Some(name) = name {
            return Ok(vec![Entity::new(kind, name)?]);
        }
        if kind == "brokers" && (self.entity_default || self.broker_defaults) {
            return Ok(vec![Entity::defaults()]);
        }
        if self.alter {
            return Err(Ended::err("An entity-name or default entity must be specified with --alter"));
        }
        match kind {
            "topics" => {
                let topics = admin.list_topics().await?;
                topics.iter().map(|topic| Entity::new(kind, &topic.view.name)).collect()
            }
            "brokers" => {
                let brokers = admin.describe_cluster().await?.brokers;
                let entities = brokers.iter().map(|broker| Entity::new(kind, &broker.id.to_string()));
                entities.chain([Ok(Entity::defaults())]).collect()
            }
            _ => Err(Ended::err(format!("an entity name must be specified with --describe of {kind}"))),
        }
    }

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
    block_on(async {
        let admin = args.connect.admin().await?;
        if let ("users", name) = args.kind_and_name()? {
            let done = if args.describe {
                users::describe(&admin, name, stdout).await
            } else {
                users::Change::new(name, &args.changes()?)?.apply(&admin, stdout).await
            };
            // The arguments are not repeated in an error, since they may hold a password.
            return done.map(|()| Exit::Done).map_err(|error| refused(&[], error));
        }
        let entities = args.entities(&admin).await?;
        if args.describe {
            for entity in &entities {
                describe(&args, &admin, entity, stdout).await.map_err(|error| refused(arguments, error))?;
            }
            return Ok(Exit::Done);
        }
        let changes = args.changes()?;
        for entity in &entities {
            let altered = admin.alter_configs(&entity.resource, &changes).await;
            altered.map_err(|error| refused(arguments, Stopped::Client(error)))?;
            if entity.is_defaults() {
                writeln!(stdout, "Completed updating default config for brokers in the cluster.")?;
            } else {
                writeln!(stdout, "Completed updating config for {}.", entity.name)?;
            }
        }
        Ok(Exit::Done)
    })
}

/// Why a description or a change stops.
enum Stopped {
    Client(ClientError),
    Output(std::io::Error),
}

impl From<ClientError> for Stopped {
    fn from(error: ClientError) -> Self {
        Self::Client(error)
    }
}

impl From<std::io::Error> for Stopped {
    fn from(error: std::io::Error) -> Self {
        Self::Output(error)
    }
}

/// The message of Kafka's tool for a rejected request: with the arguments, and as a nested exception.
fn refused(arguments: &[OsString], stopped: Stopped) -> Ended {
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
    let entries = match admin.describe_configs(&entity.resource).await {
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

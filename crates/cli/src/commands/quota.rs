//! `klamm quota`.

use std::collections::BTreeMap;
use std::io::Write;

use clap::Subcommand;
use klamm_client::access::{DEFAULT_ENTITY, quota_entity};
use klamm_client::{EntityType, QuotaEntity, SecurityAdmin};
use serde::Serialize;

use super::config::resource::rejected;
use crate::exit::{Exit, Failure};
use crate::output::{Format, json, rows, say};
use crate::session::{ConnectArgs, FormatArgs, block_on};

/// What can be done with quotas.
#[derive(Debug, Subcommand)]
pub enum QuotaCommand {
    /// List all quotas.
    List(ListArgs),
    /// Set quotas. Each broker applies them on its own.
    Set(SetArgs),
    /// Remove quotas.
    Unset(UnsetArgs),
}

/// How to list.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// The quotas to set.
#[derive(Debug, clap::Args)]
pub struct SetArgs {
    /// producer_byte_rate, consumer_byte_rate, request_percentage or controller_mutation_rate; for an address,
    /// connection_creation_rate.
    #[arg(required = true, value_name = "QUOTA=NUMBER", value_parser = assignment)]
    quotas: Vec<(String, f64)>,
    #[command(flatten)]
    change: ChangeArgs,
}

/// The quotas to remove.
#[derive(Debug, clap::Args)]
pub struct UnsetArgs {
    /// The names of the quotas.
    #[arg(required = true, value_name = "QUOTA")]
    quotas: Vec<String>,
    #[command(flatten)]
    change: ChangeArgs,
}

/// The options of both changes.
#[derive(Debug, clap::Args)]
struct ChangeArgs {
    #[command(flatten)]
    entity: EntityArgs,
    /// Only check whether the cluster would accept the change.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// The clients to which the quotas apply.
#[derive(Debug, clap::Args)]
struct EntityArgs {
    /// A user; * is the default for each user.
    #[arg(long, value_name = "USER")]
    user: Option<String>,
    /// A client id, alone or combined with --user; * is the default for each client id.
    #[arg(long, value_name = "ID")]
    client: Option<String>,
    /// An IP address; * is the default for each address.
    #[arg(long, value_name = "ADDRESS")]
    ip: Option<String>,
}

impl EntityArgs {
    /// Warns if a quota may not limit the clients that are meant.
    fn warn_of_names(&self) {
        let hint = "set a quota for each exact name, or the default with * alone";
        if let Err(doubt) =
            klamm_client::access::check_quota_names(self.user.as_deref(), self.client.as_deref())
        {
            say(&format!("warning: {doubt}; {hint}"));
        }
    }

    fn entity(&self) -> Result<QuotaEntity, Failure> {
        quota_entity(self.user.as_deref(), self.client.as_deref(), self.ip.as_deref()).map_err(|error| {
            Failure::Usage { message: error.to_string(), hint: "name it with --user, --client or --ip" }
        })
    }
}

fn assignment(text: &str) -> Result<(String, f64), &'static str> {
    let parsed = text.split_once('=').and_then(|(key, value)| Some((key.to_owned(), value.parse().ok()?)));
    parsed.ok_or("expected a quota and a number, such as producer_byte_rate=1048576")
}

/// A quota, in JSON.
#[derive(Serialize)]
struct QuotaRow<'a> {
    /// Names by entity type; null is the default.
    entity: BTreeMap<&'static str, Option<&'a str>>,
    quota: &'a str,
    value: f64,
}

/// A changed quota, in JSON.
#[derive(Serialize)]
struct ChangeRow<'a> {
    entity: BTreeMap<&'static str, Option<&'a str>>,
    quota: &'a str,
    /// Null if it is removed.
    value: Option<f64>,
    done: bool,
}

fn names_by_type(entity: &QuotaEntity) -> BTreeMap<&'static str, Option<&str>> {
    entity.parts().map(|(entity_type, name)| (entity_type.name(), name)).collect()
}

impl QuotaCommand {
    pub(super) fn run(self, stdout: &mut impl Write) -> Result<Exit, Failure> {
        match self {
            Self::List(args) => block_on(list(&args, stdout)),
            Self::Set(SetArgs { quotas, change }) => {
                change.entity.warn_of_names();
                let quotas: Vec<_> = quotas.into_iter().map(|(key, value)| (key, Some(value))).collect();
                block_on(alter(&change, &quotas, stdout))
            }
            Self::Unset(UnsetArgs { quotas, change }) => {
                let quotas: Vec<_> = quotas.into_iter().map(|key| (key, None)).collect();
                block_on(alter(&change, &quotas, stdout))
            }
        }
    }
}

async fn list(args: &ListArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let entities = SecurityAdmin::new(&admin).list_quotas().await?;
    let quotas = entities.iter().flat_map(|(entity, quotas)| {
        quotas.iter().map(move |(quota, value)| QuotaRow {
            entity: names_by_type(entity),
            quota,
            value: *value,
        })
    });
    let cells = |row: &QuotaRow<'_>| {
        let name = |of: EntityType| {
            row.entity.get(of.name()).map_or("-", |name| name.unwrap_or(DEFAULT_ENTITY)).to_owned()
        };
        [
            name(EntityType::User),
            name(EntityType::ClientId),
            name(EntityType::Ip),
            row.quota.to_owned(),
            row.value.to_string(),
        ]
    };
    rows::print(stdout, args.format.format(), quotas, (["USER", "CLIENT", "IP", "QUOTA", "VALUE"], cells))?;
    Ok(Exit::Done)
}

async fn alter(
    args: &ChangeArgs,
    quotas: &[(String, Option<f64>)],
    stdout: &mut impl Write,
) -> Result<Exit, Failure> {
    let entity = args.entity.entity()?;
    let admin = args.connect.admin().await?;
    let admin = SecurityAdmin::new(&admin);
    let answer = if args.dry_run {
        admin.check_quotas(&entity, quotas).await
    } else {
        admin.alter_quotas(&entity, quotas).await
    };
    answer.map_err(|error| rejected(&entity.to_string(), error))?;
    match args.format.format() {
        Format::Json => {
            for (quota, value) in quotas {
                let row =
                    ChangeRow { entity: names_by_type(&entity), quota, value: *value, done: !args.dry_run };
                json::line(stdout, &row)?;
            }
        }
        Format::Table if args.dry_run => writeln!(stdout, "quotas of {entity} would be changed")?,
        Format::Table => writeln!(stdout, "quotas of {entity} changed")?,
    }
    Ok(Exit::Done)
}

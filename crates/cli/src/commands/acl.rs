//! `klamm acl`.

use std::io::Write;

use clap::Subcommand;
use klamm_client::{AclBinding, AclEntry, Admin, Operation, Permission, SecurityAdmin};
use serde::Serialize;

use crate::exit::{Exit, Failure};
use crate::output::{Format, rows};
use crate::session::{ConnectArgs, FormatArgs, block_on};

mod pattern;

use pattern::{PatternArg, operation, principal};

/// What can be done with access control lists.
///
/// A resource is topic/NAME, group/NAME, txn/ID or cluster. topic/a-* is every topic whose name starts with a-, topic/* is
/// every topic.
#[derive(Debug, Subcommand)]
pub enum AclCommand {
    /// List the ACLs.
    List(ListArgs),
    /// Allow a user to perform operations.
    Allow(ChangeArgs),
    /// Deny operations to a user. This takes precedence over ACLs that allow them.
    Deny(ChangeArgs),
    /// Remove ACLs, whether they allow or deny.
    Remove(RemoveArgs),
}

/// Which lines to list.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// Only the ACLs of this user.
    #[arg(long, value_name = "USER", value_parser = principal)]
    user: Option<String>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// Who may do what with which resources.
#[derive(Debug, clap::Args)]
pub struct ChangeArgs {
    /// The user, or * for everyone.
    #[arg(value_name = "USER", value_parser = principal)]
    user: String,
    /// The operations: read, write, create, delete, alter, describe, describe-configs, alter-configs, all, and others.
    #[arg(required = true, value_name = "OPERATION", value_parser = operation)]
    operations: Vec<Operation>,
    /// The resource; may be given several times.
    #[arg(long, required = true, value_name = "RESOURCE")]
    on: Vec<PatternArg>,
    /// Only from this IP address.
    #[arg(long, value_name = "ADDRESS", default_value = "*")]
    host: String,
    /// Only show the ACLs; change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// Which lines to take away.
#[derive(Debug, clap::Args)]
pub struct RemoveArgs {
    /// The user, or * for the ACLs that apply to everyone.
    #[arg(value_name = "USER", value_parser = principal)]
    user: String,
    /// Only these operations; all if none is given.
    #[arg(value_name = "OPERATION", value_parser = operation)]
    operations: Vec<Operation>,
    /// Only the ACLs of this resource, as `klamm acl list` shows it; may be given several times.
    #[arg(long, value_name = "RESOURCE")]
    on: Vec<PatternArg>,
    /// Only show the ACLs; change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// A line, in JSON.
#[derive(Serialize)]
struct AclRow {
    resource: String,
    principal: String,
    host: String,
    operation: String,
    permission: &'static str,
}

impl AclRow {
    fn new(AclBinding { pattern, entry }: &AclBinding) -> Self {
        Self {
            resource: PatternArg(pattern.clone()).to_string(),
            principal: entry.principal.clone(),
            host: entry.host.clone(),
            operation: entry.operation.name().to_lowercase().replace('_', "-"),
            permission: if entry.permission == Permission::Allow { "allow" } else { "deny" },
        }
    }

    fn cells(&self) -> [String; 5] {
        let Self { resource, principal, host, operation, permission } = self;
        [resource.as_str(), principal, host, operation, permission].map(str::to_owned)
    }
}

fn print(stdout: &mut impl Write, format: Format, acls: &[AclBinding]) -> Result<(), Failure> {
    let head = ["RESOURCE", "PRINCIPAL", "HOST", "OPERATION", "PERMISSION"];
    Ok(rows::print(stdout, format, acls.iter().map(AclRow::new), (head, AclRow::cells))?)
}

impl AclCommand {
    pub(super) fn run(self, stdout: &mut impl Write) -> Result<Exit, Failure> {
        match self {
            Self::List(args) => block_on(list(&args, stdout)),
            Self::Allow(args) => block_on(change(&args, Permission::Allow, stdout)),
            Self::Deny(args) => block_on(change(&args, Permission::Deny, stdout)),
            Self::Remove(args) => block_on(remove(&args, stdout)),
        }
    }
}

async fn known(admin: &Admin) -> Result<Vec<AclBinding>, Failure> {
    SecurityAdmin::new(admin)
        .list_acls()
        .await
        .map_err(|error| super::config::resource::rejected("acls", error))
}

async fn list(args: &ListArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let mut acls = known(&args.connect.admin().await?).await?;
    acls.retain(|acl| args.user.as_ref().is_none_or(|user| *user == acl.entry.principal));
    print(stdout, args.format.format(), &acls)?;
    Ok(Exit::Done)
}

async fn change(args: &ChangeArgs, permission: Permission, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let lines = args.on.iter().flat_map(|PatternArg(pattern)| {
        args.operations.iter().map(move |operation| AclBinding {
            pattern: pattern.clone(),
            entry: AclEntry {
                principal: args.user.clone(),
                host: args.host.clone(),
                operation: *operation,
                permission,
            },
        })
    });
    let acls: Vec<_> = lines.collect();
    if !args.dry_run {
        let admin = args.connect.admin().await?;
        let answer = SecurityAdmin::new(&admin).create_acls(&acls).await;
        answer.map_err(|error| super::config::resource::rejected("acls", error))?;
    }
    print(stdout, args.format.format(), &acls)?;
    Ok(Exit::Done)
}

async fn remove(args: &RemoveArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let mut acls = known(&admin).await?;
    acls.retain(|AclBinding { pattern, entry }| {
        entry.principal == args.user
            && (args.operations.is_empty() || args.operations.contains(&entry.operation))
            && (args.on.is_empty() || args.on.iter().any(|wanted| wanted.0 == *pattern))
    });
    if acls.is_empty() {
        return Err(Failure::Usage {
            message: format!("{} has no such line", args.user),
            hint: "`klamm acl list` shows all",
        });
    }
    if !args.dry_run {
        let answer = SecurityAdmin::new(&admin).delete_acls(&acls).await;
        answer.map_err(|error| super::config::resource::rejected("acls", error))?;
    }
    print(stdout, args.format.format(), &acls)?;
    Ok(Exit::Done)
}

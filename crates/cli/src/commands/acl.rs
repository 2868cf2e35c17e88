//! `klamm acl`.

use std::io::Write;

use clap::Subcommand;
use klamm_client::access::{
    AclSelection, Resource, new_acls, operation, operation_name, permission, permission_name, principal,
};
use klamm_client::{AclBinding, Admin, Operation, Permission, SecurityAdmin};
use serde::Serialize;

use crate::exit::{Exit, Failure};
use crate::output::{Format, rows};
use crate::session::{ConnectArgs, FormatArgs, block_on};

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
    on: Vec<Resource>,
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
    on: Vec<Resource>,
    /// Only the ACLs for this IP address, or with * only those for all addresses.
    #[arg(long, value_name = "ADDRESS")]
    host: Option<String>,
    /// Only the ACLs that allow, or only those that deny.
    #[arg(long, value_name = "allow|deny", value_parser = permission)]
    permission: Option<Permission>,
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
            resource: Resource(pattern.clone()).to_string(),
            principal: entry.principal.clone(),
            host: entry.host.clone(),
            operation: operation_name(entry.operation),
            permission: permission_name(entry.permission),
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
    let acls = new_acls(&args.user, &args.host, permission, &args.operations, &args.on);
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
    let selection = AclSelection {
        principal: args.user.clone(),
        operations: args.operations.clone(),
        resources: args.on.clone(),
        host: args.host.clone(),
        permission: args.permission,
    };
    acls.retain(|acl| selection.has(acl));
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

//! `klamm acl`.

use std::io::Write;

use clap::Subcommand;
use klamm_client::access::{
    AclSelection, Resource, check_meant, new_acls, operation, operation_name, operations_of, permission,
    permission_name, principal, with_type,
};
use klamm_client::{AclBinding, Admin, Operation, Permission, SecurityAdmin};
use serde::Serialize;

use crate::exit::{Exit, Failure};
use crate::output::{Format, rows, say, warn_unused};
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
    /// The type of the principal, if it is not User. No client has another type.
    #[arg(long, value_name = "TYPE", requires = "user")]
    principal_type: Option<String>,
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
    /// The type of the principal, if it is not User. No client has another type.
    #[arg(long, value_name = "TYPE")]
    principal_type: Option<String>,
    /// Only from this IP address, or from a network such as 10.0.0.0/8.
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
    /// The type of the principal, if it is not User. No client has another type.
    #[arg(long, value_name = "TYPE")]
    principal_type: Option<String>,
    /// Only the ACLs with exactly this host, or with * only those for all addresses.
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
    let wanted = args.user.as_ref().map(|user| with_type(user, args.principal_type.as_deref()));
    acls.retain(|acl| wanted.as_ref().is_none_or(|wanted| *wanted == acl.entry.principal));
    print(stdout, args.format.format(), &acls)?;
    Ok(Exit::Done)
}

async fn change(args: &ChangeArgs, permission: Permission, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let is_checked = |operation: &Operation| {
        *operation == Operation::All
            || args.on.iter().any(|on| operations_of(on.0.resource).contains(operation))
    };
    for unused in args.operations.iter().filter(|operation| !is_checked(operation)) {
        warn_unused(&operation_name(*unused), "no resource of --on has this operation");
    }
    let principal = with_type(&args.user, args.principal_type.as_deref());
    if let Err(message) = check_meant(&principal, &args.on) {
        let hint = "name each user and each resource by itself";
        // A DENY ACL that matches nothing leaves open what it was meant to close.
        if permission == Permission::Deny {
            return Err(Failure::Usage { message, hint });
        }
        say(&format!("warning: {message}; {hint}"));
    }
    let acls = new_acls(&principal, &args.host, permission, &args.operations, &args.on);
    if !args.dry_run {
        let admin = args.connect.admin().await?;
        let answer = SecurityAdmin::new(&admin).create_acls(&acls).await;
        answer.map_err(|error| super::config::resource::rejected("acls", error))?;
    }
    if let Some(reason) = acls.first().and_then(|acl| acl.entry.why_unmatched()) {
        say(&format!("warning: such an ACL applies to no client: {reason}"));
    }
    print(stdout, args.format.format(), &acls)?;
    Ok(Exit::Done)
}

async fn remove(args: &RemoveArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let mut acls = known(&admin).await?;
    let selection = AclSelection {
        principal: with_type(&args.user, args.principal_type.as_deref()),
        operations: args.operations.clone(),
        resources: args.on.clone(),
        host: args.host.clone(),
        permission: args.permission,
    };
    acls.retain(|acl| selection.has(acl));
    if acls.is_empty() {
        return Err(Failure::Usage {
            message: format!("{} has no such line", selection.principal),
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

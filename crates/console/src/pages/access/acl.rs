//! Adds and removes ACLs. The preview compares what the user may do before and afterwards.

use std::collections::BTreeSet;

use klamm_client::access::{
    self, AclSelection, Resource, Rights, check_host, host_addresses, new_acls, operation_name,
    operations_of, permission_name, with_type,
};
use klamm_client::{
    AclBinding, Operation, PatternType, Permission, ResourcePattern, ResourceType, SecurityAdmin,
};

use crate::app::App;
use crate::change::{Change, ChangeForm, Command, Field, Fields, Preview, Table, needs};
use crate::failure::Failure;
use crate::html::page::Section;
use crate::html::text::{counted, urlencoded};
use crate::state::access::with_changed;

/// The most resources of one change whose rights are compared. Each takes a request.
const COMPARED_MAX: usize = 20;

/// `/access/acl`
pub(crate) struct AddAcls(Fields);

/// `/access/acl/remove?principal=`: all ACLs of the principal, or the one that [`removal_address`] names.
pub(crate) struct RemoveAcls(Fields);

/// An ACL in the words of `klamm acl`.
pub(super) fn sentence(AclBinding { pattern, entry }: &AclBinding) -> String {
    let from = if entry.host == "*" { String::new() } else { format!(" from {}", entry.host) };
    let permission = permission_name(entry.permission);
    let operation = operation_name(entry.operation);
    format!("{permission} {} {operation} on {}{from}", entry.principal, Resource(pattern.clone()))
}

/// The address has each part apart, since the short form of a resource cannot tell a prefix from a literal
/// name that ends with an asterisk.
pub(super) fn removal_address(AclBinding { pattern, entry }: &AclBinding) -> String {
    format!(
        "/access/acl/remove?principal={}&permission={}&operation={}&type={}&pattern={}&name={}&host={}",
        urlencoded(&entry.principal),
        permission_name(entry.permission),
        operation_name(entry.operation),
        pattern.resource.name(),
        pattern.pattern.name(),
        urlencoded(&pattern.name),
        urlencoded(&entry.host),
    )
}

fn operations(fields: &Fields) -> Result<Vec<Operation>, Failure> {
    let read = |text| access::operation(text).map_err(|problem| Failure::form("Operations", problem));
    fields.all("operation").into_iter().map(read).collect()
}

fn permission(text: &str) -> Result<Permission, Failure> {
    access::permission(text).map_err(|problem| Failure::form("Permission", problem))
}

impl AddAcls {
    fn acls(&self) -> Result<(BTreeSet<AclBinding>, Command), Failure> {
        let user = self.0.trimmed("user");
        let principal = access::principal(user).map_err(|problem| Failure::form("User", problem))?;
        let kind = self.0.given("principal_type");
        let principal = with_type(&principal, kind);
        let permission = permission(self.0.get("permission"))?;
        let operations = operations(&self.0)?;
        if operations.is_empty() {
            return Err(Failure::form("Operations", "choose at least one"));
        }
        let lines = self.0.get("on").lines().map(str::trim).filter(|line| !line.is_empty());
        let read = |line: &str| {
            line.parse().map_err(|forms| Failure::form("Resources", format!("{line} is not {forms}")))
        };
        let resources = lines.map(read).collect::<Result<Vec<Resource>, _>>()?;
        if !(1..=COMPARED_MAX).contains(&resources.len()) {
            return Err(Failure::form(
                "Resources",
                format!("write 1 to {COMPARED_MAX}, such as topic/orders"),
            ));
        }
        access::check_meant(&principal, &resources).map_err(|problem| Failure::form("ACL", problem))?;
        let host = self.0.given("host").filter(|host| *host != "*");
        host.map_or(Ok(()), check_host).map_err(|problem| Failure::form("Address", problem))?;
        let program = if permission == Permission::Allow { "klamm acl allow" } else { "klamm acl deny" };
        let command = Command::new(program)
            .argument(user)
            .arguments(operations.iter().copied().map(operation_name))
            .options("--on", &resources)
            .options("--principal-type", kind)
            .options("--host", host);
        let acls = new_acls(&principal, host.unwrap_or("*"), permission, &operations, &resources);
        Ok((acls.into_iter().collect(), command))
    }
}

impl Change for AddAcls {
    type Plan = BTreeSet<AclBinding>;
    type Form = ChangeForm;

    const FIELDS: &'static [&'static str] =
        &["user", "permission", "operation", "on", "host", "principal_type"];

    fn new(fields: Fields) -> Self {
        Self(fields)
    }

    async fn form(&self, _: &App) -> Result<ChangeForm, Failure> {
        let operations =
            Operation::ALL.iter().map(|operation| (operation_name(*operation), operation_name(*operation)));
        Ok(ChangeForm::new(Section::Access, "Add ACLs", "/access")
            .field(Field::text("user", "User").required().hint("A name, or * for all users"))
            .field(Field::select("permission", "Permission").options([("allow", "allow"), ("deny", "deny, whatever other ACLs allow")]))
            .field(Field::checks("operation", "Operations").options(operations).hint(
                "A producer needs write on its topics. A consumer needs read on its topics and on its group.",
            ))
            .field(Field::area("on", "Resources").required().hint(
                "One a line: topic/NAME, group/NAME, txn/ID or cluster. topic/a-* is every topic that starts with a-.",
            ))
            .field(Field::text("host", "Only from the address").hint("An IP address, or a network such as 10.0.0.0/8; empty for all"))
            .field(Field::text("principal_type", "Type of the principal").hint("Empty for User. No client has another type.")))
    }

    async fn preview(&self, app: &App) -> Result<(Preview, Self::Plan), Failure> {
        let (acls, command) = self.acls()?;
        let mut preview = compare(app, &acls, true).await?;
        preview.commands.push(command);
        let unmatched = acls.first().and_then(|acl| acl.entry.why_unmatched());
        preview
            .warnings
            .extend(unmatched.map(|reason| format!("Such an ACL applies to no client: {reason}.")));
        let unused = acls.iter().filter(|acl| {
            acl.entry.operation != Operation::All
                && !operations_of(acl.pattern.resource).contains(&acl.entry.operation)
        });
        let is_checked =
            |operation| acls.iter().any(|acl| operations_of(acl.pattern.resource).contains(&operation));
        if let Some(acl) = unused.clone().find(|acl| !is_checked(acl.entry.operation)) {
            let problem =
                format!("none of the resources has {}; untick it", operation_name(acl.entry.operation));
            return Err(Failure::form("Operations", problem));
        }
        preview.effects.extend(
            unused
                .take(3)
                .map(|acl| format!("“{}” names an operation that such a resource lacks.", sentence(acl))),
        );
        Ok((preview, acls))
    }

    async fn apply(&self, app: &App, acls: Self::Plan) -> Result<String, Failure> {
        let list = Vec::from_iter(acls.clone());
        SecurityAdmin::new(app.admin()).create_acls(&list).await?;
        app.snapshot().access().on_acls_changed(acls, true);
        Ok(format!("/access?name={}", urlencoded(self.0.trimmed("user"))))
    }
}

impl RemoveAcls {
    fn selection(&self) -> Result<AclSelection, Failure> {
        let fields = &self.0;
        let pattern = |resource| {
            let pattern = PatternType::from_name(fields.get("pattern"))?;
            let name = fields.get("name").to_owned();
            Some(Resource(ResourcePattern { resource: ResourceType::from_name(resource)?, pattern, name }))
        };
        let damaged = || Failure::form("Resource", "this URL is malformed: choose the ACL in the list");
        if fields.given("type").is_none() && (fields.has("pattern") || fields.has("name")) {
            return Err(damaged());
        }
        let resource = fields.given("type").map(|resource| pattern(resource).ok_or_else(damaged));
        Ok(AclSelection {
            principal: fields.get("principal").to_owned(),
            operations: operations(fields)?,
            resources: Vec::from_iter(resource.transpose()?),
            host: fields.has("host").then(|| fields.get("host").to_owned()),
            permission: fields.given("permission").map(permission).transpose()?,
        })
    }
}

/// `None` for an ACL that only other tools can name.
fn removal_command(selection: &AclSelection) -> Option<Command> {
    let AclSelection { principal, operations, resources, host, permission } = selection;
    let (kind, name) = principal.split_once(':')?;
    let user = format!("User:{name}");
    let is_named = access::principal(&user).is_ok()
        && resources.iter().all(|resource| resource.to_string().parse().as_ref() == Ok(resource));
    let command = Command::new("klamm acl remove")
        .argument(&user)
        .arguments(operations.iter().copied().map(operation_name))
        .options("--on", resources)
        .options("--principal-type", Some(kind).filter(|kind| *kind != "User"))
        .options("--host", host)
        .options("--permission", permission.map(permission_name));
    is_named.then_some(command)
}

impl Change for RemoveAcls {
    type Plan = BTreeSet<AclBinding>;
    type Form = ChangeForm;

    const FIELDS: &'static [&'static str] =
        &["principal", "permission", "operation", "type", "pattern", "name", "host"];

    fn new(fields: Fields) -> Self {
        Self(fields)
    }

    async fn form(&self, _: &App) -> Result<ChangeForm, Failure> {
        Ok(ChangeForm::new(Section::Access, format!("Remove ACLs of {}", self.0.get("principal")), "/access"))
    }

    async fn preview(&self, app: &App) -> Result<(Preview, Self::Plan), Failure> {
        let selection = self.selection()?;
        let own = SecurityAdmin::new(app.admin()).acls_of(&selection.principal).await?;
        let acls: BTreeSet<_> = own.into_iter().filter(|acl| selection.has(acl)).collect();
        if acls.is_empty() {
            return Err(Failure::NotFound { what: format!("such ACL of {}", selection.principal) });
        }
        let mut preview = compare(app, &acls, false).await?;
        preview.commands.extend(removal_command(&selection));
        Ok((preview, acls))
    }

    async fn apply(&self, app: &App, acls: Self::Plan) -> Result<String, Failure> {
        let list = Vec::from_iter(acls.clone());
        SecurityAdmin::new(app.admin()).delete_acls(&list).await?;
        app.snapshot().access().on_acls_changed(acls, false);
        Ok("/access".to_owned())
    }
}

/// The preview of a change of one principal's ACLs.
async fn compare(app: &App, acls: &BTreeSet<AclBinding>, are_added: bool) -> Result<Preview, Failure> {
    let mut firsts = Vec::from_iter(acls);
    firsts.dedup_by_key(|acl| &acl.pattern);
    let uncompared = firsts.len().saturating_sub(COMPARED_MAX);
    firsts.truncate(COMPARED_MAX);
    let security = SecurityAdmin::new(app.admin());
    let mut before =
        BTreeSet::from_iter(security.acls_on(ResourceType::Cluster, ResourcePattern::CLUSTER).await?);
    for acl in &firsts {
        before.extend(security.acls_on(acl.pattern.resource, &acl.pattern.name).await?);
    }
    let before = Vec::from_iter(before);
    let after = with_changed(&before, acls, are_added);
    if are_added && acls.iter().all(|acl| before.contains(acl)) {
        let effects = vec!["The cluster has these ACLs already, so there is nothing to add.".to_owned()];
        return Ok(Preview { effects, ..Preview::default() });
    }
    let rights = Rights::of_cluster(app.admin()).await?;
    let is_allowed = app.may(Operation::Alter).await?;

    let allowed = |list: &[AclBinding], principal: &str, acl: &AclBinding| {
        let host = host_addresses(&acl.entry.host).map(|addresses| *addresses.start());
        let decisions = rights.on(list, principal, host, &acl.pattern);
        let names = decisions
            .iter()
            .filter(|(_, decision)| decision.is_allowed())
            .map(|(operation, _)| operation_name(*operation));
        Some(Vec::from_iter(names).join(", "))
            .filter(|names| !names.is_empty())
            .unwrap_or_else(|| "nothing".to_owned())
    };
    let rows = Vec::from_iter(firsts.iter().map(|acl| {
        let principal = &acl.entry.principal;
        vec![
            Resource(acl.pattern.clone()).to_string(),
            allowed(&before, principal, acl),
            allowed(&after, principal, acl),
        ]
    }));
    let mut warnings = Vec::new();
    if rights.may_lock_out(app.login_name().unwrap_or("ANONYMOUS"), &before, &after) {
        warnings.push("This can lock you out: your own user may lose the right to change ACLs, and then cannot undo it.".to_owned());
    }
    let has_acl = |list: &[AclBinding], on: &ResourcePattern| {
        list.iter().any(|acl| acl.pattern.resource == on.resource && acl.pattern.matches(&on.name))
    };
    for acl in firsts
        .iter()
        .filter(|acl| rights.is_open() && has_acl(&before, &acl.pattern) != has_acl(&after, &acl.pattern))
    {
        let result = if are_added {
            "gets its first ACL, so all other users lose it"
        } else {
            "loses its last ACL, so it is open to all users"
        };
        warnings
            .push(format!("{} {result} (allow.everyone.if.no.acl.found).", Resource(acl.pattern.clone())));
    }
    Ok(Preview {
        effects: effects(acls, are_added, uncompared, &rights),
        basis: Preview::basis_of(&(acls, &rows, &warnings)),
        table: Some(Table::new(&["Resource", "The user may now", "Afterwards"], rows.into_iter())),
        is_destructive: !are_added || !warnings.is_empty(),
        warnings,
        button: if are_added { "Add" } else { "Remove" },
        blocked: needs(is_allowed, Operation::Alter, "the cluster"),
        ..Preview::default()
    })
}

fn effects(acls: &BTreeSet<AclBinding>, are_added: bool, uncompared: usize, rights: &Rights) -> Vec<String> {
    let named = Vec::from_iter(acls.iter().take(COMPARED_MAX).map(sentence)).join("; ");
    let more = if acls.len() > COMPARED_MAX { "; and more" } else { "" };
    let verb = if are_added { "adds" } else { "removes" };
    let mut effects = vec![format!("This {verb} {}: {named}{more}.", counted(acls.len(), "ACL"))];
    if uncompared > 0 {
        effects.push(format!("The table leaves out {}.", counted(uncompared, "more resource")));
    }
    if !rights.is_complete() {
        effects.push(
            "The brokers do not show super.users to you, so the table follows the ACLs alone.".to_owned(),
        );
    }
    effects
}

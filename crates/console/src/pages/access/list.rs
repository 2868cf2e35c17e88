//! The lists of users, ACLs and quotas.

use askama::Template;
use axum::extract::Query;
use axum::response::Response;
use klamm_client::access::{DEFAULT_ENTITY, Resource, operation_name, permission_name};
use klamm_client::{AclBinding, ClientError, EntityType, Operation, Permission, QuotaEntity};
use klamm_protocol::ErrorCode;
use serde::Deserialize;

use super::{acl, quota};
use crate::app::App;
use crate::failure::{Failure, is_forbidden};
use crate::html::page::{self, Frame, Pagination, Section};
use crate::html::text::urlencoded;
use crate::state::cached::{Aged, DataAge, Lookup};

/// Users on the page; the search finds the others.
const USERS_MAX: usize = 50;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct AccessQuery {
    /// A part of the name of a user or a resource.
    name: String,
    page: usize,
}

impl AccessQuery {
    fn filter(&self) -> impl Fn(&str) -> bool + use<> {
        let wanted = self.name.trim().to_lowercase();
        move |name| wanted.is_empty() || name.to_lowercase().contains(&wanted)
    }
}

struct AclRow {
    principal: String,
    is_allowed: bool,
    permission: &'static str,
    operation: String,
    resource: String,
    host: String,
    removal: String,
}

#[derive(Template)]
#[template(path = "access.html")]
struct AccessPage {
    frame: Frame,
    query: AccessQuery,
    /// The query string without the page.
    link: String,
    users: Vec<String>,
    user_count: usize,
    /// Why the list is missing.
    users_problem: Option<String>,
    pagination: Pagination,
    acls: Vec<AclRow>,
    acls_problem: Option<String>,
    may_change: bool,
    data_age: DataAge,
}

/// `GET /access`
pub(crate) async fn show(app: App, Query(query): Query<AccessQuery>) -> Result<Response, Failure> {
    let lists = app.snapshot().access();
    let (users, acls, may_change) = tokio::join!(lists.users(), lists.acls(), app.may(Operation::Alter));
    let mut data_age = DataAge::default();
    let users = explained(&mut data_age, "users", "Describe", users)?;
    let acls = explained(&mut data_age, "ACLs", "Describe", acls)?;
    let is_wanted = query.filter();
    let names =
        Vec::from_iter(users.iter().flat_map(|users| users.value.iter()).filter(|name| is_wanted(name)));
    let rows = acls.iter().flat_map(|acls| acls.value.by_principal());
    let mut rows =
        Vec::from_iter(rows.filter(|acl| is_wanted(&acl.entry.principal) || is_wanted(&acl.pattern.name)));
    let row = |acl: &AclBinding| AclRow {
        principal: acl.entry.principal.clone(),
        is_allowed: acl.entry.permission == Permission::Allow,
        permission: permission_name(acl.entry.permission),
        operation: operation_name(acl.entry.operation),
        resource: Resource(acl.pattern.clone()).to_string(),
        host: acl.entry.host.clone(),
        removal: acl::removal_address(acl),
    };
    Ok(page::show(&AccessPage {
        frame: app.frame(Section::Access),
        link: format!("name={}", urlencoded(&query.name)),
        user_count: names.len(),
        users: names.into_iter().take(USERS_MAX).cloned().collect(),
        users_problem: users.as_ref().err().cloned(),
        pagination: Pagination::of(&mut rows, query.page),
        acls: rows.into_iter().map(row).collect(),
        acls_problem: acls.as_ref().err().cloned(),
        may_change: may_change.unwrap_or(true),
        data_age,
        query,
    }))
}

struct QuotaRow {
    /// The user, the client id and the address; empty where the entity has none.
    names: [String; 3],
    key: String,
    value: String,
    /// The query string of the form for this quota.
    link: String,
}

#[derive(Template)]
#[template(path = "quotas.html")]
struct QuotasPage {
    frame: Frame,
    query: AccessQuery,
    link: String,
    pagination: Pagination,
    rows: Vec<QuotaRow>,
    problem: Option<String>,
    may_change: bool,
    data_age: DataAge,
}

/// `GET /access/quotas`
pub(crate) async fn quotas(app: App, Query(query): Query<AccessQuery>) -> Result<Response, Failure> {
    let mut data_age = DataAge::default();
    let (quotas, may_change) =
        tokio::join!(app.snapshot().access().quotas(), app.may(Operation::AlterConfigs));
    let quotas = explained(&mut data_age, "quotas", "DescribeConfigs", quotas)?;
    let is_wanted = query.filter();
    let entities = quotas.iter().flat_map(|quotas| quotas.value.iter());
    let entities = entities
        .filter(|(entity, _)| entity.parts().any(|(_, name)| is_wanted(name.unwrap_or(DEFAULT_ENTITY))));
    let mut rows =
        Vec::from_iter(entities.flat_map(|(entity, values)| values.iter().map(move |one| (entity, one))));
    Ok(page::show(&QuotasPage {
        frame: app.frame(Section::Access),
        link: format!("name={}", urlencoded(&query.name)),
        pagination: Pagination::of(&mut rows, query.page),
        rows: rows.into_iter().map(|(entity, (key, value))| quota_row(entity, key, *value)).collect(),
        problem: quotas.as_ref().err().cloned(),
        may_change: may_change.unwrap_or(true),
        data_age,
        query,
    }))
}

fn quota_row(entity: &QuotaEntity, key: &str, value: f64) -> QuotaRow {
    let names = [EntityType::User, EntityType::ClientId, EntityType::Ip].map(|wanted| {
        let part = entity.parts().find(|(entity_type, _)| *entity_type == wanted);
        part.map_or("", |(_, name)| name.unwrap_or(DEFAULT_ENTITY)).to_owned()
    });
    let [user, client, ip] = names.each_ref().map(|name| urlencoded(name));
    QuotaRow {
        link: format!("user={user}&client={client}&ip={ip}&quota={}&value={value}", urlencoded(key)),
        names,
        key: key.to_owned(),
        value: quota::in_words(key, value),
    }
}

/// A list, or the reason why the page has none. `needed` is the right on the cluster that it takes.
pub(super) fn explained<T>(
    data_age: &mut DataAge,
    name: &'static str,
    needed: &str,
    lookup: Lookup<T>,
) -> Result<Result<Aged<T>, String>, Failure> {
    let reason = match lookup {
        Ok(found) => return Ok(data_age.note(name, Ok(found)).ok_or_else(|| "Loading…".to_owned())),
        Err(Failure::Client(ClientError::Api(error))) if is_forbidden(error.code) => {
            &format!("This list needs the ACL operation {needed} on the cluster.")
        }
        Err(Failure::Client(ClientError::Api(error))) if error.code == ErrorCode::SecurityDisabled => {
            "The cluster has no authorizer, so every client may do everything. Set authorizer.class.name to use ACLs."
        }
        Err(Failure::Client(ClientError::Unsupported { .. })) => "The cluster does not offer this list.",
        Err(failure) => return Err(failure),
    };
    Ok(Err(reason.to_owned()))
}

//! What a user may do: the authorizer's decisions, each with the ACL that has made it.

use std::net::IpAddr;

use askama::Template;
use axum::extract::Query;
use axum::http::StatusCode;
use axum::response::Response;
use klamm_client::access::{Resource, Rights, operation_name, principal};
use klamm_client::{AclBinding, Decision, EVERYONE, Operation, PatternType, ResourcePattern};
use serde::Deserialize;

use super::acl::sentence;
use super::list::explained;
use crate::app::App;
use crate::failure::Failure;
use crate::html::page::{self, Frame, Pagination, Section};
use crate::html::text::urlencoded;
use crate::state::cached::DataAge;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct RightsQuery {
    user: String,
    /// One resource; by default each that the user's ACLs name.
    on: String,
    /// The client's address; by default one that no ACL names.
    host: String,
    page: usize,
}

struct Row {
    resource: String,
    allowed: String,
    /// The operations that an ACL denies.
    denied: String,
    reasons: Vec<String>,
}

#[derive(Template)]
#[template(path = "rights.html")]
struct RightsPage {
    frame: Frame,
    query: RightsQuery,
    /// The query string without the page.
    link: String,
    /// The user's name without `User:`, once there is an answer.
    name: Option<String>,
    problem: Option<String>,
    notes: Vec<&'static str>,
    pagination: Pagination,
    rows: Vec<Row>,
    data_age: DataAge,
}

/// The question as the authorizer takes it.
struct Question {
    principal: String,
    resource: Option<ResourcePattern>,
    host: Option<IpAddr>,
}

impl RightsQuery {
    fn question(&self) -> Result<Question, Failure> {
        let given = |text: &str| Some(text.trim().to_owned()).filter(|text| !text.is_empty());
        let resource = given(&self.on).map(|text| text.parse::<Resource>()).transpose();
        let host = given(&self.host).map(|text| text.parse()).transpose();
        Ok(Question {
            principal: principal(&self.user).map_err(|problem| Failure::form("User", problem))?,
            resource: resource
                .map_err(|problem| Failure::form("Resource", problem))?
                .map(|resource| resource.0),
            host: host.map_err(|_| Failure::form("Address", "write an IP address, such as 10.0.0.7"))?,
        })
    }
}

/// `GET /access/rights?user=`
pub(crate) async fn show(app: App, Query(query): Query<RightsQuery>) -> Result<Response, Failure> {
    let [user, on, host] = [&query.user, &query.on, &query.host].map(|text| urlencoded(text));
    let question = (!query.user.is_empty()).then(|| query.question()).transpose();
    let mut page = RightsPage {
        frame: app.frame(Section::Access),
        link: format!("user={user}&on={on}&host={host}"),
        query,
        name: None,
        problem: question.as_ref().err().map(ToString::to_string),
        notes: Vec::new(),
        pagination: Pagination::of(&mut Vec::<()>::new(), 1),
        rows: Vec::new(),
        data_age: DataAge::default(),
    };
    let question = match question {
        Ok(Some(question)) => question,
        Ok(None) => return Ok(page::show(&page)),
        Err(_) => return Ok(page::respond(StatusCode::BAD_REQUEST, &page)),
    };
    page.name = question.principal.strip_prefix("User:").map(str::to_owned);
    let (acls, rights) = tokio::join!(app.snapshot().access().acls(), Rights::of_cluster(app.admin()));
    match explained(&mut page.data_age, "ACLs", "Describe", acls)? {
        Ok(acls) => page.answer(&question, &rights?, &acls.value.sorted),
        Err(reason) => page.problem = Some(reason),
    }
    Ok(page::show(&page))
}

impl RightsPage {
    fn answer(&mut self, question: &Question, rights: &Rights, sorted: &[AclBinding]) {
        let is_own = |acl: &&AclBinding| [&question.principal, EVERYONE].contains(&&*acl.entry.principal);
        let mut patterns: Vec<_> = match &question.resource {
            Some(resource) => vec![resource],
            None => sorted.iter().filter(is_own).map(|acl| &acl.pattern).collect(),
        };
        patterns.dedup();
        self.pagination = Pagination::of(&mut patterns, self.query.page);
        let decisions = |pattern| rights.on(sorted, &question.principal, question.host, pattern);
        self.rows = patterns.iter().map(|pattern| row(pattern, &decisions(pattern))).collect();
        let is_wide = |pattern: &&ResourcePattern| {
            pattern.pattern == PatternType::Prefixed || pattern.name == ResourcePattern::EVERY
        };
        let is_super_user = rights.is_super_user(&question.principal);
        let has_hosts =
            question.host.is_none() && sorted.iter().filter(is_own).any(|acl| acl.entry.host != "*");
        let notes = [
            (is_super_user, "This user is in super.users, and may do everything, whatever the ACLs say."),
            (
                rights.is_open() && !is_super_user,
                "Every user may also do everything to a resource that has no ACL, because allow.everyone.if.no.acl.found is set.",
            ),
            (
                !rights.is_complete(),
                "The brokers do not show super.users and allow.everyone.if.no.acl.found to you, and either may allow more than the ACLs do.",
            ),
            (
                has_hosts,
                "Some ACLs of this user apply only to some addresses. Give an address to include them.",
            ),
            (
                patterns.iter().any(is_wide),
                "A name that ends with * stands for the names that no narrower ACL matches. Give a resource to check one name.",
            ),
        ];
        self.notes = notes.into_iter().filter_map(|(applies, note)| applies.then_some(note)).collect();
    }
}

fn row(pattern: &ResourcePattern, decisions: &[(Operation, Decision<&AclBinding>)]) -> Row {
    let names = |is_wanted: fn(&Decision<&AclBinding>) -> bool| {
        let wanted = decisions.iter().filter(|(_, decision)| is_wanted(decision));
        Vec::from_iter(wanted.map(|(operation, _)| operation_name(*operation))).join(", ")
    };
    let mut reasons = Vec::new();
    for (_, decision) in decisions {
        let reason = match decision {
            Decision::Allowed(acl) | Decision::Denied(acl) => sentence(acl),
            Decision::SuperUser => "super.users".to_owned(),
            Decision::Unprotected => "allow.everyone.if.no.acl.found".to_owned(),
            Decision::NotGranted => continue,
        };
        if !reasons.contains(&reason) {
            reasons.push(reason);
        }
    }
    Row {
        resource: Resource(pattern.clone()).to_string(),
        allowed: names(|decision| decision.is_allowed()),
        denied: names(|decision| matches!(decision, Decision::Denied(_))),
        reasons,
    }
}

//! Enforces ACLs: takes out of a request what its client may not do, and reports that in the response.
//!
//! Every request type has one rule, in the modules below; without one it cannot have a [`crate::Handler`]. Rules go by
//! names and run before any lookup of the resource, so that a denial does not disclose whether it exists. The handlers
//! of Fetch and OffsetFetch check the ACLs themselves: they have the partitions of the session, and one form of request
//! for all versions.

use std::net::IpAddr;
use std::sync::Arc;

use klamm_metadata::MetadataImage;
use klamm_protocol::{ApiRequest, ErrorCode, Uuid};
use klamm_security::audit::AuditEvent;
use klamm_security::{AccessRequest, Authorizer, Operation, Principal, ResourcePattern, ResourceType};
use klamm_types::TopicId;
use tracing::info;

use crate::audit::{ConnectionAudit, shortened};
use crate::cluster::{Cluster, OPERATIONS_NOT_ASKED};
use crate::context::RequestContext;
use crate::table::Response;

mod cluster;
mod configs;
mod groups;
mod metadata;
mod topics;
mod transactions;

/// Has a rule for who may send this request, and what in it.
pub trait Authorize: ApiRequest {
    /// Removes from the request what the client may not do.
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<Self::Response>;
}

/// Completes a response.
type Report<R> = Box<dyn FnOnce(&mut R) + Send>;

/// What a rule has decided.
pub enum Decision<R> {
    Allowed,
    /// The rest of the request is handled; the function adds the denials to the response. A client that expects no response
    /// learns of a denial by the end of its connection.
    Partly(Report<R>),
    Rejected(Response<R>),
}

impl<R> std::fmt::Debug for Decision<R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Allowed => "Allowed",
            Self::Partly(_) => "Partly",
            Self::Rejected(_) => "Rejected",
        })
    }
}

impl<R> Decision<R> {
    fn denied(response: R) -> Self {
        Self::Rejected(Response::Message(response))
    }

    fn partly(report: impl FnOnce(&mut R) + Send + 'static) -> Self {
        Self::Partly(Box::new(report))
    }

    /// Allows the request if no item had to be removed.
    fn without<T: Send + 'static>(
        removed: Vec<T>,
        report: impl FnOnce(&mut R, Vec<T>) + Send + 'static,
    ) -> Self {
        if removed.is_empty() {
            return Self::Allowed;
        }
        Self::partly(move |response| report(response, removed))
    }
}

/// Adds the denials to a response.
pub(crate) fn complete<R>(report: Report<R>, mut response: Response<R>) -> Response<R> {
    match &mut response {
        Response::Message(message) | Response::WithFiles(message, _) => report(message),
        Response::NotExpected => return Response::CloseConnection,
        Response::CloseConnection => {}
    }
    response
}

const TOPIC_DENIED: i16 = ErrorCode::TopicAuthorizationFailed.code();
const GROUP_DENIED: i16 = ErrorCode::GroupAuthorizationFailed.code();
const CLUSTER_DENIED: i16 = ErrorCode::ClusterAuthorizationFailed.code();
const TRANSACTION_DENIED: i16 = ErrorCode::TransactionalIdAuthorizationFailed.code();

/// What one client may do, by the ACLs at the time of its request.
pub struct AccessCheck {
    cluster: Arc<Cluster>,
    image: Arc<MetadataImage>,
    principal: Principal,
    host: IpAddr,
    version: i16,
    audit: Option<Arc<ConnectionAudit>>,
}

impl std::fmt::Debug for AccessCheck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AccessCheck").field("principal", &self.principal).finish_non_exhaustive()
    }
}

impl AccessCheck {
    /// `None` if the cluster has no authorizer.
    pub(crate) fn new(cluster: &Arc<Cluster>, context: &RequestContext) -> Option<Arc<Self>> {
        cluster.authorizer.as_ref()?;
        Some(Arc::new(Self {
            image: cluster.metadata.image(),
            cluster: Arc::clone(cluster),
            principal: context.session.principal(),
            host: context.peer.ip(),
            version: context.version,
            audit: context.session.audit.clone(),
        }))
    }

    fn decide(&self, decide: impl FnOnce(&Authorizer) -> bool) -> bool {
        self.cluster.authorizer.as_ref().is_none_or(decide)
    }

    fn request<'a>(
        &'a self,
        operation: Operation,
        resource: ResourceType,
        name: &'a str,
    ) -> AccessRequest<'a> {
        AccessRequest { principal: &self.principal, host: self.host, operation, resource, name }
    }

    /// Whether the client may do this. Logs nothing, so it suits resources that the client did not name.
    pub(crate) fn sees(&self, operation: Operation, resource: ResourceType, name: &str) -> bool {
        self.decide(|authorizer| authorizer.allows(&self.image, &self.request(operation, resource, name)))
    }

    /// Whether the client may know of this topic.
    pub(crate) fn sees_topic(&self, name: &str) -> bool {
        self.sees(Operation::Describe, ResourceType::Topic, name)
    }

    /// Whether the client may do what it asked for. A denial is logged.
    pub(crate) fn allows(&self, operation: Operation, resource: ResourceType, name: &str) -> bool {
        let is_allowed = self.sees(operation, resource, name);
        if !is_allowed {
            let (principal, host) = (&self.principal, self.host.to_canonical());
            let (operation, resource) = (operation.name(), resource.name());
            info!(%principal, %host, operation, resource, name, "access denied");
            if let Some(audit) = &self.audit {
                audit.record(
                    Some(principal),
                    AuditEvent::AccessDenied { operation, resource, name: shortened(name) },
                );
            }
        }
        is_allowed
    }

    fn cluster(&self, operation: Operation) -> bool {
        self.allows(operation, ResourceType::Cluster, ResourcePattern::CLUSTER)
    }

    pub(crate) fn topic(&self, operation: Operation, name: &str) -> bool {
        self.allows(operation, ResourceType::Topic, name)
    }

    pub(crate) fn group(&self, operation: Operation, name: &str) -> bool {
        self.allows(operation, ResourceType::Group, name)
    }

    fn transaction(&self, operation: Operation, id: &str) -> bool {
        self.allows(operation, ResourceType::TransactionalId, id)
    }

    /// Whether the client may do this to at least one topic.
    fn any_topic(&self, operation: Operation) -> bool {
        let request = self.request(operation, ResourceType::Topic, ResourcePattern::EVERY);
        self.decide(|authorizer| authorizer.allows_any(&self.image, &request))
    }

    /// The same as [`Self::topic`] for a request with a name or an id. A topic with an unknown id passes: its error says so.
    pub(crate) fn named_topic(&self, operation: Operation, name: &str, id: Uuid) -> bool {
        if !name.is_empty() {
            return self.topic(operation, name);
        }
        let known = self.image.topics.topic(TopicId::from(id));
        known.is_none_or(|known| self.topic(operation, known.name.as_str()))
    }

    /// Limits a bit set of operations to those that the client may do. [`OPERATIONS_NOT_ASKED`] stays as it is.
    fn limit_operations(&self, operations: &mut i32, resource: ResourceType, name: &str) {
        if *operations == OPERATIONS_NOT_ASKED {
            return;
        }
        let allowed = Operation::ALL.iter().filter(|operation| self.sees(**operation, resource, name));
        *operations &= allowed.fold(0, |bits, operation| bits | 1 << operation.code());
    }

    /// The same for the cluster. A client that may not describe it learns nothing.
    fn limit_cluster_operations(&self, operations: &mut i32) {
        let name = ResourcePattern::CLUSTER;
        if *operations != OPERATIONS_NOT_ASKED && !self.sees(Operation::Describe, ResourceType::Cluster, name)
        {
            *operations = 0;
        }
        self.limit_operations(operations, ResourceType::Cluster, name);
    }
}

/// Removes the items that are not allowed, and returns them.
pub(crate) fn remove_denied<T>(items: &mut Vec<T>, mut is_allowed: impl FnMut(&T) -> bool) -> Vec<T> {
    items.extract_if(.., |item| !is_allowed(item)).collect()
}

fn message(code: i16) -> Option<String> {
    ErrorCode::from_code(code).map(|code| code.message().to_owned())
}

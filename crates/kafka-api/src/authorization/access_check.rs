//! Checks the operations of one request against the ACLs, and logs denials.

use std::net::IpAddr;
use std::sync::Arc;

use klamm_metadata::MetadataImage;
use klamm_protocol::Uuid;
use klamm_security::audit::AuditEvent;
use klamm_security::{AccessRequest, Authorizer, Operation, Principal, ResourcePattern, ResourceType};
use klamm_types::TopicId;
use tracing::info;

use crate::audit::{ConnectionAudit, shortened};
use crate::handlers::cluster::{Cluster, OPERATIONS_NOT_ASKED};
use crate::login::session::Session;

/// What one client may do, by the ACLs at the time of its request.
#[derive(derive_more::Debug)]
#[debug("AccessCheck({principal:?})")]
pub struct AccessCheck {
    pub(super) cluster: Arc<Cluster>,
    pub(super) image: Arc<MetadataImage>,
    principal: Principal,
    host: IpAddr,
    pub(super) version: i16,
    audit: Option<Arc<ConnectionAudit>>,
}

impl AccessCheck {
    /// `None` if the cluster has no authorizer.
    pub(crate) fn new(
        cluster: &Arc<Cluster>,
        session: &Session,
        host: IpAddr,
        version: i16,
    ) -> Option<Arc<Self>> {
        cluster.authorizer.as_ref()?;
        Some(Arc::new(Self {
            image: cluster.metadata.image(),
            cluster: Arc::clone(cluster),
            principal: session.principal(),
            host,
            version,
            audit: session.audit.clone(),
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

    pub(crate) fn sees_cluster(&self) -> bool {
        self.sees(Operation::Describe, ResourceType::Cluster, ResourcePattern::CLUSTER)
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

    pub(super) fn cluster(&self, operation: Operation) -> bool {
        self.allows(operation, ResourceType::Cluster, ResourcePattern::CLUSTER)
    }

    pub(crate) fn topic(&self, operation: Operation, name: &str) -> bool {
        self.allows(operation, ResourceType::Topic, name)
    }

    pub(crate) fn group(&self, operation: Operation, name: &str) -> bool {
        self.allows(operation, ResourceType::Group, name)
    }

    pub(super) fn transaction(&self, operation: Operation, id: &str) -> bool {
        self.allows(operation, ResourceType::TransactionalId, id)
    }

    /// Whether the client may do this to at least one topic.
    pub(super) fn any_topic(&self, operation: Operation) -> bool {
        let request = self.request(operation, ResourceType::Topic, ResourcePattern::EVERY);
        self.decide(|authorizer| authorizer.allows_any(&self.image, &request))
    }

    /// The same as [`Self::topic`] for a request with a name or an id. A topic with an unknown id passes: its error says so.
    pub(crate) fn named_topic(&self, operation: Operation, name: &str, id: Uuid) -> bool {
        if !name.is_empty() {
            return self.topic(operation, name);
        }
        let known = self.image.topics.topic(self.image.stored_id(TopicId::from(id)));
        known.is_none_or(|known| self.topic(operation, known.name.as_str()))
    }

    /// Limits a bit set of operations to those that the client may do. [`OPERATIONS_NOT_ASKED`] stays as it is.
    pub(super) fn limit_operations(&self, operations: &mut i32, resource: ResourceType, name: &str) {
        if *operations == OPERATIONS_NOT_ASKED {
            return;
        }
        let allowed = Operation::ALL.iter().filter(|operation| self.sees(**operation, resource, name));
        *operations &= allowed.fold(0, |bits, operation| bits | 1 << operation.code());
    }

    /// The same for the cluster. A client that may not describe it learns nothing.
    pub(super) fn limit_cluster_operations(&self, operations: &mut i32) {
        let name = ResourcePattern::CLUSTER;
        if *operations != OPERATIONS_NOT_ASKED && !self.sees(Operation::Describe, ResourceType::Cluster, name)
        {
            *operations = 0;
        }
        self.limit_operations(operations, ResourceType::Cluster, name);
    }
}

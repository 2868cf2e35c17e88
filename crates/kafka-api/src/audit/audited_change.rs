//! Records an administrative request, with its result.

use std::any::Any;
use std::sync::Arc;

use klamm_protocol::ApiKey;
use klamm_security::Principal;
use klamm_security::audit::AuditEvent;

use super::{ConnectionAudit, changes};
use crate::dispatch::context::RequestContext;

/// An administrative request in progress. It is recorded on drop, so a client cannot hide it by disconnecting.
pub(crate) struct AuditedChange {
    audit: Arc<ConnectionAudit>,
    principal: Principal,
    api: ApiKey,
    resources: Vec<String>,
    errors: Option<Vec<i16>>,
}

impl AuditedChange {
    /// `None` without an audit log, and for requests that are not administrative changes.
    pub(crate) fn of(context: &RequestContext, request: &dyn Any) -> Option<Box<Self>> {
        let audit = context.session.audit.as_ref()?;
        let resources = changes::resources(request)
            .or_else(|| changes::reset_group(request, context.client_id.as_deref()))?;
        Some(Box::new(Self {
            audit: audit.clone(),
            principal: context.session.principal(),
            api: context.key,
            resources,
            errors: None,
        }))
    }

    pub(crate) fn on_response(&mut self, errors: &[i16]) {
        self.errors = Some(errors.iter().copied().take(changes::RESOURCES_MAX).collect());
    }
}

impl Drop for AuditedChange {
    fn drop(&mut self) {
        let event = AuditEvent::Change {
            api: self.api.name(),
            resources: &self.resources,
            errors: self.errors.as_deref(),
        };
        self.audit.record(Some(&self.principal), event);
    }
}

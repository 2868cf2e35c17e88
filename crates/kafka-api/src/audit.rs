//! What connections write to the audit log.

mod changes;

use std::any::Any;
use std::net::SocketAddr;
use std::sync::Arc;

use klamm_protocol::ApiKey;
use klamm_security::Principal;
use klamm_security::audit::{AuditEntry, AuditEvent, AuditLog};

use crate::context::RequestContext;
use crate::session::wall_clock;

/// The longest text from a client in an event.
const TEXT_BYTES_MAX: usize = 1_024;

pub(crate) fn shortened(text: &str) -> &str {
    text.split_at(text.floor_char_boundary(TEXT_BYTES_MAX)).0
}

/// The audit log, for the events of one connection.
#[derive(Debug)]
pub(crate) struct ConnectionAudit {
    pub(crate) log: AuditLog,
    pub(crate) peer: SocketAddr,
    pub(crate) listener: Arc<str>,
}

impl ConnectionAudit {
    pub(crate) fn record(&self, principal: Option<&Principal>, event: AuditEvent<'_>) {
        let principal = principal.map(ToString::to_string);
        self.log.record(&AuditEntry {
            time_ms: wall_clock().0,
            event,
            principal,
            peer: self.peer,
            listener: &self.listener,
        });
    }
}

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
        let resources = changes::resources(request)?;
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

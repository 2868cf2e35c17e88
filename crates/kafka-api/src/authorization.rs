//! Enforces ACLs: takes out of a request what its client may not do, and reports that in the response.
//!
//! Every request type has one rule, in the modules below; without one it cannot have a [`crate::Handler`]. Rules go by
//! names and run before any lookup of the resource, so that a denial does not disclose whether it exists. The handlers
//! of Fetch and OffsetFetch check the ACLs themselves: they have the partitions of the session, and one form of request
//! for all versions. So do those of ShareFetch and ShareAcknowledge for topics.

use std::sync::Arc;

use klamm_protocol::{ApiRequest, ErrorCode};

use crate::dispatch::response::Response;

pub(crate) mod access_check;
mod cluster;
mod configs;
mod groups;
mod metadata;
mod share_groups;
mod streams;
mod topics;
mod transactions;

pub use access_check::AccessCheck;

/// A request type with a rule for the permissions that a client needs to send it.
pub trait Authorize: ApiRequest {
    /// Removes from the request what the client may not do.
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<Self::Response>;
}

/// Adds the denials to a response.
pub(crate) type Report<R> = Box<dyn FnOnce(&mut R) + Send>;

/// What a rule has decided.
#[derive(derive_more::Debug)]
pub enum Decision<R> {
    Allowed,
    /// The rest of the request is handled; the function adds the denials to the response. A client that expects no response
    /// learns of a denial by the end of its connection.
    #[debug("Partly")]
    Partly(Report<R>),
    #[debug("Rejected")]
    Rejected(Response<R>),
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

const TOPIC_DENIED: i16 = ErrorCode::TopicAuthorizationFailed.code();
const GROUP_DENIED: i16 = ErrorCode::GroupAuthorizationFailed.code();
const CLUSTER_DENIED: i16 = ErrorCode::ClusterAuthorizationFailed.code();
const TRANSACTION_DENIED: i16 = ErrorCode::TransactionalIdAuthorizationFailed.code();

/// Removes the items that are not allowed, and returns them.
pub(crate) fn remove_denied<T>(items: &mut Vec<T>, mut is_allowed: impl FnMut(&T) -> bool) -> Vec<T> {
    items.extract_if(.., |item| !is_allowed(item)).collect()
}

fn message(code: i16) -> Option<String> {
    ErrorCode::from_code(code).map(|code| code.message().to_owned())
}

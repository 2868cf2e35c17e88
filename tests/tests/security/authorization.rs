//! ACLs: their effect, their storage, and the audit log.

pub(crate) mod authorizer;
pub(crate) mod elections;
pub(crate) mod hosts;
pub(crate) mod listings;
pub(crate) mod stored;

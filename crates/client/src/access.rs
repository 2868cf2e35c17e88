//! The rules for ACLs and quotas that the command line and the console share: how they are written, which
//! ACLs a change concerns, and what a user may do.

mod notation;
mod rights;
mod selection;

pub use klamm_security::{check_host, host_addresses};
pub use notation::{
    DEFAULT_ENTITY, Resource, check_meant, check_quota_names, check_user_name, operation, operation_name,
    permission, permission_name, principal, quota_entity, with_type,
};
pub use rights::{Rights, applies_to, governs_connections, operations_of};
pub use selection::{AclSelection, new_acls};

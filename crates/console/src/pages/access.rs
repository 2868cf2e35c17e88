//! Users, ACLs and quotas: their lists, what a user may do, and the changes.

pub(crate) mod acl;
pub(crate) mod list;
pub(crate) mod quota;
pub(crate) mod rights;
pub(crate) mod user;

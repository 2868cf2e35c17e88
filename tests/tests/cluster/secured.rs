//! Clusters with TLS and logins.

pub(crate) mod links;
pub(crate) mod logins;

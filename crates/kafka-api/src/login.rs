//! Finds out who a client is: by its TLS handshake, or by SASL.

pub(crate) mod handshake;
pub(crate) mod limits;
pub(crate) mod session;

//! Logins, sessions, and the checks of every request.

pub(crate) mod bearer;
pub(crate) mod guard;
pub(crate) mod login;
pub(crate) mod proxy;
pub(crate) mod sessions;

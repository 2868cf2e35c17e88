//! The request handlers, grouped by the entries of the menu.

pub(crate) mod cluster;
pub(crate) mod groups;
pub(crate) mod search;
pub(crate) mod subjects;
pub(crate) mod topics;

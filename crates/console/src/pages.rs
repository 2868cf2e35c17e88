//! The request handlers, grouped by the entries of the menu.

pub(crate) mod access;
mod charts;
pub(crate) mod cluster;
pub(crate) mod connect;
pub(crate) mod groups;
mod offset_choice;
pub(crate) mod search;
pub(crate) mod setting;
pub(crate) mod subject_changes;
pub(crate) mod subjects;
pub(crate) mod topics;

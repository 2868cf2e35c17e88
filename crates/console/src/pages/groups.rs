//! The list of groups, and the pages of one group.

pub(crate) mod delete;
pub(crate) mod group;
pub(crate) mod list;
pub(crate) mod replay;
pub(crate) mod reset;

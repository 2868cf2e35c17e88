//! The list of topics, and the pages of one topic.

pub(crate) mod create;
pub(crate) mod delete;
pub(crate) mod deleted;
mod draft;
pub(crate) mod export;
pub(crate) mod grow;
pub(crate) mod history;
pub(crate) mod list;
pub(crate) mod live;
pub(crate) mod messages;
pub(crate) mod produce;
pub(crate) mod record;
mod search_form;
pub(crate) mod settings;
pub(crate) mod topic;
pub(crate) mod trim;

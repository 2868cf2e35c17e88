//! Clients of the classic protocol in a consumer group.

mod conversion;
pub(super) mod embedded;
mod member;

//! An *item* is one answer of a comparison of both clusters, such as whether an ACL is copied.

use std::fmt;

use crate::mirror::MirrorError;

/// The name of the item that stands for all things of a kind.
pub(crate) const ALL: &str = "*";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ItemState {
    Copied,
    /// A copier will copy it.
    Pending,
    /// It belongs to this cluster, so the source does not change it.
    Moved,
    /// The clusters differ in something that the mirror leaves to the operator.
    Differs,
    Unknown,
    /// It is selected, and cannot be copied.
    Failed,
}

impl ItemState {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Copied => "copied",
            Self::Pending => "pending",
            Self::Moved => "moved",
            Self::Differs => "differs",
            Self::Unknown => "unknown",
            Self::Failed => "failed",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// Such as `topic`, `group` or `acl`; `docs/operate/mirror.md` lists all.
    pub kind: &'static str,
    pub name: String,
    pub state: ItemState,
    /// What differs, and what to do about that.
    pub reason: Option<String>,
    /// Whether it makes the commands fail.
    pub is_problem: bool,
    /// Whether the cause is an error that may pass by itself.
    pub(crate) is_temporary: bool,
}

impl Item {
    pub(crate) fn new(kind: &'static str, name: impl ToString, state: ItemState) -> Self {
        let is_problem = state == ItemState::Failed && is_essential(kind);
        Self { kind, name: name.to_string(), state, reason: None, is_problem, is_temporary: false }
    }

    /// Whether the mirror's file selects it, and it cannot be read or copied.
    pub fn is_left_behind(&self) -> bool {
        self.is_problem || (!is_essential(self.kind) && self.state >= ItemState::Unknown)
    }

    /// Whether it is a topic that has cut over, with a remark on that.
    pub fn is_cutover_notice(&self) -> bool {
        self.kind == "topic" && self.state == ItemState::Moved && self.reason.is_some()
    }

    pub(crate) fn because(self, reason: impl ToString) -> Self {
        Self { reason: Some(reason.to_string()), ..self }
    }

    /// Something that is selected and cannot be read. `fix` is for an error that lasts.
    pub(crate) fn unreadable(kind: &'static str, name: &str, error: &MirrorError, fix: &str) -> Self {
        let is_temporary = is_temporary(error);
        let reason = if is_temporary { error.to_string() } else { with_fix(error, fix) };
        Self {
            is_problem: is_essential(kind),
            is_temporary,
            ..Self::new(kind, name, ItemState::Unknown).because(reason)
        }
    }
}

/// Whether records, offsets or access control depend on items of this kind. The others only get warnings.
fn is_essential(kind: &str) -> bool {
    !matches!(kind, "group-setting" | "quota")
}

fn is_temporary(error: &MirrorError) -> bool {
    matches!(error, MirrorError::Source(it) | MirrorError::Target(it) if it.is_retryable())
}

/// Joins both to one sentence, although the messages of brokers end with a full stop.
pub(crate) fn with_fix(cause: impl ToString, fix: &str) -> String {
    format!("{}; {fix}", cause.to_string().trim_end_matches('.'))
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match self.state {
            ItemState::Copied => "is as at the source",
            ItemState::Pending => "is not copied yet",
            ItemState::Moved => "belongs to this cluster",
            ItemState::Differs => "differs",
            ItemState::Unknown => "is unknown",
            ItemState::Failed => "cannot be copied",
        };
        write!(f, "{} {} {state}", self.kind, self.name)?;
        self.reason.as_ref().map_or(Ok(()), |reason| write!(f, ": {reason}"))
    }
}

#[cfg(test)]
mod tests {
    use klamm_client::{ApiError, ClientError};
    use klamm_protocol::ErrorCode;

    use super::*;

    #[test]
    fn group_settings_and_quotas_are_only_warnings() {
        let denied = ApiError { code: ErrorCode::GroupAuthorizationFailed, message: None };
        let denied = MirrorError::Source(ClientError::Api(denied));
        for (kind, fails) in
            [("group-setting", false), ("quota", false), ("group", true), ("setting", true), ("acl", true)]
        {
            for item in [Item::new(kind, "a", ItemState::Failed), Item::unreadable(kind, "a", &denied, "")] {
                assert_eq!((item.is_problem, item.is_left_behind()), (fails, true), "{item}");
            }
        }
    }
}

//! Converts between gRPC statuses and typed errors. No other module of the workspace uses status codes for these
//! errors.

use std::error::Error;

use bytes::Bytes;
use klamm_pb::controller::v1::ControllerHint;
use klamm_types::{BrokerId, QuorumId};
use prost::Message;
use tonic::{Code, ConnectError, Status, TimeoutExpired};

use crate::NodeAddress;

/// Why a call between nodes failed. Errors of the operation itself are part of the response.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RpcError {
    /// No connection could be made: the call was not sent.
    #[error("cannot be reached: {reason}")]
    Unreachable { reason: String },
    /// The connection broke. The call may have been executed.
    #[error("the connection broke: {reason}")]
    Lost { reason: String },
    /// No response within the deadline. The call may have been executed, or may still be.
    #[error("no response before the timeout")]
    TimedOut,
    /// The node is not the active controller; it has executed nothing.
    #[error("not the active controller")]
    NotActiveController {
        /// The active controller, as far as the node knows.
        hint: Option<ControllerLocation>,
    },
    /// The two nodes belong to different clusters. Nothing was executed, and never will be.
    #[error("foreign cluster: {message}")]
    ForeignCluster {
        /// Both clusters.
        message: String,
    },
    /// The two nodes belong to different quorums. Nothing was executed. Another node may belong to the right one.
    #[error("foreign quorum: {message}")]
    ForeignQuorum {
        /// Both quorums.
        message: String,
    },
    /// The address is that of another node. Nothing was executed.
    #[error("wrong node: {message}")]
    WrongNode {
        /// Both nodes.
        message: String,
    },
    /// A message is longer than its receiver takes.
    #[error("message too long: {message}")]
    TooLong {
        /// How long, and what is allowed.
        message: String,
    },
    /// The node is overloaded. Nothing was executed.
    #[error("overloaded: {message}")]
    Overloaded {
        /// The resource that is exhausted.
        message: String,
    },
    /// The request cannot be understood. Nothing was executed.
    #[error("invalid request: {message}")]
    Invalid { message: String },
    /// The other node's binary does not support the call.
    #[error("the call is not supported: {message}")]
    Unsupported { message: String },
    /// The node failed. It is unknown whether the call was executed.
    #[error("failed: {message}")]
    Failed { message: String },
}

impl RpcError {
    /// Whether the same call may succeed later, there or at another node.
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Unreachable { .. }
            | Self::Lost { .. }
            | Self::TimedOut
            | Self::NotActiveController { .. }
            | Self::ForeignQuorum { .. }
            | Self::WrongNode { .. }
            | Self::Overloaded { .. }
            | Self::Failed { .. } => true,
            Self::ForeignCluster { .. }
            | Self::TooLong { .. }
            | Self::Invalid { .. }
            | Self::Unsupported { .. } => false,
        }
    }

    /// Whether it is certain that the call had no effect, so that even a call that must not happen twice may be
    /// repeated.
    pub const fn is_without_effect(&self) -> bool {
        match self {
            Self::Unreachable { .. }
            | Self::NotActiveController { .. }
            | Self::ForeignCluster { .. }
            | Self::ForeignQuorum { .. }
            | Self::WrongNode { .. }
            | Self::Overloaded { .. }
            | Self::Invalid { .. }
            | Self::Unsupported { .. } => true,
            // The message that was too long may have been the response.
            Self::Lost { .. } | Self::TimedOut | Self::TooLong { .. } | Self::Failed { .. } => false,
        }
    }
}

impl From<Status> for RpcError {
    fn from(status: Status) -> Self {
        if let Some(reason) = connect_error(&status) {
            return Self::Unreachable { reason };
        }
        // A call whose connection closes under it is cancelled too.
        let mut causes = std::iter::successors(status.source(), |cause| (*cause).source());
        let is_timeout =
            status.code() == Code::DeadlineExceeded || causes.any(<dyn Error>::is::<TimeoutExpired>);
        if status.source().is_some() && !is_timeout {
            // This status was created locally because the connection broke. Its code says nothing about the call: for
            // example, `ResourceExhausted` may mean that the other side closed the connection because of other calls.
            return Self::Lost { reason: describe(&status) };
        }
        let message = status.message().to_owned();
        match status.code() {
            // The stubs report an expired timeout as a cancellation.
            Code::DeadlineExceeded | Code::Cancelled => Self::TimedOut,
            Code::FailedPrecondition => Self::NotActiveController { hint: hint_from(status.details()) },
            Code::PermissionDenied | Code::Unauthenticated => Self::ForeignCluster { message },
            Code::DataLoss => Self::ForeignQuorum { message },
            Code::NotFound => Self::WrongNode { message },
            Code::OutOfRange => Self::TooLong { message },
            Code::ResourceExhausted => Self::Overloaded { message },
            Code::InvalidArgument => Self::Invalid { message },
            Code::Unimplemented => Self::Unsupported { message },
            Code::Unavailable => Self::Lost { reason: message },
            Code::Ok | Code::Unknown | Code::AlreadyExists | Code::Aborted | Code::Internal => {
                Self::Failed { message }
            }
        }
    }
}

/// The system's error, if connecting failed.
fn connect_error(status: &Status) -> Option<String> {
    let mut cause = status.source();
    while let Some(error) = cause {
        if error.is::<ConnectError>() {
            return Some(error.source().map_or_else(|| error.to_string(), innermost));
        }
        cause = error.source();
    }
    None
}

fn describe(status: &Status) -> String {
    status.source().map_or_else(|| status.message().to_owned(), innermost)
}

fn innermost(error: &(dyn Error + 'static)) -> String {
    let mut last = error;
    while let Some(next) = last.source() {
        last = next;
    }
    last.to_string()
}

/// The address of the active controller.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ControllerLocation {
    /// The controller.
    pub node_id: BrokerId,
    pub address: NodeAddress,
}

/// The status of a node that is not the active controller. It has executed nothing.
pub fn not_active_controller(hint: Option<&ControllerLocation>) -> Status {
    let hint = match hint {
        Some(location) => ControllerHint {
            node_id: location.node_id.0,
            host: location.address.host.clone(),
            port: u32::from(location.address.port),
        },
        None => ControllerHint { node_id: BrokerId::NONE.0, host: String::new(), port: 0 },
    };
    let details = Bytes::from(hint.encode_to_vec());
    Status::with_details(Code::FailedPrecondition, "not the active controller", details)
}

fn hint_from(details: &[u8]) -> Option<ControllerLocation> {
    let hint = ControllerHint::decode(details).ok()?;
    let port = u16::try_from(hint.port).ok().filter(|port| *port > 0)?;
    let known = hint.node_id >= 0 && !hint.host.is_empty();
    known.then(|| ControllerLocation {
        node_id: BrokerId(hint.node_id),
        address: NodeAddress::new(hint.host, port),
    })
}

/// The status for a caller of another cluster.
pub fn foreign_cluster(theirs: &str, ours: &str) -> Status {
    // Do not echo more than the length of a cluster id.
    let theirs: String = theirs.chars().take(64).collect();
    Status::permission_denied(format!("this is cluster {ours}, not {theirs:?}"))
}

/// The status for a caller with the metadata of another quorum. One of the two quorums was created while the metadata
/// of the other was lost or unreachable.
pub fn foreign_quorum(theirs: QuorumId, ours: QuorumId) -> Status {
    Status::data_loss(format!(
        "this node belongs to quorum {ours}, the caller to {theirs}: one of them was created without the metadata of the other"
    ))
}

/// The status for a call that is meant for another node.
pub fn wrong_node(meant: u64, this: BrokerId) -> Status {
    Status::not_found(format!("this is node {this}, not {meant}"))
}

/// The status of a node that is overloaded. It has executed nothing.
pub fn overloaded(what: &str) -> Status {
    Status::resource_exhausted(what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hint_travels_in_the_details() {
        let location = ControllerLocation { node_id: BrokerId(3), address: NodeAddress::new("c", 9093) };
        let error = RpcError::from(not_active_controller(Some(&location)));
        assert_eq!(error, RpcError::NotActiveController { hint: Some(location) });
        let error = RpcError::from(not_active_controller(None));
        assert_eq!(error, RpcError::NotActiveController { hint: None });
        assert!(error.is_without_effect() && error.is_retryable());
    }

    #[test]
    fn a_senseless_hint_is_none() {
        let hint = |node_id, host: &str, port| {
            hint_from(&ControllerHint { node_id, host: host.to_owned(), port }.encode_to_vec())
        };
        assert_eq!(hint(1, "", 9093), None);
        assert_eq!(hint(1, "c", 0), None);
        assert_eq!(hint(1, "c", 65_536), None);
        assert_eq!(hint(-1, "c", 9093), None);
        assert_eq!(hint_from(&[0xff; 9]), None);
        assert!(hint(0, "c", 1).is_some());
    }

    #[test]
    fn what_this_side_says_of_its_connection_is_no_rejection() {
        for code in
            [Code::ResourceExhausted, Code::Cancelled, Code::PermissionDenied, Code::Internal, Code::Unknown]
        {
            let mut status = Status::new(code, "h2 protocol error");
            status.set_source(std::sync::Arc::new(std::io::Error::other("broken")));
            let error = RpcError::from(status);
            assert_eq!(error, RpcError::Lost { reason: "broken".to_owned() }, "{code}");
            assert!(!error.is_without_effect());
        }
    }

    #[test]
    fn statuses_map_to_errors() {
        let rejected = RpcError::from(foreign_cluster("theirs", "ours"));
        assert!(matches!(&rejected, RpcError::ForeignCluster { message } if message.contains("theirs")));
        assert!(!rejected.is_retryable());
        assert!(matches!(RpcError::from(wrong_node(4, BrokerId(1))), RpcError::WrongNode { .. }));
        assert!(matches!(RpcError::from(overloaded("queue")), RpcError::Overloaded { .. }));
        let unknown = RpcError::from(Status::internal("x"));
        assert!(!unknown.is_without_effect() && unknown.is_retryable());
        assert_eq!(RpcError::from(Status::deadline_exceeded("x")), RpcError::TimedOut);
        assert_eq!(RpcError::from(Status::from_error(Box::new(TimeoutExpired(())))), RpcError::TimedOut);
    }
}

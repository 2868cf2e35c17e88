//! The resources that have settings, as the protocol identifies them.

use klamm_pb::metadata::v1::ResourceType as PbType;
use klamm_protocol::ErrorCode;
use klamm_types::BrokerId;

use crate::handlers::cluster::controller_request::ApiError;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum ResourceKind {
    Topic = 2,
    Broker = 4,
    BrokerLogger = 8,
    ClientMetrics = 16,
    Group = 32,
}

impl ResourceKind {
    /// In the order of their codes.
    pub(crate) const ALL: [Self; 5] =
        [Self::Topic, Self::Broker, Self::BrokerLogger, Self::ClientMetrics, Self::Group];

    pub(crate) fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.code() == code)
    }

    pub(crate) const fn code(self) -> i8 {
        self as i8
    }

    /// The type in requests to the controller. Loggers have none, since their levels are local to a broker.
    pub(crate) fn to_pb(self) -> Option<PbType> {
        match self {
            Self::Topic => Some(PbType::Topic),
            Self::Broker => Some(PbType::Broker),
            Self::BrokerLogger => None,
            Self::ClientMetrics => Some(PbType::ClientMetrics),
            Self::Group => Some(PbType::Group),
        }
    }
}

/// The broker id in the name of a resource.
///
/// # Errors
/// INVALID_REQUEST if the name is not a number.
pub(crate) fn broker_of(name: &str) -> Result<BrokerId, ApiError> {
    let rejected = || {
        let name: String = name.chars().take(64).collect();
        ApiError::new(ErrorCode::InvalidRequest, format!("Node id must be an integer, but it is: {name}"))
    };
    name.parse().map(BrokerId).map_err(|_| rejected())
}

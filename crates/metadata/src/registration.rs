//! What the metadata stores about a broker, and its changes.

use std::fmt;

use klamm_types::{BrokerEpoch, BrokerId, Offset};

macro_rules! identity {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub [u8; 16]);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:032x}", u128::from_be_bytes(self.0))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self)
            }
        }
    };
}

identity!(
    /// Identifies one start of a broker's process: 128 random bits.
    IncarnationId
);
identity!(
    /// Names one formatted log directory: 128 random bits. A wiped disk comes back with another.
    DirectoryId
);

/// How a listener encrypts traffic and authenticates clients.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SecurityProtocol {
    /// Neither encryption nor authentication.
    Plaintext,
    Ssl,
    /// SASL on a bare connection.
    SaslPlaintext,
    /// SASL inside TLS.
    SaslSsl,
}

/// An address at which a broker can be reached.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Endpoint {
    /// Listener name, unique within a broker.
    pub listener: String,
    /// Host name or address as advertised.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// Protection of the listener.
    pub security_protocol: SecurityProtocol,
}

/// The levels of one feature that a binary supports; both ends inclusive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FeatureRange {
    /// For example `metadata.version`.
    pub name: String,
    /// The lowest level.
    pub level_min: u16,
    /// The highest level; at least `level_min`.
    pub level_max: u16,
}

impl FeatureRange {
    /// The entry that tells other nodes this binary's [release](klamm_types::Release). It cannot be finalized.
    pub fn own_release() -> Self {
        Self { name: klamm_types::Release::own_feature_name(), level_min: 0, level_max: 0 }
    }

    /// Whether a cluster at `level` can use the binary. Level 0, "off", is always supported.
    pub fn supports(&self, level: u16) -> bool {
        level == 0 || (self.level_min..=self.level_max).contains(&level)
    }
}

/// The registration of a broker.
///
/// ```text
///   (unknown) --register--> fenced --unfence--> active --wants to stop--> shutting down --go--> fenced
///                             ^                    |                                              |
///                             +-------fence--------+              register again <----------------+
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BrokerRegistration {
    pub id: BrokerId,
    /// Index of the metadata log entry that registered this incarnation; unique in the cluster.
    pub epoch: BrokerEpoch,
    /// The process that registered.
    pub incarnation: IncarnationId,
    /// The log directory from which the broker serves.
    pub directory: DirectoryId,
    /// The endpoints, in the order of the broker's configuration.
    pub endpoints: Vec<Endpoint>,
    /// `broker.rack`, for rack-aware placement.
    pub rack: Option<String>,
    /// Supported features, ordered by name.
    pub features: Vec<FeatureRange>,
    /// A fenced broker serves no client, leads nothing and is in no ISR.
    pub fenced: bool,
    /// Whether the broker is in a controlled shutdown. It may keep leading partitions that no other replica
    /// can lead, but it is not elected any more.
    pub shutting_down: bool,
    /// Whether the broker gets no new replicas (KIP-1066).
    pub cordoned: bool,
    /// The start of the newest timeline in which the broker's process has changed its registration. A restore
    /// concludes from it that the broker ran in that timeline.
    pub heard_in: Option<Offset>,
}

impl BrokerRegistration {
    /// Whether the broker may be elected and may join an ISR.
    pub fn is_active(&self) -> bool {
        !self.fenced && !self.shutting_down
    }

    pub fn endpoint(&self, listener: &str) -> Option<&Endpoint> {
        self.endpoints.iter().find(|endpoint| endpoint.listener == listener)
    }

    /// The supported range of `feature`; `None` if the binary does not support it.
    pub fn feature(&self, feature: &str) -> Option<&FeatureRange> {
        self.features.iter().find(|range| range.name == feature)
    }
}

/// Changes of a broker's registration; `None` means unchanged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BrokerChanged {
    pub broker: BrokerId,
    /// The registration that changes.
    pub epoch: BrokerEpoch,
    pub fenced: Option<bool>,
    /// Whether the broker is in a controlled shutdown.
    pub shutting_down: Option<bool>,
    /// Whether the broker gets no new replicas.
    pub cordoned: Option<bool>,
}

impl BrokerChanged {
    /// A change of this registration that changes nothing yet.
    pub fn of(registration: &BrokerRegistration) -> Self {
        Self {
            broker: registration.id,
            epoch: registration.epoch,
            fenced: None,
            shutting_down: None,
            cordoned: None,
        }
    }
}

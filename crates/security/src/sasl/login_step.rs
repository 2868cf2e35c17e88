//! The outcome of one message of a login, for all SASL mechanisms.

use klamm_types::Timestamp;

use crate::sasl::mechanism::ScramMechanism;

/// Why a login failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SaslError {
    /// One text for a wrong user and a wrong password, so that user names cannot be enumerated.
    #[error("invalid user name or password")]
    InvalidCredentials,
    #[error("malformed SASL message")]
    Malformed,
    #[error(transparent)]
    Token(TokenError),
    /// No fault of the client, which should try again.
    #[error("this broker has not been able to load the keys of the token issuer yet")]
    NoIssuerKeys,
    #[error("the login failed on the server: {0}")]
    Internal(&'static str),
}

/// The result of one message of a client.
#[derive(PartialEq, Eq, Debug)]
pub enum SaslStep {
    /// The client has to answer this.
    Continue(Vec<u8>),
    Done {
        response: Vec<u8>,
        /// The name of the user.
        user: String,
        credential: Credential,
    },
}

/// What a client has logged in with.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Credential {
    Plain,
    Scram(ScramMechanism),
    DelegationToken { id: String, expires: Timestamp },
    Bearer { expires: Timestamp },
}

impl Credential {
    pub const fn expires(&self) -> Option<Timestamp> {
        match self {
            Self::Plain | Self::Scram(_) => None,
            Self::DelegationToken { expires, .. } | Self::Bearer { expires } => Some(*expires),
        }
    }
}

/// Why a token is rejected. No text contains a part of the token.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TokenError {
    #[error("the token is not a signed JWT")]
    Malformed,
    #[error("the token is signed with a key that the issuer has not published")]
    UnknownKey,
    #[error("the token has an invalid signature or an unsupported algorithm")]
    Signature,
    #[error("the token lacks its subject or its expiry time")]
    MissingClaim,
    #[error("the token has expired")]
    Expired,
    #[error("the token is not valid yet")]
    NotYetValid,
    #[error("the token is not from sasl.oauthbearer.expected.issuer")]
    Issuer,
    #[error("the token is not for sasl.oauthbearer.expected.audience")]
    Audience,
    #[error("the authorization id differs from the subject of the token")]
    OtherUser,
}

//! Options for all parts of the client.

use std::time::Duration;

use klamm_security::ClientSecurity;

/// Settings of a [`Cluster`](crate::Cluster) and its connections.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// `client.id`; default `klamm`.
    pub client_id: String,
    /// The timeout for opening a connection, including version negotiation but not DNS; default 3 s.
    pub connect_timeout: Duration,
    /// The timeout of a request, after which the connection is closed; default 10 s.
    pub request_timeout: Duration,
    /// The timeout of an operation with all its retries (`default.api.timeout.ms`); default 30 s.
    pub operation_timeout: Duration,
    /// How long a metadata request waits for one broker before it tries the next; default 1 s.
    pub metadata_timeout: Duration,
    /// The delay before the first retry, which doubles with each further one; default 10 ms.
    pub retry_backoff: Duration,
    /// The maximum delay before a retry; default 250 ms.
    pub retry_backoff_max: Duration,
    /// The maximum number of pending requests on a connection; default 64.
    pub in_flight_max: usize,
    /// The maximum size of a response in bytes; default 256 MiB.
    pub response_bytes_max: usize,
    /// TLS and the login; by default neither.
    pub security: ClientSecurity,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            client_id: "klamm".to_owned(),
            connect_timeout: Duration::from_secs(3),
            request_timeout: Duration::from_secs(10),
            operation_timeout: Duration::from_secs(30),
            metadata_timeout: Duration::from_secs(1),
            retry_backoff: Duration::from_millis(10),
            retry_backoff_max: Duration::from_millis(250),
            in_flight_max: 64,
            response_bytes_max: 256 << 20,
            security: ClientSecurity::default(),
        }
    }
}

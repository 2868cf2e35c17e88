//! The timeouts after which nodes treat a silent node or disk as failed.

use std::time::Duration;

use klamm_client::ClientOptions;

/// Chooses between a server's failure detection and one that a stall of the test machine does not trigger.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Timeouts {
    /// Those of a server without any setting.
    Default,
    /// A silent broker is fenced only when its session of 3 s expires, which a stall of a second does not cause.
    Session,
    /// Ten times as long, and without the pings of the silence detector. A killed node is still replaced at once,
    /// because its connections close. A paused node takes 30 s, and a quorum that has restarted about 15 s.
    Long,
}

impl Timeouts {
    /// The settings of each node. They must come before those of the test, which can then replace them.
    pub(crate) fn settings(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Default => &[],
            Self::Session => &[("klamm.broker.silence.timeout.ms", "0")],
            Self::Long => &[
                // Setting this also turns off the pings, and raises the limits of the watchdog.
                ("broker.session.timeout.ms", "30000"),
                ("controller.quorum.election.timeout.ms", "10000"),
                ("klamm.disk.hang.timeout.ms", "30000"),
            ],
        }
    }

    /// The options of the tests' client. With the default timeouts it soon tries another node, so that a test sees a
    /// fault when it happens.
    pub(crate) fn client_options(self) -> ClientOptions {
        let factor = match self {
            Self::Default | Self::Session => 1,
            Self::Long => 10,
        };
        ClientOptions {
            client_id: "klamm-tests".to_owned(),
            connect_timeout: Duration::from_secs(1) * factor,
            request_timeout: Duration::from_secs(5),
            metadata_timeout: Duration::from_millis(500) * factor,
            retry_backoff: Duration::from_millis(5),
            retry_backoff_max: Duration::from_millis(50),
            operation_timeout: Duration::from_secs(60),
            ..ClientOptions::default()
        }
    }
}

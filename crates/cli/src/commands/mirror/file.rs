//! Reads the file of `--mirror-config`, and connects to both clusters.

use std::path::Path;
use std::time::Duration;

use klamm_client::{Admin, ClientOptions, Cluster, NodeAddress};
use klamm_mirror::{Mirror, MirrorError, Selection};

use crate::exit::Failure;
use crate::output::columns::printable;
use crate::output::say;
use crate::session::ConnectArgs;
use crate::session::properties::ClientProperties;
use crate::session::target::server_list;

/// The source may be on another continent, and a response may describe thousands of partitions.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
const REFRESH_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// A misspelt pattern would copy what it should exclude, so unknown keys with these beginnings are errors.
const OWN_PREFIXES: [&str; 5] = ["topic", "group", "acl", "quota", "mirror."];

pub(super) struct MirrorFile {
    source: Cluster,
    pub(super) source_servers: String,
    pub(super) selection: Selection,
    replication_factor: Option<i16>,
    pub(super) refresh_interval: Duration,
}

impl MirrorFile {
    pub(super) fn read(path: &Path, connect: &ConnectArgs) -> Result<Self, Failure> {
        let invalid = |problem: String, hint| Failure::Usage {
            message: format!("{}: {problem}", path.display()),
            hint,
        };
        let mut properties = ClientProperties::read(Some(path), &[])?;
        let servers = properties.parsed("bootstrap.servers", "HOST:PORT,... without quotes", |text| {
            NodeAddress::parse_list(text).ok()
        })?;
        let servers = servers.ok_or_else(|| {
            invalid("bootstrap.servers is missing".to_owned(), "name brokers of the source")
        })?;
        let selection = Selection::parse(&mut |key| properties.raw(key));
        let selection = selection
            .map_err(|error| invalid(error.to_string(), "write regular expressions, separated by commas"))?;
        let replicas = |text: &str| text.parse().ok().filter(|count: &i16| *count > 0);
        let replication_factor =
            properties.parsed("replication.factor", "a whole number from 1 on", replicas)?;
        let refresh_interval = properties.millis("refresh.interval.ms")?.unwrap_or(REFRESH_INTERVAL);
        let options = properties.connection(ClientOptions {
            client_id: "klamm-mirror".to_owned(),
            metadata_timeout: METADATA_TIMEOUT,
            request_timeout: connect.timeout(),
            operation_timeout: connect.timeout(),
            ..ClientOptions::default()
        })?;
        if let Some(key) =
            properties.names().find(|key| OWN_PREFIXES.iter().any(|prefix| key.starts_with(prefix)))
        {
            let hint = "the patterns are topic.properties.exclude, and .include and .exclude of \
                        topics, groups, group.properties, acls and quotas";
            return Err(invalid(format!("the key {key} is unknown"), hint));
        }
        properties.unused().inspect(|unused| say(unused));
        Ok(Self {
            source_servers: server_list(&servers),
            source: Cluster::new(servers, options),
            selection,
            replication_factor,
            refresh_interval: refresh_interval.max(REFRESH_INTERVAL_MIN),
        })
    }

    /// Connects to this cluster. The source is connected with its first request.
    pub(super) async fn mirror(self, connect: &ConnectArgs) -> Result<Mirror, Failure> {
        let target = connect
            .cluster(|options| options.metadata_timeout = options.metadata_timeout.max(METADATA_TIMEOUT));
        Ok(Mirror {
            source: Admin::new(self.source),
            target: Admin::new(target.await?),
            selection: self.selection,
            replication_factor: self.replication_factor,
        })
    }
}

/// Names the patterns that select none of these topics.
pub(super) fn warn_of_patterns<'a>(mirror: &Mirror, selected: impl Iterator<Item = &'a str>) {
    mirror.selection.warnings(selected).iter().for_each(|text| say(&printable(text)));
}

impl From<MirrorError> for Failure {
    fn from(error: MirrorError) -> Self {
        match error {
            MirrorError::Source(error) => Self::Source(error),
            MirrorError::Target(error) => Self::Client(error),
            MirrorError::OtherCluster { .. } => {
                Self::Impossible { message: error.to_string(), hint: "check bootstrap.servers in the file" }
            }
            MirrorError::SameCluster(_) => Self::Usage {
                message: error.to_string(),
                hint: "name the source in --mirror-config and Klamm in --bootstrap-server; two \
                       clusters need different ids",
            },
        }
    }
}

//! Object stores for tests: a directory, or MinIO on loopback behind a [`Proxy`] with faults.
//!
//! ```no_run
//! # use klamm_tests::cluster::{Cluster, ClusterSpec, HarnessError};
//! # use klamm_tests::stores::TestStore;
//! # async fn test() -> Result<(), HarnessError> {
//! let store = TestStore::directory()?;
//! let cluster = Cluster::start(&store.configure(ClusterSpec::default())).await?;
//! # Ok(())
//! # }
//! ```

mod minio;
mod proxy;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{env, fs};

use klamm_tier::{Location, Store};
use tempfile::TempDir;

pub use self::minio::{ACCESS_KEY, BUCKET, Minio, SECRET_KEY};
pub use self::proxy::{Proxy, StoreFault};
use crate::cluster::{ClusterSpec, HarnessError};
use crate::skip;

/// Intervals with which uploads, retention, backups and deletions happen within seconds.
pub const QUICK: [(&str, &str); 9] = [
    ("klamm.trash.retention.ms", "0"),
    ("klamm.remote.upload.interval.ms", "1000"),
    ("klamm.remote.backup.interval.ms", "1000"),
    ("klamm.remote.garbage.interval.ms", "200"),
    ("remote.log.manager.task.interval.ms", "200"),
    ("remote.log.manager.task.retry.backoff.ms", "50"),
    ("remote.log.manager.task.retry.backoff.max.ms", "1000"),
    ("log.retention.check.interval.ms", "1000"),
    ("log.segment.delete.delay.ms", "0"),
];

/// An empty store that ends with the test. Declare it before the cluster, so that it is dropped after it.
#[derive(Debug)]
pub struct TestStore {
    settings: Vec<(String, String)>,
    direct: Store,
    server: Option<(Proxy, Minio)>,
    home: TempDir,
}

impl TestStore {
    pub fn directory() -> Result<Self, HarnessError> {
        let home = temporary_dir(&env::temp_dir())?;
        let root = home.path().join(BUCKET);
        fs::create_dir(&root).map_err(HarnessError::io("make the directory of a store"))?;
        let settings = vec![("klamm.remote.url".to_owned(), format!("file://{}", root.display()))];
        Ok(Self { direct: open(&settings)?, settings, server: None, home })
    }

    /// Starts MinIO. If it cannot be installed, reports `test` as skipped and returns `None`.
    pub fn minio(test: &str) -> Result<Option<Self>, HarnessError> {
        Self::minio_in(test, &env::temp_dir())
    }

    /// Like [`minio`](Self::minio), with its files below `parent`.
    pub fn minio_in(test: &str, parent: &Path) -> Result<Option<Self>, HarnessError> {
        let Some(program) = skip::unless(test, Minio::program()) else { return Ok(None) };
        let home = temporary_dir(parent)?;
        let minio = Minio::start(&program, home.path())?;
        let proxy = Proxy::start(minio.port())?;
        let direct = open(&s3_settings(minio.port()))?;
        Ok(Some(Self { settings: s3_settings(proxy.port()), direct, server: Some((proxy, minio)), home }))
    }

    /// The settings by which a node reaches the store.
    pub fn settings(&self) -> Vec<(&str, &str)> {
        self.settings.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
    }

    /// `spec` with this store and the [`QUICK`] intervals. Its own settings take precedence.
    pub fn configure(&self, mut spec: ClusterSpec) -> ClusterSpec {
        for (name, value) in self.settings().into_iter().chain(QUICK) {
            if spec.settings.iter().all(|(given, _)| given != name) {
                spec = spec.with(name, value);
            }
        }
        spec
    }

    /// The test's own access to the objects, which no fault affects.
    pub fn objects(&self) -> &Store {
        &self.direct
    }

    /// The keys below the directory `prefix`, sorted.
    pub async fn keys(&self, prefix: &str) -> Result<Vec<String>, String> {
        let objects = self.direct.list(prefix).await.map_err(|error| error.to_string())?;
        Ok(objects.into_iter().map(|object| object.key).collect())
    }

    /// What stands between the nodes and MinIO.
    ///
    /// # Panics
    /// If the store is a directory.
    pub fn proxy(&self) -> &Proxy {
        self.server.as_ref().map_or_else(|| panic!("a directory has no proxy"), |(proxy, _)| proxy)
    }

    /// A place for files such as keys, outside the store.
    pub fn file(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }
}

fn temporary_dir(parent: &Path) -> Result<TempDir, HarnessError> {
    TempDir::with_prefix_in("klamm-store-", parent).map_err(HarnessError::io("make a directory"))
}

fn s3_settings(port: u16) -> Vec<(String, String)> {
    let settings = [
        ("url", format!("s3://{BUCKET}/tests")),
        ("endpoint", format!("http://127.0.0.1:{port}")),
        ("credentials", "keys".to_owned()),
        ("access.key.id", ACCESS_KEY.to_owned()),
        ("secret.access.key", SECRET_KEY.to_owned()),
    ];
    settings.map(|(name, value)| (format!("klamm.remote.{name}"), value)).into()
}

/// The store that these settings of a node name, without TLS.
pub fn open(settings: &[(impl ToString, impl ToString)]) -> Result<Store, HarnessError> {
    let properties: BTreeMap<_, _> =
        settings.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    let opened = match Location::from_properties(&properties) {
        Ok(Some(location)) => Store::open(&location, None).map_err(std::io::Error::other),
        Ok(None) => Err(std::io::Error::other("klamm.remote.url is not set")),
        Err(problem) => Err(std::io::Error::other(problem)),
    };
    opened.map_err(HarnessError::io("open the store"))
}

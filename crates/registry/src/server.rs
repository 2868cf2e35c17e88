//! Starts a registry: its threads, its listener, and its metrics. A node and `klamm registry` both call this.

mod connections;
mod metrics;
mod requests;

use std::io;
use std::net::TcpListener;
use std::sync::Arc;

use klamm_client::audit::AuditLog;
use klamm_client::{ClientOptions, ClientSecurity, NameRules, NodeAddress, ServerTls};
use tokio::runtime::{Builder, Runtime};

use crate::access::{Logins, Users};
use crate::catalog::Catalog;
use crate::store::Store;
use crate::tasks;
pub use metrics::{Monitor, Sample, SampleKind};
use requests::Service;

pub const THREAD_NAME: &str = "klamm-registry";
/// The async threads. There are two, so that schemas are served while a long list is encoded.
const THREADS: usize = 2;
/// The most threads that parse and compare schemas, or check passwords.
const BLOCKING_THREADS_MAX: usize = 16;

/// Where a registry keeps its schemas, and how it protects them.
#[derive(Clone, derive_more::Debug)]
#[debug("RegistryOptions({topic:?})")]
pub struct RegistryOptions {
    pub bootstrap: Vec<NodeAddress>,
    /// How the registry itself connects to the brokers.
    pub security: ClientSecurity,
    pub topic: String,
    pub tls: Option<RegistryTls>,
    /// The users and their rights, or `None` if every client may do everything.
    pub users: Option<Arc<dyn Users>>,
    pub audit: Option<AuditLog>,
}

impl RegistryOptions {
    /// The topic that Confluent's registry and Karapace use by default.
    pub const TOPIC: &'static str = crate::client::facts::DEFAULT_TOPIC;
}

#[derive(Clone, Debug)]
pub struct RegistryTls {
    pub server: Arc<ServerTls>,
    /// The rules that map the subject of a client's certificate to a user's name.
    pub names: NameRules,
}

/// A running registry, which serves until it is dropped. It has its own threads, so that a large schema
/// delays no other part of the process.
#[derive(Debug)]
pub struct RegistryServer {
    runtime: Option<Runtime>,
    monitor: Monitor,
}

impl RegistryServer {
    /// Serves the connections of `sockets`. The cluster need not run yet.
    ///
    /// # Errors
    /// If no thread can be started, or a socket is not usable.
    pub fn start(sockets: Vec<TcpListener>, options: RegistryOptions) -> io::Result<Self> {
        let RegistryOptions { bootstrap, security, topic, tls, users, audit } = options;
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(THREADS).max_blocking_threads(BLOCKING_THREADS_MAX);
        let runtime = builder.thread_name(THREAD_NAME).enable_all().build()?;
        let handle = runtime.handle().clone();
        let _entered = handle.enter();
        let client =
            ClientOptions { client_id: crate::CLIENT_ID.to_owned(), security, ..ClientOptions::default() };
        let store = Store::open(bootstrap, client, topic);
        // Record the topic's schema ids with the controller, so that none is reused if the topic loses
        // records.
        store.start_reserving();
        let monitor = Monitor::new(store);
        let service = Arc::new(Service::new(monitor.clone(), Logins::new(users, audit)));
        let server = Self { runtime: Some(runtime), monitor };
        for socket in sockets {
            socket.set_nonblocking(true)?;
            let socket = tokio::net::TcpListener::from_std(socket)?;
            tasks::spawn(Box::pin(connections::accept(socket, tls.clone(), Arc::clone(&service))));
        }
        Ok(server)
    }

    pub fn monitor(&self) -> Monitor {
        self.monitor.clone()
    }

    /// Returns a catalog, in which a broker looks up schemas. It shares this registry's copy of the topic.
    pub fn catalog(&self) -> Catalog {
        Catalog::new(self.monitor.store().clone())
    }
}

impl Drop for RegistryServer {
    /// Stops without waiting, so that async code may drop the server. A change that is cut off is appended
    /// completely or not at all.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

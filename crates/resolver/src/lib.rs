//! Resolves the host names of nodes, and keeps their last addresses for times when DNS is slow or down.
//!
//! **For:** every connection to a node. While DNS is quick, a connection gets the result of a new lookup. Otherwise it
//! gets the last addresses, and the lookup continues without it. A name has at most one lookup at a time.
//!
//! **Not for:** connecting, or the DNS protocol, which the C library speaks.
//!
//! **Called by:** `rpc`, `client`, `controller`, `node`. **Calls:** `os`.

mod name;
#[cfg(test)]
mod resolver_test;

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, LazyLock};
use std::{fmt, io, thread};

use parking_lot::Mutex;

pub use name::{Addresses, Lookup, Trouble, Unconfirmed};
use name::{Name, StartLookup};

/// The most names that are kept.
const NAMES_MAX: usize = 1024;

/// Clones share the names.
#[derive(Clone)]
pub struct Resolver {
    names: Arc<Mutex<HashMap<String, Arc<Name>>>>,
    start: StartLookup,
}

impl Resolver {
    /// The resolver of this process, which asks the operating system.
    pub fn system() -> &'static Self {
        static SYSTEM: LazyLock<Resolver> = LazyLock::new(|| Resolver::new(ask_system));
        &SYSTEM
    }

    /// A resolver that passes each lookup to `start`, which must not block.
    pub fn new(start: impl Fn(Lookup) + Send + Sync + 'static) -> Self {
        Self { names: Arc::default(), start: Arc::new(start) }
    }

    /// The addresses of a name or an IP address. It waits for a slow lookup only if no addresses are known. The lookup
    /// continues if the caller gives up, so a later call gets its result.
    ///
    /// # Errors
    /// The name does not exist, or the lookup failed and no addresses are known.
    pub async fn resolve(&self, host: &str, port: u16) -> io::Result<Addresses> {
        match host.parse::<IpAddr>() {
            Ok(ip) => Ok(Addresses::literal(SocketAddr::new(ip, port))),
            Err(_) => self.name(host)?.resolve(port).await,
        }
    }

    /// Looks up a name and waits for the result, so that its addresses are known before a connection needs them.
    pub async fn refresh(&self, host: &str) -> Option<Trouble> {
        if host.parse::<IpAddr>().is_ok() {
            return None;
        }
        self.name(host).ok()?.refresh().await
    }

    fn name(&self, host: &str) -> io::Result<Arc<Name>> {
        let mut names = self.names.lock();
        if let Some(name) = names.get(host) {
            return Ok(Arc::clone(name));
        }
        if names.len() >= NAMES_MAX {
            // A running lookup holds its name.
            let unused = names.iter().filter(|(_, name)| Arc::strong_count(name) == 1);
            let oldest = unused.min_by_key(|(_, name)| name.looked_up_at()).map(|(host, _)| host.clone());
            names.remove(&oldest.ok_or_else(|| io::Error::other("too many DNS lookups are running"))?);
        }
        let name = Arc::new(Name::new(host, Arc::clone(&self.start)));
        names.insert(host.to_owned(), Arc::clone(&name));
        Ok(name)
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Resolver")
    }
}

/// A lookup cannot be cancelled, and a runtime waits for its blocking threads when it stops. So this uses a detached
/// thread instead of `tokio::net::lookup_host`.
fn ask_system(lookup: Lookup) {
    // If no thread starts, the lookup is dropped, which fails it.
    let _ = thread::Builder::new().name("klamm-dns".to_owned()).spawn(move || {
        klamm_os::reset_thread_priority();
        let found = (lookup.host(), 0).to_socket_addrs().map(Iterator::collect);
        lookup.finish(found);
    });
}

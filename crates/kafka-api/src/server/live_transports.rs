//! The sockets of all served connections, so that they can be closed while their tasks are blocked.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::connection::transport::Transport;
use crate::dispatch::context::ConnectionId;

#[derive(Clone, Debug, Default)]
pub(crate) struct LiveTransports(Arc<Mutex<HashMap<u64, Arc<Transport>>>>);

/// A transport that is listed until this is dropped, which closes it.
#[derive(Debug, derive_more::Deref)]
pub(crate) struct LiveTransport {
    id: u64,
    #[deref(forward)]
    transport: Arc<Transport>,
    all: LiveTransports,
}

impl LiveTransports {
    pub(crate) fn register(&self, connection: ConnectionId, transport: Transport) -> LiveTransport {
        let id = connection.get();
        let transport = Arc::new(transport);
        self.0.lock().insert(id, Arc::clone(&transport));
        LiveTransport { id, transport, all: self.clone() }
    }

    pub(crate) fn abort_all(&self) {
        self.0.lock().values().for_each(|transport| transport.abort());
    }
}

impl Drop for LiveTransport {
    fn drop(&mut self) {
        self.all.0.lock().remove(&self.id);
    }
}

//! What the reading side of a connection waits for.

use std::time::Duration;

use tokio::time::Instant;

use crate::connection::request_permits::Waiting;
use crate::connection::transport::Transport;
use crate::dispatch::table::BoxFuture;
use crate::scheduling::pool::Permit;

pub(super) enum ReadState {
    Bytes,
    /// Memory for the next read, since that time.
    Memory(BoxFuture<Permit>, Instant),
    /// A permit for a received request, since that time.
    Permit(Box<Waiting>, Instant),
    /// The handler, which must fix the order of the last request before the next one is read.
    Order(BoxFuture<()>),
}

/// The result of waiting for a [`ReadState`].
pub(super) enum ReadReady {
    Readable(std::io::Result<()>),
    /// The memory or the permit, and how long the wait for it took. A disk's turn has no permit.
    Granted(Option<Permit>, Duration),
    Ordered,
}

impl ReadState {
    pub(super) async fn ready(&mut self, socket: &Transport) -> ReadReady {
        match self {
            Self::Bytes => ReadReady::Readable(socket.readable().await),
            Self::Memory(acquire, since) => ReadReady::Granted(Some(acquire.await), since.elapsed()),
            Self::Permit(waiting, since) => ReadReady::Granted((&mut waiting.acquire).await, since.elapsed()),
            Self::Order(accepted) => {
                accepted.await;
                ReadReady::Ordered
            }
        }
    }
}

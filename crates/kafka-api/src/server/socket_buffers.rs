//! Keeps the kernel's buffers of the clients' sockets within their part of the memory budget.
//!
//! The kernel grows the buffers of a busy socket to several MiB each, and a container pays for them. A fixed size ends
//! that tuning, and so limits the rate on a long link. Therefore a buffer gets a size only when it first becomes busy,
//! and only if the budget has no room for the kernel's choice.

use std::sync::Arc;

use parking_lot::Mutex;
use rustix::net::sockopt::{set_socket_recv_buffer_size, set_socket_send_buffer_size};
use tokio::net::TcpStream;

use crate::server::config::SocketServerConfig;

/// A buffer is busy once this many bytes pass at a time.
const BUSY_BYTES: usize = 32 << 10;
/// What a buffer counts as if the kernel tunes it: the default maximum of `net.ipv4.tcp_wmem`.
const TUNED_BYTES: u64 = 4 << 20;
/// The size with which Linux begins to receive (`net.ipv4.tcp_rmem`). With less, it drops bytes that it has invited, and
/// the client must send them again.
const INITIAL_BYTES: u64 = 128 << 10;
/// The size once the budget is used up. Like the rest of a connection's state, it is outside of the budget.
const BYTES_MIN: u64 = 32 << 10;
/// A buffer grows by at most this part of what is free for growth, so that later ones get some too.
const PARTS_OF_FREE: u64 = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Receive,
    Send,
}

/// The budget of all buffers.
#[derive(Clone, Debug)]
pub(crate) struct SocketMemory {
    bytes: u64,
    free: Arc<Mutex<u64>>,
}

impl SocketMemory {
    pub(crate) fn new(bytes: u64) -> Self {
        Self { bytes, free: Arc::new(Mutex::new(bytes)) }
    }

    /// The kernel tunes the buffers in the first sixth of the budget. Those in the last two thirds do not grow at all.
    fn take(&self) -> u64 {
        let mut free = self.free.lock();
        let for_growth = free.saturating_sub(self.bytes / 3 * 2);
        let taken = match for_growth >= self.bytes / 6 + TUNED_BYTES {
            true => TUNED_BYTES,
            false => (INITIAL_BYTES + for_growth / PARTS_OF_FREE).min(TUNED_BYTES).min(*free),
        };
        *free -= taken;
        taken
    }
}

/// One buffer of one socket.
#[derive(Debug)]
pub(crate) struct SocketBuffer {
    direction: Direction,
    memory: SocketMemory,
    /// Its bytes of the budget, once it has been busy.
    taken: Option<u64>,
}

impl SocketBuffer {
    pub(crate) fn new(direction: Direction, memory: &SocketMemory) -> Self {
        Self { direction, memory: memory.clone(), taken: None }
    }

    /// `bytes` have been read at once, or wait to be sent. Returns the size of the buffer if this call has fixed it.
    pub(crate) fn on_bytes(
        &mut self,
        bytes: usize,
        socket: &TcpStream,
        config: &SocketServerConfig,
    ) -> Option<usize> {
        if bytes < BUSY_BYTES { None } else { self.on_busy(socket, config) }
    }

    /// Like [`Self::on_bytes`], whatever the number of bytes.
    pub(crate) fn on_busy(&mut self, socket: &TcpStream, config: &SocketServerConfig) -> Option<usize> {
        if self.taken.is_some() {
            return None;
        }
        let taken = *self.taken.insert(self.memory.take());
        let configured = match self.direction {
            Direction::Receive => config.receive_buffer_bytes,
            Direction::Send => config.send_buffer_bytes,
        };
        // Linux takes twice the size that is set, for its bookkeeping (socket(7)).
        let affordable = usize::try_from(taken.max(BYTES_MIN) / 2).ok().filter(|_| taken < TUNED_BYTES);
        let size = configured.or(affordable)?;
        let set = match self.direction {
            Direction::Receive => set_socket_recv_buffer_size(socket, size),
            Direction::Send => set_socket_send_buffer_size(socket, size),
        };
        // If the connection is gone, its next read or write reports that.
        set.ok().map(|()| size)
    }
}

impl Drop for SocketBuffer {
    fn drop(&mut self) {
        if let Some(taken) = self.taken {
            *self.memory.free.lock() += taken;
        }
    }
}

#[cfg(test)]
mod tests {
    use rustix::net::sockopt::socket_send_buffer_size;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn busy_buffers_get_a_size_from_the_setting_or_when_the_budget_runs_short() {
        const BUDGET: u64 = 160 << 20;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let config = SocketServerConfig::default();
        let memory = SocketMemory::new(BUDGET);
        let buffer = || SocketBuffer::new(Direction::Send, &memory);
        let mut buffers: Vec<_> = (0..1_000).map(|_| buffer()).collect();
        let sizes: Vec<_> =
            buffers.iter_mut().map(|one| one.on_bytes(BUSY_BYTES, &socket, &config)).collect();
        assert_eq!((sizes[0], sizes[999]), (None, Some(16 << 10)));
        let total: u64 = sizes.iter().map(|size| size.map_or(TUNED_BYTES, |size| 2 * size as u64)).sum();
        assert!(total <= BUDGET + 1_000 * BYTES_MIN, "{total}");
        assert_eq!(buffer().on_bytes(BUSY_BYTES - 1, &socket, &config), None);
        drop(buffers);
        assert_eq!(*memory.free.lock(), BUDGET);
        let config = SocketServerConfig { send_buffer_bytes: Some(20_000), ..config };
        assert_eq!(buffer().on_bytes(BUSY_BYTES, &socket, &config), Some(20_000));
        assert!((20_000..=40_000).contains(&socket_send_buffer_size(&socket).unwrap()));
    }
}

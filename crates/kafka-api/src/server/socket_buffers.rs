//! Keeps the kernel's buffers of the clients' sockets within their part of the memory budget.
//!
//! The kernel grows the buffers of a busy socket to several MiB each, and a container pays for them. A fixed size ends
//! that tuning, and so limits the rate on a long link. Therefore a buffer gets a size only when it first becomes busy,
//! and only if the budget has no room for the kernel's choice.
//!
//! A receive buffer never shrinks, since the kernel would drop bytes that it has invited. A small size is
//! therefore given to the listener, whose connections inherit it.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::net::sockopt::{
    set_socket_recv_buffer_size, set_socket_send_buffer_size, socket_recv_buffer_size,
};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

use crate::server::config::{SocketServerConfig, as_u64};

/// A buffer is busy once this many bytes pass at a time.
const BUSY_BYTES: usize = 32 << 10;
/// A send buffer stays busy for this long. By then its client has read the rest, or has given up.
const BUSY_TIME: Duration = Duration::from_secs(30);
/// What a buffer counts as if the kernel tunes it: the default maximum of `net.ipv4.tcp_wmem`.
const TUNED_BYTES: u64 = 4 << 20;
/// The size with which Linux begins to receive (`net.ipv4.tcp_rmem`).
const INITIAL_BYTES: u64 = 128 << 10;
/// The size of a buffer once the budget is used up. Like the rest of a connection's state, it is outside of the budget.
const BYTES_MIN: u64 = 32 << 10;
/// Kafka's default of `socket.receive.buffer.bytes`.
const KAFKA_RECEIVE_BYTES: usize = 102_400;
/// A buffer grows by at most this part of what is free for growth, so that later ones get some too.
const PARTS_OF_FREE: u64 = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Receive,
    Send,
}

/// The budget of all buffers of one direction.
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

/// The receive buffer with which the connections of a listener begin.
#[derive(Debug, Default)]
pub(crate) struct InheritedBuffer {
    is_small: bool,
}

impl InheritedBuffer {
    /// Makes it small while the listener's `connections` could fill the budget without growing. Linux does not tune a
    /// buffer again that has had a size, so it has Kafka's once half of them are gone.
    pub(crate) fn fit(&mut self, connections: usize, listener: &TcpListener, config: &SocketServerConfig) {
        let room = config.socket_memory_bytes / INITIAL_BYTES;
        let is_small = as_u64(connections) > if self.is_small { room / 2 } else { room };
        if is_small == self.is_small || config.receive_buffer_bytes.is_some() {
            return;
        }
        self.is_small = is_small;
        let small = usize::try_from(BYTES_MIN / 2).ok().filter(|_| is_small);
        if let Err(error) = set_socket_recv_buffer_size(listener, small.unwrap_or(KAFKA_RECEIVE_BYTES)) {
            tracing::warn!(%error, "cannot size the receive buffers of new connections");
        }
    }
}

/// One buffer of one socket.
#[derive(Debug)]
pub(crate) struct SocketBuffer {
    direction: Direction,
    memory: SocketMemory,
    /// Its bytes of the budget, once it has been busy.
    taken: Option<u64>,
    is_fixed: bool,
    last_busy: Instant,
}

impl SocketBuffer {
    pub(crate) fn new(direction: Direction, memory: &SocketMemory) -> Self {
        Self { direction, memory: memory.clone(), taken: None, is_fixed: false, last_busy: Instant::now() }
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
        self.last_busy = Instant::now();
        if self.taken.is_some() {
            return None;
        }
        let taken = *self.taken.insert(self.memory.take());
        let (configured, bytes_min) = match self.direction {
            Direction::Receive if config.receive_buffer_bytes.is_some() => return None,
            Direction::Receive => (None, as_u64(socket_recv_buffer_size(socket).ok()?).min(INITIAL_BYTES)),
            Direction::Send if is_local(socket) => (config.send_buffer_bytes, INITIAL_BYTES),
            Direction::Send => (config.send_buffer_bytes, BYTES_MIN),
        };
        self.is_fixed |= taken < TUNED_BYTES;
        // Linux takes twice the size that is set, for its bookkeeping (socket(7)).
        let affordable = usize::try_from(taken.max(bytes_min) / 2).ok().filter(|_| self.is_fixed);
        let size = configured.or(affordable)?;
        let set = match self.direction {
            Direction::Receive => set_socket_recv_buffer_size(socket, size),
            Direction::Send => set_socket_send_buffer_size(socket, size),
        };
        // If the connection is gone, its next read or write reports that.
        set.ok().map(|()| size)
    }

    /// When a send buffer may be [released](Self::release).
    pub(crate) fn busy_until(&self) -> Option<Instant> {
        self.taken.map(|_| self.last_busy + BUSY_TIME)
    }

    /// Returns its bytes to the budget. It gets a new size when it is busy again.
    pub(crate) fn release(&mut self) {
        if let Some(taken) = self.taken.take() {
            *self.memory.free.lock() += taken;
        }
    }
}

impl Drop for SocketBuffer {
    fn drop(&mut self) {
        self.release();
    }
}

/// A segment on the loopback device has 64 KiB. With room for less than two, the sender waits for delayed acknowledgements.
fn is_local(socket: &TcpStream) -> bool {
    let (Ok(own), Ok(peer)) = (socket.local_addr(), socket.peer_addr()) else { return false };
    own.ip() == peer.ip() || peer.ip().to_canonical().is_loopback()
}

#[cfg(test)]
mod tests {
    use rustix::net::sockopt::socket_send_buffer_size;

    use super::*;

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn connections_beyond_the_budget_begin_with_small_receive_buffers_and_keep_them() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let config = SocketServerConfig { socket_memory_bytes: 100 * INITIAL_BYTES, ..Default::default() };
        let mut inherited = InheritedBuffer::default();
        for (connections, is_small) in [(100, false), (101, true), (51, true), (50, false)] {
            inherited.fit(connections, &listener, &config);
            let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (socket, _) = listener.accept().await.unwrap();
            SocketBuffer::new(Direction::Receive, &SocketMemory::new(0)).on_busy(&socket, &config);
            assert_eq!(
                as_u64(socket_recv_buffer_size(&socket).unwrap()) == BYTES_MIN,
                is_small,
                "{connections}"
            );
        }
    }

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
        assert_eq!((sizes[0], sizes[999]), (None, Some(64 << 10)));
        let total: u64 = sizes.iter().map(|size| size.map_or(TUNED_BYTES, |size| 2 * size as u64)).sum();
        assert!(total <= BUDGET + 1_000 * INITIAL_BYTES, "{total}");
        assert_eq!(buffer().on_bytes(BUSY_BYTES - 1, &socket, &config), None);
        buffers.iter_mut().for_each(SocketBuffer::release);
        assert_eq!(buffers[999].on_busy(&socket, &config), Some(2 << 20));
        drop(buffers);
        assert_eq!(*memory.free.lock(), BUDGET);
        let config = SocketServerConfig { send_buffer_bytes: Some(20_000), ..config };
        assert_eq!(buffer().on_bytes(BUSY_BYTES, &socket, &config), Some(20_000));
        assert!((20_000..=40_000).contains(&socket_send_buffer_size(&socket).unwrap()));
    }
}

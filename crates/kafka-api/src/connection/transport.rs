//! The bytes of a connection, in plain text or by TLS.
//!
//! TLS has no task of its own. The connection waits for the socket as it does without TLS, and this module
//! moves the bytes through the TLS session.

use std::cell::RefCell;
use std::io::{self, BufRead as _, IoSlice, Write as _};
use std::time::Duration;

use bytes::BufMut;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use rustix::net::Shutdown;
use rustls::ServerConnection;
use tokio::io::Interest;
use tokio::net::TcpStream;

/// The most plaintext in a record of TLS.
const RECORD_LEN: usize = 16 << 10;
/// The most encrypted bytes that one system call reads.
const READ_LEN: usize = 128 << 10;
/// Encrypted bytes that may wait for the socket.
const WRITE_BUFFER_LEN: usize = 256 << 10;
/// After a wait of this length, a client that has closed its side is taken to have given up.
const ABANDONED_AFTER: Duration = Duration::from_millis(250);

thread_local! {
    /// Holds encrypted bytes on their way into a session, which by itself reads only 4 to 18 KiB per system call.
    static RECEIVED: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_LEN]);
}

#[derive(Debug)]
pub(crate) enum Transport {
    Plain(TcpStream),
    Tls(Box<TlsTransport>),
}

#[derive(Debug)]
pub(crate) struct TlsTransport {
    socket: TcpStream,
    /// Never contended: the connection is one task.
    session: Mutex<Session>,
}

#[derive(Debug)]
struct Session {
    tls: ServerConnection,
    /// Decrypted bytes that were not read yet. The socket does not become readable because of them.
    unread: usize,
    /// Whether the client has ended its side of the session, or of the socket.
    has_ended: bool,
}

/// The encrypted side of a session.
struct Encrypted<'a>(&'a TcpStream);

impl io::Read for Encrypted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(buffer)
    }
}

impl io::Write for Encrypted<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Session {
    /// Whether a read has a result without the socket.
    fn is_readable(&self) -> bool {
        self.unread > 0 || self.has_ended
    }

    fn read(&mut self, socket: &TcpStream, buffer: &mut impl BufMut) -> io::Result<usize> {
        let room = buffer.chunk_mut().len();
        let mut buffer = buffer.limit(room);
        self.take_plaintext(&mut buffer)?;
        while buffer.remaining_mut() == room && !self.is_readable() {
            if room < RECORD_LEN {
                self.decrypt(socket, &mut Encrypted(socket))?;
                self.take_plaintext(&mut buffer)?;
            } else {
                self.read_records(socket, &mut buffer)?;
            }
        }
        Ok(room - buffer.remaining_mut())
    }

    /// Reads several records by one system call, and passes all of their bytes to the session.
    ///
    /// It reads no more than `buffer` has room for. So less than one record of plaintext stays in the session, which
    /// would reject further bytes if it held more.
    fn read_records(&mut self, socket: &TcpStream, buffer: &mut impl BufMut) -> io::Result<()> {
        RECEIVED.with_borrow_mut(|received| {
            let (received, _) = received.split_at_mut(buffer.remaining_mut().min(READ_LEN));
            let count = socket.try_read(received)?;
            let (mut received, _) = received.split_at(count);
            loop {
                self.decrypt(socket, &mut received)?;
                self.take_plaintext(buffer)?;
                if received.is_empty() || self.has_ended {
                    return Ok(());
                }
            }
        })
    }

    /// Reads once from `source`, and decrypts the records that are then complete.
    fn decrypt(&mut self, socket: &TcpStream, source: &mut dyn io::Read) -> io::Result<()> {
        let count = self.tls.read_tls(source)?;
        let state = self.tls.process_new_packets().map_err(|error| {
            // Sends the TLS alert with the reason. The connection ends even if that fails.
            let _ = self.tls.write_tls(&mut Encrypted(socket));
            io::Error::new(io::ErrorKind::InvalidData, error)
        })?;
        self.unread = state.plaintext_bytes_to_read();
        self.has_ended = count == 0 || state.peer_has_closed();
        Ok(())
    }

    /// Moves decrypted bytes into `buffer`, as far as it has room.
    fn take_plaintext(&mut self, buffer: &mut impl BufMut) -> io::Result<()> {
        let mut reader = self.tls.reader();
        while self.unread > 0 && buffer.has_remaining_mut() {
            let chunk = reader.fill_buf()?;
            let count = chunk.len().min(buffer.remaining_mut());
            buffer.put_slice(chunk.split_at(count).0);
            reader.consume(count);
            self.unread = self.unread.saturating_sub(count);
        }
        Ok(())
    }

    /// Sends what is encrypted, as far as the socket takes it.
    fn flush(&mut self, socket: &TcpStream) -> io::Result<()> {
        while self.tls.wants_write() {
            match self.tls.write_tls(&mut Encrypted(socket)) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn write(&mut self, socket: &TcpStream, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.flush(socket)?;
        if self.tls.wants_write() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let count = self.tls.writer().write_vectored(slices)?;
        self.flush(socket)?;
        Ok(count)
    }
}

impl Transport {
    /// A connection whose handshake is complete.
    pub(crate) fn tls(socket: TcpStream, mut tls: ServerConnection) -> Self {
        tls.set_buffer_limit(Some(WRITE_BUFFER_LEN));
        // The client may have sent its first request together with the end of the handshake.
        let state = tls.process_new_packets();
        let (unread, has_ended) =
            state.map_or((0, false), |state| (state.plaintext_bytes_to_read(), state.peer_has_closed()));
        let session = Mutex::new(Session { tls, unread, has_ended });
        Self::Tls(Box::new(TlsTransport { socket, session }))
    }

    pub(crate) fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(transport) => &transport.socket,
        }
    }

    pub(crate) async fn readable(&self) -> io::Result<()> {
        match self {
            Self::Tls(transport) if transport.session.lock().is_readable() => Ok(()),
            _ => self.socket().readable().await,
        }
    }

    pub(crate) async fn writable(&self) -> io::Result<()> {
        self.socket().writable().await
    }

    /// Whether encrypted bytes wait for the socket.
    pub(crate) fn has_unsent(&self) -> bool {
        match self {
            Self::Plain(_) => false,
            Self::Tls(transport) => transport.session.lock().tls.wants_write(),
        }
    }

    /// Reads once, at most as much as `buffer` has room for without growing.
    ///
    /// # Errors
    /// `WouldBlock` if there is nothing to read now.
    pub(crate) fn try_read_buf(&self, buffer: &mut impl BufMut) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.try_read_buf(buffer),
            Self::Tls(transport) => transport.session.lock().read(&transport.socket, buffer),
        }
    }

    /// # Errors
    /// `WouldBlock` if the socket takes nothing now.
    pub(crate) fn try_write_vectored(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.try_write_vectored(slices),
            Self::Tls(transport) => transport.session.lock().write(&transport.socket, slices),
        }
    }

    /// Sends encrypted bytes that wait, as far as the socket takes them.
    pub(crate) fn flush(&self) -> io::Result<()> {
        match self {
            Self::Plain(_) => Ok(()),
            Self::Tls(transport) => transport.session.lock().flush(&transport.socket),
        }
    }

    /// Closes the sending side.
    pub(crate) fn shutdown(&self) -> io::Result<()> {
        if let Self::Tls(transport) = self {
            let mut session = transport.session.lock();
            session.tls.send_close_notify();
            session.flush(&transport.socket)?;
        }
        Ok(rustix::net::shutdown(self.socket(), Shutdown::Write)?)
    }

    /// Ends the connection from outside its task, which may be blocked.
    pub(crate) fn abort(&self) {
        // This fails only if the connection is gone already.
        let _ = rustix::net::shutdown(self.socket(), Shutdown::Both);
    }

    /// Reads and drops bytes of the socket, encrypted or not.
    ///
    /// # Errors
    /// `WouldBlock` if there is nothing to read now.
    pub(crate) fn discard(&self, scratch: &mut [u8]) -> io::Result<usize> {
        self.socket().try_read(scratch)
    }

    /// Waits until the socket itself has bytes.
    pub(crate) async fn socket_readable(&self) -> io::Result<()> {
        self.socket().readable().await
    }

    /// Makes the connection end with a TCP reset when it is dropped, after which all clients retry. If it is
    /// closed normally before the first response, franz-go assumes a wrong TLS or SASL setting, and fails its
    /// records (`ErrFirstReadEOF`).
    pub(crate) fn reset(&self) {
        // This fails only if the connection is gone already.
        drop(self.socket().set_zero_linger());
    }
}

/// Whether a client that has `waited` for the broker has given up, even if some of its bytes are unread.
pub(crate) fn is_abandoned(socket: &TcpStream, waited: Duration) -> bool {
    waited >= ABANDONED_AFTER
        && matches!(socket.ready(Interest::READABLE).now_or_never(), Some(Ok(ready)) if ready.is_read_closed())
}

#[cfg(test)]
#[path = "transport_test.rs"]
mod tests;

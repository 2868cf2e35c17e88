//! Sends the responses of a connection in order, as fast as the client reads them.
//!
//! Bytes in memory are sent without a copy, and so are large parts of files if the connection has no TLS (`sendfile`).
//! Other bytes in files are read only when the socket has room, into a buffer that all connections of a thread share,
//! so a slow client holds no file data in memory. Data that is not in the page cache is read on a blocking thread,
//! one piece at a time. Remote records are sent from the cache of the object store. If a client is so slow that they
//! are evicted, they are fetched again.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::os::fd::AsFd as _;

use bytes::{Buf, Bytes};
use klamm_protocol::Payload;
use klamm_tier::RemoteRange;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

use crate::connection::file_payload::{FileRange, Stored};
use crate::connection::transport::Transport;
use crate::dispatch::responder::EncodedResponse;
use crate::errors::{CloseCause, ResponseError};
use crate::server::blocking::spawn_for_client;

/// The most pieces passed to the socket in one call. More bring no benefit.
const PIECES_MAX: usize = 32;
/// The most file bytes copied to the socket in one call.
const SCRATCH_LEN: usize = 256 << 10;
/// The fewest bytes of a file that are sent without a copy. That takes system calls of its own, while copies of many
/// pieces share one write.
const ZERO_COPY_LEN_MIN: usize = 128 << 10;
/// The most file bytes sent without a copy in one call. All are looked up in the page cache first, even if the socket
/// then takes only a few.
const ZERO_COPY_LEN_MAX: usize = 1 << 20;
/// The most bytes per blocking read from the disk.
const LOAD_LEN: usize = 512 << 10;
/// A write ends after this many bytes, so that the connection's turn can end.
const WRITE_LEN_MAX: usize = 2 << 20;

/// The smallest page size of memory and of the page cache. It only aligns copies, so larger pages do no harm.
const PAGE_LEN: usize = 4096;

thread_local! {
    /// Holds file bytes on their way to the socket.
    static SCRATCH: RefCell<Scratch> = const { RefCell::new(Scratch { bytes: Vec::new(), first_page: 0 }) };
}

/// A buffer in which file bytes have the same offset within a page as in the page cache. Some processors copy five
/// times slower if the two offsets differ slightly.
#[derive(Debug)]
struct Scratch {
    bytes: Vec<u8>,
    /// The index of the first page-aligned byte.
    first_page: usize,
}

impl Scratch {
    /// Allocates the buffer on first use.
    fn prepare(&mut self) {
        if self.bytes.is_empty() {
            self.bytes.resize(SCRATCH_LEN + PAGE_LEN, 0);
            self.first_page = self.bytes.as_ptr().align_offset(PAGE_LEN).min(PAGE_LEN);
        }
    }

    /// The first index from `filled` on that has the same offset within its page as `position` has in the file.
    fn place_for(&self, filled: usize, position: u64) -> usize {
        let wanted = (position % PAGE_LEN as u64) as usize;
        let found = filled.max(self.first_page);
        let at = (found - self.first_page) % PAGE_LEN;
        found + (wanted + PAGE_LEN - at) % PAGE_LEN
    }

    /// The room from `start` on, within the first `len_max` bytes of the pages.
    fn room_from(&mut self, start: usize, len_max: usize) -> &mut [u8] {
        let end = self.bytes.len().min(self.first_page + len_max);
        self.bytes.get_mut(start..end).unwrap_or_default()
    }
}

#[derive(Debug)]
enum Piece {
    Memory(Bytes),
    File(FileRange),
    Remote(RemoteRange),
}

impl From<&Stored> for Piece {
    fn from(stored: &Stored) -> Self {
        match stored {
            Stored::Local(slice) => Self::File(FileRange::from(slice)),
            Stored::Remote(range) => Self::Remote(range.clone()),
        }
    }
}

impl Piece {
    fn len(&self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::File(range) => range.len(),
            Self::Remote(range) => range.size(),
        }
    }

    fn advance(&mut self, count: usize) {
        match self {
            Self::Memory(bytes) => bytes.advance(count),
            Self::File(range) => range.advance(count),
            Self::Remote(range) => range.advance(count),
        }
    }
}

/// Response bytes that the socket has not accepted yet.
#[derive(Debug, Default)]
pub(crate) struct ResponseWriter {
    pieces: VecDeque<Piece>,
    len: usize,
    /// A read of the first bytes of the front piece, if one is in progress.
    loading: Option<JoinHandle<io::Result<Piece>>>,
    /// The most file bytes that are read at a time, if that is less than usual.
    copy_len_max: Option<usize>,
}

/// The result of one write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// The socket accepted this many bytes.
    Sent(usize),
    /// The socket accepts no more for now.
    Full,
    /// The next bytes must be read from the disk or the object store.
    Cold,
}

/// Where the bytes of one piece are.
#[derive(Clone, Copy)]
enum Source {
    Piece,
    /// In the scratch buffer, between these indexes.
    Scratch(usize, usize),
    /// The remote records with this index.
    Remote(usize),
}

/// The pieces for one write.
#[derive(Clone, Copy)]
struct Gathered {
    count: usize,
    /// Whether the next piece will be sent without a copy.
    is_before_file: bool,
}

impl Gathered {
    fn pieces(count: usize) -> Self {
        Self { count, is_before_file: false }
    }
}

/// The socket, if `range` should be sent to it without a copy, as far as it is in the page cache.
fn zero_copy_socket<'a>(range: &FileRange, socket: &'a Transport) -> Option<&'a TcpStream> {
    match socket {
        Transport::Plain(socket) if range.len() >= ZERO_COPY_LEN_MIN && klamm_os::can_send_file() => {
            Some(socket)
        }
        Transport::Plain(_) | Transport::Tls(_) => None,
    }
}

/// Writes bytes that share a packet with those of the next write, which must follow at once.
fn try_write_more(socket: &TcpStream, slices: &[IoSlice<'_>]) -> io::Result<usize> {
    socket.try_io(Interest::WRITABLE, || klamm_os::send_more(socket.as_fd(), slices))
}

impl ResponseWriter {
    /// Appends a response.
    ///
    /// # Errors
    /// [`ResponseError::PayloadElsewhere`] if a payload is neither in memory nor in a file of the response. Nothing
    /// of the response is appended then.
    pub(crate) fn push(&mut self, response: EncodedResponse) -> Result<(), ResponseError> {
        let EncodedResponse { encoded, files } = response;
        let len = encoded.len();
        let found = encoded.into_pieces().into_iter().map(|piece| match piece {
            Payload::Bytes(bytes) => Ok(Piece::Memory(bytes)),
            Payload::External(external) => {
                let piece =
                    files.get(external.token).map(Piece::from).filter(|piece| piece.len() == external.len);
                piece.ok_or(ResponseError::PayloadElsewhere { token: external.token })
            }
        });
        let pieces = found.collect::<Result<Vec<_>, _>>()?;
        self.len = self.len.saturating_add(len);
        self.pieces.extend(pieces);
        Ok(())
    }

    /// Bytes from the disk and encrypted ones stay in memory until the socket takes them. This keeps them in proportion
    /// to a send buffer of `size` bytes.
    pub(crate) fn limit_copies(&mut self, size: usize) {
        self.copy_len_max = Some(size.clamp(4 * PAGE_LEN, LOAD_LEN));
    }

    /// The number of unsent bytes.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether there are bytes that the socket could accept now.
    pub(crate) fn is_ready(&self) -> bool {
        !self.is_empty() && self.loading.is_none()
    }

    /// Whether the next bytes are being read from the disk.
    pub(crate) fn is_loading(&self) -> bool {
        self.loading.is_some()
    }

    /// Waits until the next bytes are read from the disk. Cancellation-safe.
    pub(crate) async fn loaded(&mut self) -> Result<(), CloseCause> {
        let Some(loading) = &mut self.loading else { return Ok(()) };
        let loaded = loading.await;
        self.loading = None;
        let piece = loaded.map_err(io::Error::other).flatten().map_err(CloseCause::Unreadable)?;
        if let Some(front) = self.pieces.front_mut() {
            front.advance(piece.len());
            if front.len() == 0 {
                self.pieces.pop_front();
            }
        }
        self.pieces.push_front(piece);
        Ok(())
    }

    /// Writes until everything or [`WRITE_LEN_MAX`] is sent, the socket accepts no more, or the disk must be read. Returns how many bytes
    /// the socket accepted.
    pub(crate) fn write(&mut self, socket: &Transport) -> Result<usize, CloseCause> {
        let mut total: usize = 0;
        let mut cached = 0;
        while self.is_ready() && total < WRITE_LEN_MAX {
            match self.send_file(socket, &mut cached).map_or_else(|| self.send_pieces(socket), Ok)? {
                Step::Sent(taken) => {
                    self.advance(taken);
                    cached = cached.saturating_sub(taken);
                    total = total.saturating_add(taken);
                }
                Step::Full => break,
                Step::Cold => self.load(),
            }
        }
        Ok(total)
    }

    /// Passes the front piece from the page cache to the socket. `None` if it has to be copied.
    ///
    /// `cached` is the number of its bytes that this write has already found in the page cache.
    fn send_file(&self, socket: &Transport, cached: &mut usize) -> Option<Step> {
        let Piece::File(range) = self.pieces.front()? else { return None };
        let socket = zero_copy_socket(range, socket)?;
        let file = range.std_file()?;
        if *cached == 0 {
            let len_max = self
                .copy_len_max
                .map_or(ZERO_COPY_LEN_MAX, |len| len.saturating_mul(2).max(ZERO_COPY_LEN_MIN));
            *cached = range.cached_front(len_max).filter(|len| *len >= ZERO_COPY_LEN_MIN)?;
        }
        let send = || klamm_os::send_file(socket.as_fd(), file, range.position(), *cached);
        match socket.try_io(Interest::WRITABLE, send) {
            Ok(taken @ 1..) => Some(Step::Sent(taken)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Some(Step::Full),
            // The copy shows whether the file or the socket has failed, and needs no support by the file system.
            Ok(0) | Err(_) => None,
        }
    }

    /// Passes the next pieces to the socket in one call.
    fn send_pieces(&self, socket: &Transport) -> Result<Step, CloseCause> {
        SCRATCH.with_borrow_mut(|scratch| {
            let mut sources = [Source::Piece; PIECES_MAX];
            let mut remote = Vec::new();
            let Gathered { count, is_before_file } =
                self.gather(socket, scratch, &mut sources, &mut remote)?;
            if count == 0 {
                return Ok(Step::Cold);
            }
            let mut slices = [IoSlice::new(&[]); PIECES_MAX];
            let gathered = self.pieces.iter().zip(&sources).take(count);
            for (slice, (piece, source)) in slices.iter_mut().zip(gathered) {
                *slice = match (piece, source) {
                    (Piece::Memory(bytes), _) => IoSlice::new(bytes),
                    (_, Source::Scratch(start, end)) => {
                        IoSlice::new(scratch.bytes.get(*start..*end).unwrap_or_default())
                    }
                    (_, Source::Remote(index)) => {
                        IoSlice::new(remote.get(*index).map_or(&[][..], Bytes::as_ref))
                    }
                    (_, Source::Piece) => IoSlice::new(&[]),
                };
            }
            let (used, _) = slices.split_at(count);
            let written = match socket {
                Transport::Plain(socket) if is_before_file => try_write_more(socket, used),
                Transport::Plain(_) | Transport::Tls(_) => socket.try_write_vectored(used),
            };
            match written {
                Ok(0) => Err(CloseCause::Socket(io::ErrorKind::WriteZero.into())),
                Ok(taken) => Ok(Step::Sent(taken)),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(Step::Full),
                Err(error) => Err(CloseCause::Socket(error)),
            }
        })
    }

    /// Collects the bytes of the next pieces. File data is read into `scratch`; the last piece may be incomplete.
    /// Collects none if the first piece must be read from the disk or the object store.
    fn gather(
        &self,
        socket: &Transport,
        scratch: &mut Scratch,
        sources: &mut [Source; PIECES_MAX],
        remote: &mut Vec<Bytes>,
    ) -> Result<Gathered, CloseCause> {
        let (mut filled, mut count) = (0, 0);
        for (source, piece) in sources.iter_mut().zip(&self.pieces) {
            if let Piece::File(range) = piece {
                // If the next piece will be sent without a copy, the kernel holds the gathered ones back to
                // share a packet with it. So its first bytes must be in the page cache.
                if count > 0 && zero_copy_socket(range, socket).is_some() && range.cached_front(1).is_some() {
                    return Ok(Gathered { count, is_before_file: true });
                }
                scratch.prepare();
                let start = scratch.place_for(filled, range.position());
                let room = scratch.room_from(start, self.copy_len_max.unwrap_or(LOAD_LEN));
                if room.is_empty() {
                    return Ok(Gathered::pieces(count));
                }
                let read = match range.read_cached(room) {
                    Ok(read) => read,
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                        return Ok(Gathered::pieces(count));
                    }
                    Err(error) => return Err(CloseCause::Unreadable(error)),
                };
                filled = start + read;
                *source = Source::Scratch(start, filled);
                if read < range.len() {
                    return Ok(Gathered::pieces(count + 1));
                }
            } else if let Piece::Remote(range) = piece {
                let Some(bytes) = range.cached() else { return Ok(Gathered::pieces(count)) };
                *source = Source::Remote(remote.len());
                remote.push(bytes);
            }
            count += 1;
        }
        Ok(Gathered::pieces(count))
    }

    /// Starts to read the front piece, on a blocking thread if it is in a file.
    fn load(&mut self) {
        self.loading = match self.pieces.front() {
            Some(Piece::File(range)) => {
                let range = range.clone();
                let len = self.copy_len_max.unwrap_or(LOAD_LEN);
                Some(spawn_for_client(move || range.load(len).map(|bytes| Piece::Memory(bytes.into()))))
            }
            Some(Piece::Remote(range)) => {
                let reloading = range.clone().reload();
                Some(tokio::spawn(
                    async move { reloading.await.map(Piece::Remote).map_err(io::Error::other) },
                ))
            }
            Some(Piece::Memory(_)) | None => None,
        };
    }

    fn advance(&mut self, mut taken: usize) {
        self.len = self.len.saturating_sub(taken);
        while let Some(piece) = self.pieces.front_mut() {
            if taken < piece.len() {
                piece.advance(taken);
                return;
            }
            taken -= piece.len();
            self.pieces.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZero;
    use std::ops::Range;
    use std::slice;

    use klamm_broker::partition::RemoteReader;
    use klamm_log::fs::{LogFs as _, OpenMode, RealFs};
    use klamm_protocol::{Encoded, Records, Writer};
    use klamm_types::Offset;
    use tempfile::NamedTempFile;
    use tokio::io::AsyncReadExt as _;
    use tokio::net::TcpListener;

    use super::*;
    use crate::fixtures::broker::batch;
    use crate::fixtures::tiered::TieredBroker;

    fn outgoing(payload: &Records) -> EncodedResponse {
        encoded(payload).into()
    }

    fn encoded(payload: &Records) -> Encoded {
        let mut writer = Writer::new();
        writer.int32(7);
        writer.records(false, payload).unwrap();
        writer.finish().unwrap()
    }

    #[test]
    fn bytes_leave_in_order_whatever_the_socket_takes_at_a_time() {
        let payload = Bytes::from(vec![9; 1000]);
        let mut writer = ResponseWriter::default();
        writer.push(outgoing(&payload.into())).unwrap();
        assert_eq!(writer.len(), 1008);
        for taken in [3, 5, 600, 400] {
            writer.advance(taken);
        }
        assert!(writer.is_empty() && writer.pieces.is_empty());
    }

    async fn connected() -> (Transport, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (Transport::Plain(listener.accept().await.unwrap().0), client)
    }

    /// A file in which every position has other bytes, and its content.
    fn numbered_file(len: u32) -> (NamedTempFile, Vec<u8>) {
        let content: Vec<u8> = (0..len / 4).flat_map(u32::to_be_bytes).collect();
        let file = NamedTempFile::new().unwrap();
        std::fs::write(&file, &content).unwrap();
        (file, content)
    }

    /// A writer with these ranges of the file, each followed by a few bytes in memory.
    fn writer_of(file: &NamedTempFile, ranges: &[Range<usize>]) -> ResponseWriter {
        let file = RealFs.open(file.path(), OpenMode::Read).unwrap();
        let pieces = ranges.iter().flat_map(|range| {
            let range = FileRange::new(file.clone().into(), range.start as u64, range.len());
            [Piece::File(range), Piece::Memory(Bytes::from_static(b"end"))]
        });
        let pieces: VecDeque<_> = pieces.collect();
        ResponseWriter { len: pieces.iter().map(Piece::len).sum(), pieces, ..ResponseWriter::default() }
    }

    async fn drain(mut writer: ResponseWriter, socket: Transport) -> Result<(), CloseCause> {
        while !writer.is_empty() {
            writer.loaded().await?;
            socket.writable().await?;
            writer.write(&socket)?;
        }
        Ok(())
    }

    /// What the writer returns, and what its client receives.
    async fn transfer(writer: ResponseWriter) -> (Result<(), CloseCause>, Vec<u8>) {
        let (socket, mut client) = connected().await;
        let mut received = Vec::new();
        let (drained, read) = tokio::join!(drain(writer, socket), client.read_to_end(&mut received));
        read.unwrap();
        (drained, received)
    }

    #[tokio::test]
    async fn large_and_small_ranges_arrive_in_order_whatever_the_page_cache_has() {
        let (file, content) = numbered_file(12 << 20);
        file.as_file().sync_all().unwrap();
        let least = ZERO_COPY_LEN_MIN;
        let ranges = [5..10_000_001, 3..100, 9..least + 8, 9..least + 9, 11 << 20..12 << 20, 0..1];
        let expected = ranges.iter().flat_map(|range| [&content[range.clone()], b"end"]);
        let expected = expected.collect::<Vec<_>>().concat();
        for evicted in [None, Some((4 << 20, NonZero::new(4 << 20))), Some((0, None))] {
            if let Some((position, len)) = evicted {
                klamm_os::evict(file.as_file(), position, len);
            }
            let (drained, received) = transfer(writer_of(&file, &ranges)).await;
            drained.unwrap();
            assert!(received == expected, "other bytes arrived with {evicted:?} evicted");
        }
    }

    #[tokio::test]
    async fn only_large_ranges_are_sent_without_a_copy() {
        let (file, _) = numbered_file(1 << 20);
        let (socket, _client) = connected().await;
        socket.writable().await.unwrap();
        let step = |len| writer_of(&file, slice::from_ref(&(0..len))).send_file(&socket, &mut 0);
        assert_eq!(step(ZERO_COPY_LEN_MIN - 1), None);
        assert_eq!(matches!(step(ZERO_COPY_LEN_MIN), Some(Step::Sent(_))), klamm_os::can_send_file());
        // Just before a gap in the page cache, every call would send a single byte.
        let before_gap = (1 << 20) - 1000..2 << 20;
        let step = writer_of(&file, &[before_gap]).send_file(&socket, &mut 0);
        assert_ne!(step, Some(Step::Sent(1)));
    }

    #[tokio::test]
    async fn a_truncated_file_and_a_closed_socket_are_told_apart() {
        let (file, content) = numbered_file(300_000);
        let (drained, received) = transfer(writer_of(&file, slice::from_ref(&(0..1 << 20)))).await;
        assert!(matches!(drained, Err(CloseCause::Unreadable(_))), "{drained:?}");
        assert!(received == content);

        let (socket, client) = connected().await;
        drop(client);
        let drained = drain(writer_of(&file, &vec![0..300_000; 100]), socket).await;
        assert!(matches!(drained, Err(CloseCause::Socket(_))), "{drained:?}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn remote_records_that_were_evicted_are_fetched_again() {
        let TieredBroker { test, .. } = TieredBroker::with_cache(16_000).await;
        for (partition, letter) in [(0, "a"), (1, "b")] {
            test.commit(partition, batch(&[&letter.repeat(10_000)])).await;
            test.upload(partition, true).await;
        }
        let reader = RemoteReader::new(test.plane.replicas.tier().unwrap());
        let mut ranges = Vec::new();
        let mut expected = Vec::new();
        for partition in [0, 1] {
            let read = reader.read(&test.partition(partition), Offset(0)..Offset(1), 1).await.unwrap();
            expected.insert(0, read.records.to_vec());
            ranges.insert(0, read.range.unwrap());
        }
        assert!(ranges[0].cached().is_some() && ranges[1].cached().is_none());
        let pieces: VecDeque<_> = ranges.into_iter().map(Piece::Remote).collect();
        let mut writer =
            ResponseWriter { len: pieces.iter().map(Piece::len).sum(), pieces, ..ResponseWriter::default() };
        writer.advance(7);
        let (drained, received) = transfer(writer).await;
        drained.unwrap();
        assert!(received == expected.concat()[7..]);
    }

    #[test]
    fn bytes_lie_in_the_scratch_as_in_their_file() {
        let mut scratch = Scratch { bytes: Vec::new(), first_page: 0 };
        scratch.prepare();
        for (filled, position) in [(0, 0), (0, 1), (0, 4095), (100, 50), (5000, 12_345), (9000, 1 << 40)] {
            let start = scratch.place_for(filled, position);
            assert!(start >= filled && start - filled < 2 * PAGE_LEN, "{start} for {filled}");
            let address = scratch.room_from(start, LOAD_LEN).as_ptr().addr();
            assert_eq!(address % PAGE_LEN, (position % 4096) as usize);
        }
    }

    #[test]
    fn a_payload_that_is_not_in_memory_is_refused() {
        let mut writer = ResponseWriter::default();
        let rejected = writer.push(outgoing(&Records::external(5, 10)));
        assert_eq!(rejected, Err(ResponseError::PayloadElsewhere { token: 5 }));
        assert!(writer.is_empty() && writer.pieces.is_empty());
    }
}

//! Sends the responses of a connection in order, as fast as the client reads them.
//!
//! Bytes in memory are sent without a copy. Bytes in files are read only when the socket has room, into a buffer that
//! all connections of a thread share, so a slow client holds no file data in memory. Data that is not in the page
//! cache is read on a blocking thread, one piece at a time.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, IoSlice};

use bytes::{Buf, Bytes};
use klamm_protocol::Payload;
use tokio::task::JoinHandle;

use crate::blocking::spawn_for_client;
use crate::errors::{CloseCause, ResponseError};
use crate::file_payload::FileRange;
use crate::table::EncodedResponse;
use crate::transport::Transport;

/// The most pieces passed to the socket in one call. More bring no benefit.
const PIECES_MAX: usize = 32;
/// The most file bytes passed to the socket in one call.
const SCRATCH_LEN: usize = 256 << 10;
/// The most bytes per blocking read from the disk.
const LOAD_LEN: usize = 512 << 10;

/// The page size of memory and of the page cache.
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

    fn room_from(&mut self, start: usize) -> &mut [u8] {
        self.bytes.get_mut(start..).unwrap_or_default()
    }
}

#[derive(Debug)]
enum Piece {
    Memory(Bytes),
    File(FileRange),
}

impl Piece {
    fn len(&self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::File(range) => range.len(),
        }
    }

    fn advance(&mut self, count: usize) {
        match self {
            Self::Memory(bytes) => bytes.advance(count),
            Self::File(range) => range.advance(count),
        }
    }
}

/// Response bytes that the socket has not accepted yet.
#[derive(Debug, Default)]
pub(crate) struct ResponseWriter {
    pieces: VecDeque<Piece>,
    len: usize,
    /// A blocking read of the front piece, if one is in progress.
    loading: Option<JoinHandle<io::Result<Vec<u8>>>>,
}

/// The result of one write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// The socket accepted this many bytes.
    Sent(usize),
    /// The socket accepts no more for now.
    Full,
    /// The next bytes must be read from the disk.
    Cold,
}

/// Where the bytes of one piece are.
#[derive(Clone, Copy)]
enum Source {
    Piece,
    /// In the scratch buffer, between these indexes.
    Scratch(usize, usize),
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
                let slice = files.get(external.token).filter(|slice| slice.len() == external.len);
                let range = slice.map(|slice| Piece::File(FileRange::from(slice)));
                range.ok_or(ResponseError::PayloadElsewhere { token: external.token })
            }
        });
        let pieces = found.collect::<Result<Vec<_>, _>>()?;
        self.len = self.len.saturating_add(len);
        self.pieces.extend(pieces);
        Ok(())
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
    ///
    /// # Errors
    /// [`CloseCause::Unreadable`] if the read fails.
    pub(crate) async fn loaded(&mut self) -> Result<(), CloseCause> {
        let Some(loading) = &mut self.loading else { return Ok(()) };
        let loaded = loading.await;
        self.loading = None;
        let bytes = loaded.map_err(io::Error::other).flatten().map_err(CloseCause::Unreadable)?;
        if let Some(front) = self.pieces.front_mut() {
            front.advance(bytes.len());
            if front.len() == 0 {
                self.pieces.pop_front();
            }
        }
        self.pieces.push_front(Piece::Memory(bytes.into()));
        Ok(())
    }

    /// Writes until everything is sent, the socket accepts no more, or the disk must be read. Returns how many bytes
    /// the socket accepted.
    ///
    /// # Errors
    /// [`CloseCause::Socket`] if the socket fails, [`CloseCause::Unreadable`] if a file cannot be read.
    pub(crate) fn write(&mut self, socket: &Transport) -> Result<usize, CloseCause> {
        let mut total: usize = 0;
        while self.is_ready() {
            match self.step(socket)? {
                Step::Sent(taken) => {
                    self.advance(taken);
                    total = total.saturating_add(taken);
                }
                Step::Full => break,
                Step::Cold => self.load(),
            }
        }
        Ok(total)
    }

    /// Passes the next pieces to the socket in one call.
    fn step(&self, socket: &Transport) -> Result<Step, CloseCause> {
        SCRATCH.with_borrow_mut(|scratch| {
            let mut sources = [Source::Piece; PIECES_MAX];
            let count = match self.gather(scratch, &mut sources)? {
                0 => return Ok(Step::Cold),
                count => count,
            };
            let mut slices = [IoSlice::new(&[]); PIECES_MAX];
            let gathered = self.pieces.iter().zip(&sources).take(count);
            for (slice, (piece, source)) in slices.iter_mut().zip(gathered) {
                *slice = match (piece, source) {
                    (Piece::Memory(bytes), _) => IoSlice::new(bytes),
                    (Piece::File(_), Source::Scratch(start, end)) => {
                        IoSlice::new(scratch.bytes.get(*start..*end).unwrap_or_default())
                    }
                    (Piece::File(_), Source::Piece) => IoSlice::new(&[]),
                };
            }
            let (used, _) = slices.split_at(count);
            match socket.try_write_vectored(used) {
                Ok(0) => Err(CloseCause::Socket(io::ErrorKind::WriteZero.into())),
                Ok(taken) => Ok(Step::Sent(taken)),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(Step::Full),
                Err(error) => Err(CloseCause::Socket(error)),
            }
        })
    }

    /// Collects the bytes of the next pieces and returns the number of pieces. File data is read into `scratch`; the
    /// last piece may be incomplete. Returns 0 if the first piece must be read from the disk.
    fn gather(&self, scratch: &mut Scratch, sources: &mut [Source; PIECES_MAX]) -> Result<usize, CloseCause> {
        let (mut filled, mut count) = (0, 0);
        for (source, piece) in sources.iter_mut().zip(&self.pieces) {
            if let Piece::File(range) = piece {
                scratch.prepare();
                let start = scratch.place_for(filled, range.position());
                let room = scratch.room_from(start);
                if room.is_empty() {
                    return Ok(count);
                }
                let read = match range.read_cached(room) {
                    Ok(read) => read,
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(count),
                    Err(error) => return Err(CloseCause::Unreadable(error)),
                };
                filled = start + read;
                *source = Source::Scratch(start, filled);
                if read < range.len() {
                    return Ok(count + 1);
                }
            }
            count += 1;
        }
        Ok(count)
    }

    /// Starts to read the front piece on a blocking thread.
    fn load(&mut self) {
        if let Some(Piece::File(range)) = self.pieces.front() {
            let range = range.clone();
            self.loading = Some(spawn_for_client(move || range.load(LOAD_LEN)));
        }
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
    use klamm_protocol::{Encoded, Records, Writer};

    use super::*;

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

    #[test]
    fn bytes_lie_in_the_scratch_as_in_their_file() {
        let mut scratch = Scratch { bytes: Vec::new(), first_page: 0 };
        scratch.prepare();
        for (filled, position) in [(0, 0), (0, 1), (0, 4095), (100, 50), (5000, 12_345), (9000, 1 << 40)] {
            let start = scratch.place_for(filled, position);
            assert!(start >= filled && start - filled < 2 * PAGE_LEN, "{start} for {filled}");
            let address = scratch.room_from(start).as_ptr().addr();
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

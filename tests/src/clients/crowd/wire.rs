//! Requests that are encoded once and sent many times, and their responses.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;

use bytes::Bytes;
use klamm_protocol::{
    ApiMessage, ApiRequest, Budget, Encoded, Payload, Reader, RequestHead, Writer, decode_response_header,
};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};

/// A connection, with or without TLS.
pub(super) type Stream = Box<dyn Duplex>;

pub(super) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// The frame shares the bytes of a large batch with all other frames that have it.
pub(super) fn encode<R: ApiRequest>(client_id: &str, request: &R, version: i16) -> io::Result<Encoded> {
    let head = RequestHead { key: R::KEY, version, correlation_id: 1, client_id: Some(client_id.to_owned()) };
    let mut writer = Writer::framed();
    let written = head.encode(&mut writer).and_then(|()| request.encode_into(version, &mut writer));
    written.and_then(|()| writer.finish()).map_err(io::Error::other)
}

pub(super) async fn send(stream: &mut (impl AsyncWrite + Unpin), frame: &Encoded) -> io::Result<()> {
    for piece in frame.pieces() {
        let Payload::Bytes(bytes) = piece else { unreachable!("requests are in memory") };
        stream.write_all(bytes).await?;
    }
    stream.flush().await
}

pub(super) async fn receive<R: ApiRequest>(
    stream: &mut (impl AsyncRead + Unpin),
    version: i16,
) -> io::Result<R::Response> {
    let frame = receive_start(stream, usize::MAX).await?;
    let mut reader = Reader::shared(&frame, Budget::for_response(frame.len()));
    decode_response_header(R::KEY, version, &mut reader).map_err(io::Error::other)?;
    R::Response::decode_whole(version, reader).map_err(io::Error::other)
}

/// Reads a whole response, and returns at most its first `len_max` bytes.
pub(super) async fn receive_start(
    stream: &mut (impl AsyncRead + Unpin),
    len_max: usize,
) -> io::Result<Bytes> {
    thread_local!(static DISCARDED: RefCell<Vec<u8>> = RefCell::new(vec![0; 256 << 10]));
    let len = stream.read_u32().await? as usize;
    let mut start = vec![0; len.min(len_max)];
    let mut left = len - stream.read_exact(&mut start).await?;
    while left > 0 {
        let read = poll_fn(|context| {
            DISCARDED.with_borrow_mut(|space| {
                let wanted = left.min(space.len());
                let mut buffer = ReadBuf::new(&mut space[..wanted]);
                Pin::new(&mut *stream).poll_read(context, &mut buffer).map_ok(|()| buffer.filled().len())
            })
        });
        match read.await? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => left -= count,
        }
    }
    Ok(start.into())
}

pub(super) async fn call<R: ApiRequest>(
    stream: &mut Stream,
    client_id: &str,
    request: &R,
    version: i16,
) -> io::Result<R::Response> {
    send(stream, &encode(client_id, request, version)?).await?;
    receive::<R>(stream, version).await
}

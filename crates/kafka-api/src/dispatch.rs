//! Decodes requests and passes them to the handlers.

pub(crate) mod context;
pub(crate) mod quirks;
pub(crate) mod responder;
pub(crate) mod response;
pub(crate) mod table;

use std::sync::Arc;

use klamm_protocol::{ApiKey, Budget, HeaderError, Reader, RequestHead, Writer};

use crate::connection::oversized::Piece;
use crate::connection::request_reader::Frame;
use crate::dispatch::context::{Peer, RequestContext, RequestMemory};
use crate::dispatch::responder::EncodedResponseFuture;
use crate::dispatch::table::{ApiTable, Dispatched};
use crate::errors::{RequestError, ResponseError};
use crate::handlers::cluster::api_versions::answer_to_unknown_version;
use crate::scheduling::client::Client;
use crate::scheduling::pool::Permit;
use crate::server::config::decode_bytes;

/// The most bytes that decoding may allocate for a request that keeps its frame, whatever its length.
const KEPT_DECODE_BYTES_MAX: usize = 1 << 20;
/// Extra bytes for decoding the Produce request of a mirror's copier. It has at most a hundred partitions,
/// often without records, and those take up to four times their encoded length in memory.
const RECORDLESS_BYTES_MAX: usize = 16 << 10;
/// How much of a client id is kept for as long as its connection lasts.
const CLIENT_ID_BYTES_MAX: usize = 255;

/// The API of a request, before it is decoded.
pub(crate) fn key_of(frame: &[u8]) -> Option<ApiKey> {
    frame.first_chunk().and_then(|code| ApiKey::from_code(i16::from_be_bytes(*code)))
}

/// The beginning of a request's client id, which follows the API, its version and the correlation id.
pub(crate) fn client_id_of(frame: &[u8]) -> Box<str> {
    let id = frame.get(8..).and_then(<[u8]>::split_first_chunk).and_then(|(len, rest)| {
        rest.get(..usize::try_from(i16::from_be_bytes(*len)).ok()?.min(CLIENT_ID_BYTES_MAX))
    });
    String::from_utf8_lossy(id.unwrap_or_default()).into()
}

/// How many bytes may be allocated to decode `frame`.
pub(crate) fn decode_bytes_of(table: &ApiTable, frame: &[u8]) -> usize {
    match key_of(frame) {
        Some(key) if table.keeps_frame(key) => {
            let recordless = frame.len().saturating_mul(3).min(RECORDLESS_BYTES_MAX);
            frame.len().saturating_add(recordless).min(KEPT_DECODE_BYTES_MAX).saturating_add(4 << 10)
        }
        // A subtopology is mostly empty lists, which take one byte in a request and 24 in memory.
        Some(ApiKey::StreamsGroupHeartbeat) => decode_bytes(frame.len().saturating_mul(3)),
        _ => decode_bytes(frame.len()),
    }
}

/// Decodes a request and passes it to its handler. Decoding allocates no more than `decoded` covers.
///
/// # Errors
/// [`RequestError`] if the request is invalid or not supported. No handler was called then.
pub(crate) fn dispatch(
    table: &ApiTable,
    peer: &Peer,
    frame: Frame,
    decoded: Permit,
    client: &Arc<Client>,
) -> Result<Dispatched, RequestError> {
    let decoded_bytes = usize::try_from(decoded.bytes()).unwrap_or(usize::MAX);
    let budget = Budget::new(decoded_bytes, Budget::REQUEST_ELEMENTS_MAX);
    let Frame { bytes, memory, piece } = frame;
    if peer.session.expects_bare_token() {
        return Ok(login_step(peer, &bytes));
    }
    let keeps_frame = key_of(&bytes).is_some_and(|key| table.keeps_frame(key));
    let mut reader = if keeps_frame { Reader::shared(&bytes, budget) } else { Reader::new(&bytes, budget) };
    let head = match RequestHead::decode(&mut reader) {
        Ok(head) => head,
        Err(HeaderError::UnsupportedVersion { key: ApiKey::ApiVersions, correlation_id, version }) => {
            return Ok(unknown_api_versions(version, correlation_id));
        }
        Err(error) => return Err(error.into()),
    };
    let RequestHead { key, version, correlation_id, client_id } = head;
    if !peer.session.admits(key) {
        return Err(RequestError::NotAuthenticated { key });
    }
    let row = table.row(key).ok_or(RequestError::NotServed { key })?;
    if !row.versions.contains(version) {
        return Err(RequestError::VersionNotServed { key, version, served: row.versions });
    }
    let (kept, passing) = if keeps_frame { (Some(memory), None) } else { (None, Some(memory)) };
    let context = RequestContext {
        connection: peer.connection,
        connection_end: peer.end.clone(),
        software: peer.software.clone(),
        connected_at: peer.connected_at,
        peer: peer.address,
        listener: peer.listener.clone(),
        session: peer.session.clone(),
        key,
        version,
        correlation_id,
        client_id: client_id.map(Into::into),
        access: None,
        quota: None,
        client: client.clone(),
        contention: client.on_request(),
        oversized: piece.as_ref().and_then(Piece::exceeded_max),
        memory: RequestMemory::new(kept, decoded),
    };
    let dispatched = table.call(context, reader);
    drop(bytes);
    drop(passing);
    match piece {
        Some(piece) => Ok(piece.join(dispatched?, version, correlation_id)),
        None => dispatched,
    }
}

/// A message of a login that began with version 0 of SaslHandshake, and its response: bytes with their length. A failure
/// closes the connection after the usual delay and without a response, as Kafka does.
fn login_step(peer: &Peer, token: &[u8]) -> Dispatched {
    let key = ApiKey::SaslAuthenticate;
    let deadline = peer.session.failure_deadline();
    let response = match peer.session.authenticate(token) {
        Ok(response) => response,
        Err(error) => {
            tracing::info!(peer = %peer.address, listener = %peer.listener, error = error.message, "login failed");
            let silence = Box::pin(async move {
                tokio::time::sleep_until(deadline).await;
                Ok(None)
            });
            return Dispatched {
                accepted: None,
                response: EncodedResponseFuture::Later(silence),
                served: None,
            };
        }
    };
    let mut writer = Writer::framed();
    response.bytes.iter().for_each(|byte| writer.int8(byte.cast_signed()));
    let encoded = writer.finish().map(|encoded| Some(encoded.into()));
    let response = encoded.map_err(|source| ResponseError::Encode { key, version: 0, source });
    Dispatched { accepted: None, response: EncodedResponseFuture::Now(Some(response)), served: None }
}

fn unknown_api_versions(version: i16, correlation_id: i32) -> Dispatched {
    let key = ApiKey::ApiVersions;
    let response = answer_to_unknown_version(correlation_id).map(|encoded| Some(encoded.into()));
    let response = response.map_err(|source| ResponseError::Encode { key, version, source });
    Dispatched { accepted: None, response: EncodedResponseFuture::Now(Some(response)), served: None }
}

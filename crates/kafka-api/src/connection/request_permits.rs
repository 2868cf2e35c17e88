//! Gets what a received request needs before it is handled.
//!
//! A Produce request needs a turn of its disk and then room in the write window, so it takes no room while a disk hangs.
//! A request whose response may be large needs room for that. After that, each request needs memory to be decoded.

use futures_util::FutureExt as _;
use klamm_protocol::messages::ProduceRequest;
use klamm_protocol::{ApiKey, ApiMessage as _, Budget, Reader, RequestHead};
use klamm_schedule::{Flow, SharePath};

use crate::connection::request_reader::Frame;
use crate::dispatch::table::BoxFuture;
use crate::dispatch::{decode_bytes_of, key_of};
use crate::scheduling::pool::Permit;
use crate::server::config::as_u64;
use crate::server::socket_server::SocketServer;

/// The size of a response is not known before it is made. It is begun only if there is room for this much.
const RESPONSE_BYTES_ASSUMED: u64 = 256 << 10;
/// A topic name in DescribeConfigs adds about this many times its size to the response.
const CONFIGS_PER_REQUEST_BYTE: u64 = 128;
const RESPONSE_EXCESS_MAX: u64 = 12 << 20;

/// A request that may be handled.
pub(crate) struct Permitted {
    pub(crate) frame: Frame,
    /// Its room in the write window, or among the responses.
    pub(crate) room: Option<Permit>,
    pub(crate) decoded: Permit,
}

/// A request that waits for a permit.
pub(crate) struct Waiting {
    pub(crate) acquire: BoxFuture<Option<Permit>>,
    frame: Frame,
    stage: Stage,
}

enum Stage {
    Disk,
    Room,
    Decoding { room: Option<Permit> },
}

/// The flows of one connection.
#[derive(Debug)]
pub(crate) struct RequestPermits {
    disk: Flow,
    writes: Flow,
    responses: Flow,
    decoding: Flow,
}

impl RequestPermits {
    pub(crate) fn new(path: SharePath) -> Self {
        let flow = Flow::new(path);
        Self { disk: flow, writes: flow, responses: flow, decoding: flow }
    }

    pub(crate) fn begin(&mut self, server: &SocketServer, frame: Frame) -> Result<Permitted, Box<Waiting>> {
        let is_produce = key_of(&frame.bytes) == Some(ApiKey::Produce);
        match is_produce.then(|| server.disk_turns.enter(&frame.bytes, &mut self.disk)).flatten() {
            Some(turn) => {
                Err(Box::new(Waiting { acquire: Box::pin(turn.map(|()| None)), frame, stage: Stage::Disk }))
            }
            None => self.take_room(server, frame),
        }
    }

    fn take_room(&mut self, server: &SocketServer, frame: Frame) -> Result<Permitted, Box<Waiting>> {
        let room = match key_of(&frame.bytes) {
            Some(ApiKey::Produce) => server.write_window.enter(as_u64(frame.bytes.len()), &mut self.writes),
            Some(ApiKey::DescribeConfigs) => {
                let expected = as_u64(frame.bytes.len()) * CONFIGS_PER_REQUEST_BYTE;
                let bytes = expected.min(server.config.response_memory_bytes / 2).max(RESPONSE_BYTES_ASSUMED);
                server.response_memory.take_part(bytes, &mut self.responses)
            }
            Some(key)
                if may_have_large_response(key)
                    || (key == ApiKey::Metadata && names_no_topics(&frame.bytes))
                    || (matches!(key, ApiKey::Metadata | ApiKey::OffsetFetch)
                        && is_far_over_budget(server)) =>
            {
                server.response_memory.take_part(RESPONSE_BYTES_ASSUMED, &mut self.responses)
            }
            _ => return self.decode(server, frame, None),
        };
        match room.try_now() {
            Ok(room) => self.decode(server, frame, Some(room)),
            Err(acquire) => {
                Err(Box::new(Waiting { acquire: Box::pin(acquire.map(Some)), frame, stage: Stage::Room }))
            }
        }
    }

    /// Goes on with the permit that `waiting` has got.
    pub(crate) fn resume(
        &mut self,
        server: &SocketServer,
        waiting: Waiting,
        permit: Option<Permit>,
    ) -> Result<Permitted, Box<Waiting>> {
        match (waiting.stage, permit) {
            (Stage::Disk, _) => self.take_room(server, waiting.frame),
            (Stage::Room, room) | (Stage::Decoding { room }, None) => {
                self.decode(server, waiting.frame, room)
            }
            (Stage::Decoding { room }, Some(decoded)) => {
                Ok(Permitted { frame: waiting.frame, room, decoded })
            }
        }
    }

    fn decode(
        &mut self,
        server: &SocketServer,
        frame: Frame,
        room: Option<Permit>,
    ) -> Result<Permitted, Box<Waiting>> {
        let bytes =
            as_u64(decode_bytes_of(&server.table, &frame.bytes)).min(server.config.decoded_bytes_max());
        match server.decode_memory.take(bytes, &mut self.decoding).try_now() {
            Ok(decoded) => Ok(Permitted { frame, room, decoded }),
            Err(acquire) => {
                server.metrics.memory_waited();
                Err(Box::new(Waiting {
                    acquire: Box::pin(acquire.map(Some)),
                    frame,
                    stage: Stage::Decoding { room },
                }))
            }
        }
    }
}

/// Whether a small request can have a large response in memory. The records of Fetch stay in their files.
fn may_have_large_response(key: ApiKey) -> bool {
    matches!(
        key,
        ApiKey::DescribeTopicPartitions
            | ApiKey::DescribeLogDirs
            | ApiKey::DescribeAcls
            | ApiKey::DescribeProducers
            | ApiKey::DescribeGroups
            | ApiKey::ConsumerGroupDescribe
            | ApiKey::ShareGroupDescribe
            | ApiKey::StreamsGroupDescribe
            | ApiKey::ListGroups
            | ApiKey::ListTransactions
            | ApiKey::ShareFetch
    )
}

/// Named topics can have very many partitions too. Their requests wait only once unread responses endanger the node.
fn is_far_over_budget(server: &SocketServer) -> bool {
    server.response_memory.used() > server.config.response_memory_bytes.saturating_add(RESPONSE_EXCESS_MAX)
}

/// Whether a Metadata request asks for all topics. Producers and consumers name theirs, and must not wait for tools.
fn names_no_topics(frame: &[u8]) -> bool {
    let mut reader = Reader::new(frame, Budget::for_request(frame.len()));
    let Ok(head) = RequestHead::decode(&mut reader) else { return false };
    // The body begins with the list of topics. It is empty in version 0, and null in later ones, which are compact from 9 on.
    let body = frame.get(reader.position()..).unwrap_or_default();
    matches!((head.version, body), (0, [0, 0, 0, 0, ..]) | (1..=8, [0xff, ..]) | (9.., [0, ..]))
}

impl Permitted {
    /// Whether the request is useless once its client has closed the connection. A producer without a response sends
    /// its records again. But one with `acks=0` may close right after its last request, as may a consumer after a commit.
    /// Such a request may also follow a Fetch.
    pub(crate) fn needs_its_client(&self, is_last: bool) -> bool {
        let bytes = usize::try_from(self.decoded.bytes()).unwrap_or(usize::MAX);
        let mut reader = Reader::shared(&self.frame.bytes, Budget::new(bytes, Budget::REQUEST_ELEMENTS_MAX));
        match RequestHead::decode(&mut reader).map(|head| (head.key, head.version)) {
            Ok((ApiKey::Fetch, _)) => is_last,
            Ok((ApiKey::Produce, version)) => {
                ProduceRequest::decode_whole(version, reader).is_ok_and(|request| request.acks != 0)
            }
            _ => false,
        }
    }
}

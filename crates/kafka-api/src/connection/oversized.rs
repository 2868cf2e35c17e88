//! Cuts a Produce request above `socket.request.max.bytes` into one request for each batch, as it arrives.
//!
//! Producers do not know that limit, which a small memory budget lowers, and would resend the same request until it
//! times out. Nor can a part of it be refused: some clients then resend all batches, and others give up after a few tries.
//!
//! Each *piece* is a valid request, which is authorized and handled like any other. A last piece without batches gets
//! the response to all. A batch that is too large by itself is cut down to its header, so that its producer learns why.

use std::ops::Range;

use klamm_protocol::messages::{ProduceRequest, ProduceResponse};
use klamm_protocol::{
    ApiKey, ApiMessage as _, Budget, FrameError, Reader, RequestHead, Writer, decode_response_header,
    encode_response_header,
};
use klamm_record::HEADER_LEN;
use tokio::sync::oneshot;

use crate::dispatch::responder::{EncodeResult, EncodedResponse, EncodedResponseFuture};
use crate::dispatch::table::Dispatched;
use crate::errors::ResponseError;

/// How far the request is read ahead. Everything other than records must fit into this.
const LOOKAHEAD_LEN: usize = 16 << 10;
/// With a very low limit, a request still gets this much memory.
const MEMORY_MIN: usize = 128 << 10;
/// What a piece keeps until the response is sent, apart from the strings of its request.
const PIECE_COST: usize = 2 << 10;
/// What a topic counts as, so that their number is limited too.
const TOPIC_COST: usize = 128;
/// A flexible request ends with the tagged fields of its last partition, those of its last topic, and its own.
const NO_TAGS: [u8; 3] = [0; 3];
const FLEXIBLE_SINCE: i16 = 9;
const TOPIC_IDS_SINCE: i16 = 13;

/// The next part of the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Head,
    Topic,
    Partition,
    /// The records end at `position`, once `to_drop` bytes have been removed there.
    Records {
        to_drop: usize,
        exceeded_max: Option<usize>,
    },
    PartitionEnd,
    TopicEnd,
    End,
}

/// The buffer begins with the piece that is being built: a length field, the head of the request, one topic, and one
/// partition. What follows `position` has not been looked at.
#[derive(Debug)]
pub(super) struct OversizedProduce {
    len: usize,
    max: usize,
    version: i16,
    next: Part,
    position: usize,
    /// Where the number of topics is in the buffer. The topic follows it.
    topic_count: Range<usize>,
    partition_at: usize,
    topics_left: usize,
    partitions_left: usize,
    /// What the topics and pieces so far count as.
    cost: usize,
    earlier: Option<oneshot::Receiver<ProduceResponse>>,
}

/// The place of a piece in its request. The response grows as it passes from each piece to the next.
#[derive(Debug)]
pub(crate) struct Piece {
    exceeded_max: Option<usize>,
    earlier: Option<oneshot::Receiver<ProduceResponse>>,
    later: Option<oneshot::Sender<ProduceResponse>>,
}

impl OversizedProduce {
    /// `None` unless `received` shows the length field and the beginning of a Produce request.
    pub(super) fn begin(received: &[u8], len: usize, max: usize) -> Option<Self> {
        let mut reader = Reader::new(received, Budget::for_request(0));
        reader.int32().ok()?;
        let position = reader.position();
        let key = ApiKey::from_code(reader.int16().ok()?)?;
        let version = reader.int16().ok()?;
        (key == ApiKey::Produce && ProduceRequest::VERSIONS.contains(version)).then_some(Self {
            len,
            max,
            version,
            next: Part::Head,
            position,
            topic_count: 0..0,
            partition_at: 0,
            topics_left: 0,
            partitions_left: 0,
            cost: 0,
            earlier: None,
        })
    }

    /// The memory for which the request is admitted: that of the largest piece.
    pub(super) fn memory(&self) -> usize {
        self.max.max(MEMORY_MIN)
    }

    /// How many bytes may be added to `buffer`. This is not 0 after [`Self::next_piece`] has returned `None`.
    pub(super) fn room(&self, buffer: &[u8]) -> usize {
        (self.position + LOOKAHEAD_LEN).saturating_sub(buffer.len())
    }

    /// Takes the next piece out of `buffer`, with a meaningless length field. `None` if more bytes are needed.
    ///
    /// # Errors
    /// The request is malformed, or has more batches than its memory has room to answer.
    pub(super) fn next_piece(
        &mut self,
        buffer: &mut Vec<u8>,
        has_arrived: bool,
    ) -> Result<Option<(Vec<u8>, Piece)>, FrameError> {
        while self.cost <= self.memory() && self.advance(buffer).is_some() {}
        let error = FrameError::TooLong { len: self.len, max: self.max };
        match self.next {
            _ if self.cost > self.memory() => Err(error),
            Part::Records { to_drop: 0, exceeded_max } if buffer.len() >= self.position => {
                Ok(Some(self.take_batch(buffer, exceeded_max)))
            }
            Part::End if has_arrived => self.take_last(buffer).map(Some).ok_or(error),
            _ if has_arrived || self.room(buffer) == 0 => Err(error),
            _ => Ok(None),
        }
    }

    fn is_flexible(&self) -> bool {
        self.version >= FLEXIBLE_SINCE
    }

    /// Passes the next part. `None` if it has not arrived completely, is malformed, or completes a piece.
    fn advance(&mut self, buffer: &mut Vec<u8>) -> Option<()> {
        let is_flexible = self.is_flexible();
        let mut reader = Reader::new(buffer.get(self.position..)?, Budget::for_request(LOOKAHEAD_LEN));
        match self.next {
            Part::Head => {
                RequestHead::decode(&mut reader).ok()?;
                let _transactional_id = reader.optional_string(is_flexible).ok()?;
                let _acks = reader.int16().ok()?;
                let _timeout = reader.int32().ok()?;
                let count_at = self.position + reader.position();
                self.topics_left = self.replace_length(buffer, count_at, |_| 1)?;
                self.topic_count = count_at..self.position;
            }
            Part::Topic => {
                let has_id = self.version >= TOPIC_IDS_SINCE;
                if has_id { reader.uuid().map(drop) } else { reader.string(is_flexible).map(drop) }.ok()?;
                let count_at = self.position + reader.position();
                self.partitions_left = self.replace_length(buffer, count_at, |_| 1)?;
                self.partition_at = self.position;
                self.topics_left -= 1;
                self.cost += TOPIC_COST;
            }
            Part::Partition => return self.begin_records(buffer),
            Part::Records { ref mut to_drop, .. } => {
                let count = reader.remaining().min(*to_drop);
                buffer.drain(self.position..self.position + count);
                *to_drop -= count;
                return None;
            }
            Part::PartitionEnd | Part::TopicEnd => {
                if is_flexible {
                    reader.skip_tagged_fields().ok()?;
                }
                let end = self.position + reader.position();
                if self.next == Part::TopicEnd {
                    self.position = self.topic_count.end;
                }
                buffer.drain(self.position..end);
            }
            Part::End => return None,
        }
        self.next = match self.next {
            Part::Topic | Part::PartitionEnd if self.partitions_left > 0 => Part::Partition,
            Part::Topic | Part::PartitionEnd => Part::TopicEnd,
            _ if self.topics_left > 0 => Part::Topic,
            _ => Part::End,
        };
        Some(())
    }

    /// Reads the index of a partition, and the length of its records.
    fn begin_records(&mut self, buffer: &mut Vec<u8>) -> Option<()> {
        let length_at = self.position + size_of::<i32>();
        // `length_at` includes the frame's length field, which is as long as that of the records may be.
        let batch_max = self.max.saturating_sub(length_at + NO_TAGS.len());
        let kept = |len: usize| if len > batch_max { len.min(HEADER_LEN) } else { len };
        let len = self.replace_length(buffer, length_at, kept)?;
        self.position += kept(len);
        self.partitions_left -= 1;
        self.cost += PIECE_COST + length_at;
        self.next =
            Part::Records { to_drop: len - kept(len), exceeded_max: (len > batch_max).then_some(batch_max) };
        Some(())
    }

    /// Replaces a length in the buffer, moves `position` behind it, and returns its old value. Null counts as 0.
    fn replace_length(
        &mut self,
        buffer: &mut Vec<u8>,
        at: usize,
        replacement: impl Fn(usize) -> usize,
    ) -> Option<usize> {
        let mut reader = Reader::new(buffer.get(at..)?, Budget::for_request(0));
        let old = reader.length(self.is_flexible()).ok()?.unwrap_or(0);
        let old_end = at + reader.position();
        let mut new = Writer::new();
        new.length(self.is_flexible(), Some(replacement(old))).ok()?;
        self.position = at + new.len();
        buffer.splice(at..old_end, new.finish().ok()?.into_bytes().ok()?);
        Some(old)
    }

    fn take_batch(&mut self, buffer: &mut Vec<u8>, exceeded_max: Option<usize>) -> (Vec<u8>, Piece) {
        let mut bytes = std::mem::take(buffer);
        buffer.extend_from_slice(bytes.get(..self.partition_at).unwrap_or_default());
        buffer.extend(bytes.drain(self.position..));
        if self.is_flexible() {
            bytes.extend(NO_TAGS);
        }
        self.position = self.partition_at;
        self.next = Part::PartitionEnd;
        let (later, response) = oneshot::channel();
        (bytes, Piece { exceeded_max, earlier: self.earlier.replace(response), later: Some(later) })
    }

    /// `None` if the request has tagged fields. Those of a mirror's copier come too late for the earlier pieces.
    fn take_last(&mut self, buffer: &mut Vec<u8>) -> Option<(Vec<u8>, Piece)> {
        if self.is_flexible() && buffer.get(self.position) != Some(&0) {
            return None;
        }
        self.replace_length(buffer, self.topic_count.start, |_| 0)?;
        Some((
            std::mem::take(buffer),
            Piece { exceeded_max: None, earlier: self.earlier.take(), later: None },
        ))
    }
}

impl Piece {
    pub(super) fn is_last(&self) -> bool {
        self.later.is_none()
    }

    /// If only the header of its batch was kept: the size of the largest batch that would have fitted.
    pub(crate) fn exceeded_max(&self) -> Option<usize> {
        self.exceeded_max
    }

    /// Adds the response of this piece to those of the earlier ones. Only the last piece sends it, and counts as a request.
    pub(crate) fn join(self, dispatched: Dispatched, version: i16, correlation_id: i32) -> Dispatched {
        let Dispatched { accepted, response, served } = dispatched;
        let served = served.filter(|_| self.is_last());
        let joined = async move {
            let Some(own) = response.await? else { return Ok(None) };
            let closed = || ResponseError::ClosedByHandler { key: ApiKey::Produce };
            let own = decode(own, version).ok_or_else(closed)?;
            let mut whole = match self.earlier {
                Some(earlier) => earlier.await.map_err(|_| closed())?,
                None => ProduceResponse::default(),
            };
            append(&mut whole, own);
            let Some(later) = self.later else { return encode(&whole, version, correlation_id) };
            // There is no later piece if the connection is closing.
            drop(later.send(whole));
            Ok(None)
        };
        Dispatched { accepted, response: EncodedResponseFuture::Later(Box::pin(joined)), served }
    }
}

fn append(whole: &mut ProduceResponse, next: ProduceResponse) {
    for topic in next.responses {
        match whole.responses.last_mut() {
            Some(last) if last.name == topic.name && last.topic_id == topic.topic_id => {
                last.partition_responses.extend(topic.partition_responses);
            }
            _ => whole.responses.push(topic),
        }
    }
    for endpoint in next.node_endpoints {
        if whole.node_endpoints.iter().all(|known| known.node_id != endpoint.node_id) {
            whole.node_endpoints.push(endpoint);
        }
    }
    whole.throttle_time_ms = whole.throttle_time_ms.max(next.throttle_time_ms);
}

fn decode(response: EncodedResponse, version: i16) -> Option<ProduceResponse> {
    let bytes = response.encoded.into_bytes().ok()?;
    let mut reader = Reader::new(&bytes, Budget::for_response(bytes.len()));
    let _length = reader.int32().ok()?;
    decode_response_header(ApiKey::Produce, version, &mut reader).ok()?;
    ProduceResponse::decode_whole(version, reader).ok()
}

fn encode(response: &ProduceResponse, version: i16, correlation_id: i32) -> EncodeResult {
    let key = ApiKey::Produce;
    let mut writer = Writer::framed();
    let encoded = encode_response_header(key, version, correlation_id, &mut writer)
        .and_then(|()| response.encode(version, &mut writer))
        .and_then(|()| writer.finish());
    encoded.map(|encoded| Some(encoded.into())).map_err(|source| ResponseError::Encode {
        key,
        version,
        source,
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use klamm_protocol::Uuid;
    use klamm_protocol::messages::produce_request::{
        MirrorTopicData, PartitionProduceData, TopicProduceData,
    };

    use super::*;

    /// A topic with a batch of each size. The partition's index is given with it.
    fn topic(number: u8, batches: &[(i32, usize)]) -> TopicProduceData {
        let batch = |(index, size): &(i32, usize)| PartitionProduceData {
            index: *index,
            records: Some((0..*size).map(|at| at as u8).collect::<Bytes>().into()),
        };
        let partition_data = batches.iter().map(batch).collect();
        TopicProduceData { name: "t".repeat(number.into()), topic_id: Uuid([number; 16]), partition_data }
    }

    /// The request behind a length field of 0.
    fn encoded(version: i16, request: &ProduceRequest) -> Vec<u8> {
        let mut writer = Writer::new();
        for field in [0, version.into(), 5] {
            writer.int32(field);
        }
        writer.string(false, "client").unwrap();
        if version >= FLEXIBLE_SINCE {
            writer.no_tags();
        }
        request.encode(version, &mut writer).unwrap();
        writer.finish().unwrap().into_bytes().unwrap().into()
    }

    fn request(version: i16, topic_data: Vec<TopicProduceData>) -> Vec<u8> {
        encoded(version, &ProduceRequest { topic_data, ..ProduceRequest::default() })
    }

    /// The pieces, and whether the batch of each was too large.
    fn receive(request: &[u8], step: usize) -> Result<Vec<(Vec<u8>, bool)>, FrameError> {
        let mut oversized = OversizedProduce::begin(request, request.len() - 4, 4_096).unwrap();
        let mut buffer = request[..8].to_vec();
        let mut rest = &request[8..];
        let mut pieces = Vec::new();
        loop {
            while let Some((bytes, piece)) = oversized.next_piece(&mut buffer, rest.is_empty())? {
                pieces.push((bytes, piece.exceeded_max().is_some()));
                if piece.is_last() {
                    return Ok(pieces);
                }
            }
            let count = step.min(oversized.room(&buffer)).min(rest.len());
            assert!(count > 0);
            buffer.extend(rest.split_off(..count).unwrap());
        }
    }

    #[test]
    fn each_batch_becomes_a_request_however_the_bytes_arrive() {
        for version in [3, 8, 9, 12, 13] {
            let topics = vec![
                topic(1, &[(0, 3_000), (1, 0), (2, 40_000), (3, 20)]),
                topic(2, &[]),
                topic(3, &[(7, 4_000)]),
            ];
            let whole = request(version, topics);
            let expected = [
                (vec![topic(1, &[(0, 3_000)])], false),
                (vec![topic(1, &[(1, 0)])], false),
                (vec![topic(1, &[(2, HEADER_LEN)])], true),
                (vec![topic(1, &[(3, 20)])], false),
                (vec![topic(3, &[(7, 4_000)])], false),
                (vec![], false),
            ];
            let expected = expected.map(|(topics, is_too_large)| (request(version, topics), is_too_large));
            for step in [1, 7, 100_000] {
                assert!(receive(&whole, step).unwrap() == expected, "{version}, {step}");
            }
        }
    }

    #[test]
    fn a_request_that_cannot_be_answered_is_an_error() {
        let valid = request(9, vec![topic(1, &[(0, 5_000), (1, 3_000)])]);
        let garbage = [&valid[..8], &vec![0xff; 2 * LOOKAHEAD_LEN]].concat();
        let many_batches = request(9, vec![topic(1, &[(0, 100); 100])]);
        let many_topics = request(9, vec![topic(1, &[]); 2_000]);
        let topic_data = vec![topic(1, &[(0, 5_000)])];
        let mirrors = vec![MirrorTopicData::default()];
        let mirrored = encoded(13, &ProduceRequest { topic_data, mirrors, ..ProduceRequest::default() });
        for request in [&valid[..4_500], &valid[..7_000], &garbage, &many_batches, &many_topics, &mirrored] {
            assert!(matches!(receive(request, 1_000), Err(FrameError::TooLong { .. })));
        }
    }
}

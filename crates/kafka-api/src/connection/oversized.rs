//! Reads a Produce request above `socket.request.max.bytes` without keeping its records.
//!
//! If the connection were closed, the producer would resend the request until it times out, and never learn why.
//! Instead, each batch is cut down to its header as it arrives. The result is a valid request, which is authorized
//! and answered like any other.

use klamm_protocol::messages::ProduceRequest;
use klamm_protocol::{ApiKey, Budget, FrameError, Reader, RequestHead, Writer};
use klamm_record::HEADER_LEN;

/// The buffer for such a request. It has room for the headers of well over a thousand batches.
pub(super) const BUFFER_LEN: usize = 128 << 10;
const FLEXIBLE_SINCE: i16 = 9;
const TOPIC_IDS_SINCE: i16 = 13;

/// The next part of the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Head,
    Topic,
    Partition,
    PartitionEnd,
    TopicEnd,
    End,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct OversizedProduce {
    len: usize,
    max: usize,
    version: i16,
    next: Part,
    /// Where the next part begins in the buffer, once `to_drop` bytes have been removed there.
    position: usize,
    to_drop: usize,
    topics_left: usize,
    partitions_left: usize,
    largest_batch: usize,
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
            to_drop: 0,
            topics_left: 0,
            partitions_left: 0,
            largest_batch: 0,
        })
    }

    /// Removes the records that have arrived since the last call.
    ///
    /// # Errors
    /// The buffer is still full, which is also how a malformed request ends.
    pub(super) fn drop_records(&mut self, buffer: &mut Vec<u8>) -> Result<(), FrameError> {
        loop {
            let count = self.to_drop.min(buffer.len() - self.position);
            buffer.drain(self.position..self.position + count);
            self.to_drop -= count;
            match (self.to_drop == 0).then(|| self.after_next_part(buffer)).flatten() {
                Some(advanced) => *self = advanced,
                None if buffer.len() < BUFFER_LEN => return Ok(()),
                None => return Err(self.error()),
            }
        }
    }

    /// Returns the size of the largest batch that would have fitted. `kept_len` is what remains of the request.
    ///
    /// # Errors
    /// The request is malformed, or too large only as a whole, so that its batches may succeed in smaller requests.
    pub(super) fn finish(self, kept_len: usize) -> Result<usize, FrameError> {
        // The length field of a whole batch takes up to four more bytes than that of a header.
        let batch_max = (self.max + HEADER_LEN).saturating_sub(kept_len + 4);
        if self.next == Part::End && self.largest_batch > batch_max {
            Ok(batch_max)
        } else {
            Err(self.error())
        }
    }

    fn error(&self) -> FrameError {
        FrameError::TooLong { len: self.len, max: self.max }
    }

    /// `None` if the part has not arrived completely.
    fn after_next_part(mut self, buffer: &mut Vec<u8>) -> Option<Self> {
        let is_flexible = self.version >= FLEXIBLE_SINCE;
        let mut reader = Reader::new(buffer.get(self.position..)?, Budget::for_request(BUFFER_LEN));
        match self.next {
            Part::Head => {
                RequestHead::decode(&mut reader).ok()?;
                let _transactional_id = reader.optional_string(is_flexible).ok()?;
                let _acks = reader.int16().ok()?;
                let _timeout = reader.int32().ok()?;
                self.topics_left = reader.length(is_flexible).ok()??;
            }
            Part::Topic => {
                let has_id = self.version >= TOPIC_IDS_SINCE;
                if has_id { reader.uuid().map(drop) } else { reader.string(is_flexible).map(drop) }.ok()?;
                self.partitions_left = reader.length(is_flexible).ok()??;
                self.topics_left -= 1;
            }
            Part::Partition => return self.after_batch_header(buffer, is_flexible),
            Part::PartitionEnd | Part::TopicEnd if is_flexible => reader.skip_tagged_fields().ok()?,
            Part::PartitionEnd | Part::TopicEnd => {}
            Part::End => return None,
        }
        self.position += reader.position();
        self.next = match self.next {
            Part::Topic | Part::PartitionEnd if self.partitions_left > 0 => Part::Partition,
            Part::Topic | Part::PartitionEnd => Part::TopicEnd,
            _ if self.topics_left > 0 => Part::Topic,
            _ => Part::End,
        };
        Some(self)
    }

    /// Replaces the length of a partition's records with that of a batch header.
    fn after_batch_header(mut self, buffer: &mut Vec<u8>, is_flexible: bool) -> Option<Self> {
        let length_at = self.position + size_of::<i32>();
        let mut reader = Reader::new(buffer.get(length_at..)?, Budget::for_request(0));
        let len = reader.length(is_flexible).ok()?.unwrap_or(0);
        let kept = Some(len.min(HEADER_LEN)).filter(|kept| *kept <= reader.remaining())?;
        let old_length = length_at..length_at + reader.position();
        let mut length = Writer::new();
        length.length(is_flexible, Some(kept)).ok()?;
        self.position = length_at + length.len() + kept;
        buffer.splice(old_length, length.finish().ok()?.into_bytes().ok()?);
        self.to_drop = len - kept;
        self.largest_batch = self.largest_batch.max(len);
        self.partitions_left -= 1;
        self.next = Part::PartitionEnd;
        Some(self)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use klamm_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};

    use super::*;

    /// Two topics with batches of these sizes, behind a length field of 0.
    fn request(version: i16, sizes: &[usize]) -> Vec<u8> {
        let batch = |size: &usize| PartitionProduceData {
            index: 3,
            records: Some(Bytes::from(vec![7; *size]).into()),
        };
        let topic =
            TopicProduceData { partition_data: sizes.iter().map(batch).collect(), ..Default::default() };
        let mut writer = Writer::new();
        for field in [0, version.into(), 5] {
            writer.int32(field);
        }
        writer.string(false, "client").unwrap();
        if version >= FLEXIBLE_SINCE {
            writer.no_tags();
        }
        ProduceRequest { topic_data: vec![topic; 2], ..Default::default() }
            .encode(version, &mut writer)
            .unwrap();
        writer.finish().unwrap().into_bytes().unwrap().into()
    }

    fn receive(request: &[u8], step: usize) -> Result<Vec<u8>, FrameError> {
        let mut oversized = OversizedProduce::begin(request, request.len() - 4, 4_096).unwrap();
        let mut buffer = request[..8].to_vec();
        for piece in request[8..].chunks(step) {
            buffer.extend(piece);
            oversized.drop_records(&mut buffer)?;
        }
        oversized.finish(buffer.len() - 4).map(|_| buffer)
    }

    #[test]
    fn only_batch_headers_remain_however_the_bytes_arrive() {
        for version in [3, 8, 9, 12, 13] {
            for step in [1, 7, 100_000] {
                let kept = receive(&request(version, &[500, 0, 5_000, 20]), step);
                assert_eq!(kept, Ok(request(version, &[HEADER_LEN, 0, HEADER_LEN, 20])), "{version}, {step}");
            }
        }
    }

    #[test]
    fn a_malformed_request_or_one_whose_batches_would_fit_is_not_answered() {
        let valid = request(9, &[5_000]);
        let garbage = [&valid[..8], &vec![0xff; BUFFER_LEN]].concat();
        for request in [&valid[..9_000], &garbage, &request(9, &[3_000])] {
            assert!(matches!(receive(request, 1_000), Err(FrameError::TooLong { .. })));
        }
    }
}

//! Properties that every decoder of messages must have for any input.

use std::fmt::Debug;

use bytes::Bytes;
use klamm_protocol::{ApiKey, ApiRequest, Budget, DecodeError, Reader, Writer};

use crate::assert_allocates_at_most;

/// A budget that short inputs can reach, in bytes.
const BUDGET: usize = 64 << 10;
const ELEMENTS: usize = 4096;
/// The maximum allocation while decoding, in bytes: the budget, and the reference count of the frame.
pub const DECODING_MAX: usize = BUDGET + 256;

/// The budget of one message.
pub fn budget() -> Budget {
    Budget::new(BUDGET, ELEMENTS)
}

/// The version that the first byte of an input chooses.
pub fn version(key: ApiKey, selector: u8) -> i16 {
    let versions = key.versions();
    versions.min() + i16::from(selector) % (versions.max() - versions.min() + 1)
}

/// The first byte of an input that chooses this version, `None` if there is no such version.
pub fn selector(key: ApiKey, version: i16) -> Option<u8> {
    let versions = key.versions();
    versions.contains(version).then(|| u8::try_from(version - versions.min()).ok())?
}

/// Decodes a request in both ways that a broker uses, by copying and as slices of the frame, and checks the result of
/// both.
///
/// # Panics
/// If one of them uses more memory than the budget, the messages differ, the message cannot be encoded or changes in
/// a round trip, or its length is wrong.
pub fn request<R: ApiRequest + Debug>(selector: u8, body: &[u8]) {
    let version = version(R::KEY, selector);
    let decode = |reader: Reader<'_>| R::decode_whole(version, reader);
    let slices = round_trip(body, decode, |message, writer| message.encode_into(version, writer));
    if slices.is_some() {
        ends_with_its_frame(body, decode);
    }
    let copied =
        assert_allocates_at_most(DECODING_MAX, "decoding a copy", || decode(Reader::new(body, budget())));
    match (slices, copied) {
        (Some(encoded), Ok(copied)) => {
            let copied = written(|writer| copied.encode_into(version, writer).expect("as the slices"));
            assert_eq!(encoded, copied);
        }
        // Only a copy pays for the payload.
        (Some(_), Err(DecodeError::OverBudget { .. })) | (None, Err(_)) => {}
        (slices, copied) => panic!("as slices {slices:?}, as a copy {copied:?}"),
    }
}

/// With one byte fewer the message must be invalid. With one byte more it is valid only for a reader that ignores
/// trailing bytes.
fn ends_with_its_frame<R: Debug>(body: &[u8], decode: impl Fn(Reader<'_>) -> Result<R, DecodeError>) {
    if let Some((_, shorter)) = body.split_last() {
        let shorter = Bytes::copy_from_slice(shorter);
        decode(Reader::shared(&shorter, budget())).expect_err("a message that lacks its end");
    }
    let longer = Bytes::from([body, &[0]].concat());
    let rejection = decode(Reader::shared(&longer, budget())).expect_err("a message with a byte behind it");
    assert_eq!(rejection, DecodeError::TrailingBytes { at: body.len(), remaining: 1 });
    decode(Reader::shared(&longer, budget()).ignoring_behind(1)).expect("a byte that is ignored");
}

/// Decodes a message. If it is valid, encodes and decodes it again, and returns the encoding.
///
/// # Panics
/// If decoding uses more memory than its budget, or the second encoding differs.
pub fn round_trip<M, D: Debug, E: Debug>(
    body: &[u8],
    decode: impl Fn(Reader<'_>) -> Result<M, D>,
    encode: impl Fn(&M, &mut Writer) -> Result<(), E>,
) -> Option<Bytes> {
    let frame = Bytes::copy_from_slice(body);
    let decoded =
        assert_allocates_at_most(DECODING_MAX, "decoding", || decode(Reader::shared(&frame, budget())));
    let message = decoded.ok()?;
    let encoded = written(|writer| encode(&message, writer).expect("what was decoded can be encoded"));
    let again = decode(Reader::shared(&encoded, budget())).expect("our own encoding");
    // Bytes, not messages, are compared: a number that is none differs from itself.
    assert_eq!(written(|writer| encode(&again, writer).expect("as before")), encoded);
    Some(encoded)
}

fn written(write: impl FnOnce(&mut Writer)) -> Bytes {
    let mut writer = Writer::new();
    write(&mut writer);
    writer.finish().expect("short").into_bytes().expect("all in memory")
}

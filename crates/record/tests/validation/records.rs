//! Invalid records within a batch.

use klamm_record::{
    Codec, RECORDS_NAMED_MAX, RecordError, TimestampType, ValidationError, ValidationOptions, renumber,
    validate,
};
use klamm_types::{ErrorCode, Timestamp};

use crate::raw::{
    HOUR_MS, NOW, Raw, body, nullable, one_record, options, record, record_error, varint, with_length,
};

#[test]
fn a_record_length_too_small_or_too_large_is_invalid() {
    let body = body(0, 0, &[nullable(Some(b"key")), nullable(Some(b"value")), varint(0)]);
    let end = body.len() as i64;
    for (length, expected) in [
        (0, RecordError::Overrun),
        (1, RecordError::Overrun),
        (end - 1, RecordError::Overrun),
        (end + 1, RecordError::Missing),
        (i64::from(i32::MAX), RecordError::Missing),
        (-1, RecordError::Length { length: -1 }),
        (i64::from(i32::MIN), RecordError::Length { length: i32::MIN }),
        (1 << 31, RecordError::Varint),
    ] {
        let raw = Raw::new(&[[varint(length), body.clone()].concat()]);
        assert_eq!(record_error(raw.error()), expected, "length {length}");
        raw.rejected_under_every_codec(ErrorCode::InvalidRecord);
    }
    let surplus = Raw::new(&[with_length(&[body, vec![0]].concat())]);
    assert_eq!(record_error(surplus.error()), RecordError::Surplus);
    surplus.rejected_under_every_codec(ErrorCode::InvalidRecord);
}

#[test]
fn an_overlong_varint_is_invalid() {
    for bytes in [&[0xff; 5][..], &[0x80, 0x80, 0x80, 0x80, 0x80, 0], &[0x80; 11]] {
        let raw = Raw::new(&[bytes.to_vec()]);
        assert_eq!(record_error(raw.error()), RecordError::Varint);
        raw.rejected_under_every_codec(ErrorCode::InvalidRecord);
    }
    let timestamp = Raw::new(&[with_length(&[&[0][..], &[0xff; 11]].concat())]);
    assert_eq!(record_error(timestamp.error()), RecordError::Varint);
}

#[test]
fn a_length_below_minus_one_is_invalid() {
    let (null, zero) = (|| varint(-1), || varint(0));
    for length in [-2, i32::MIN] {
        let wrong = || varint(i64::from(length));
        for (fields, expected) in [
            (vec![wrong(), null(), zero()], RecordError::KeyLength { length }),
            (vec![null(), wrong(), zero()], RecordError::ValueLength { length }),
            (vec![null(), null(), wrong()], RecordError::HeaderCount { count: length }),
            (vec![null(), null(), varint(1), wrong(), null()], RecordError::HeaderKeyLength { length }),
            (vec![null(), null(), varint(1), zero(), wrong()], RecordError::HeaderValueLength { length }),
        ] {
            let raw = one_record(&fields);
            assert_eq!(record_error(raw.error()), expected);
            raw.rejected_under_every_codec(ErrorCode::InvalidRecord);
        }
    }
}

#[test]
fn a_field_longer_than_its_record_is_invalid() {
    for length in [1, 100, i64::from(i32::MAX)] {
        for fields in [
            vec![varint(length)],
            vec![varint(-1), varint(length)],
            vec![varint(-1), varint(-1), varint(1), varint(length)],
        ] {
            let raw = one_record(&fields);
            assert_eq!(record_error(raw.error()), RecordError::Overrun);
            raw.rejected_under_every_codec(ErrorCode::InvalidRecord);
        }
    }
}

#[test]
fn a_header_count_too_large_for_the_record_is_invalid() {
    for (count, expected) in [(i64::from(i32::MAX), RecordError::Overrun), (1 << 31, RecordError::Varint)] {
        let raw = one_record(&[varint(-1), varint(-1), varint(count)]);
        assert_eq!(record_error(raw.error()), expected);
        raw.rejected_under_every_codec(ErrorCode::InvalidRecord);
    }
}

#[test]
fn a_null_header_key_is_invalid() {
    let raw = one_record(&[varint(-1), varint(-1), varint(1), varint(-1), varint(-1)]);
    assert_eq!(record_error(raw.error()), RecordError::HeaderKeyLength { length: -1 });
    raw.rejected_under_every_codec(ErrorCode::InvalidRecord);
}

#[test]
fn offset_deltas_out_of_order_are_renumbered() {
    let value = vec![7; 300_000];
    let batch =
        |deltas: [i32; 3]| Raw::new(&deltas.map(|delta| record(-9, delta, Some(b"key"), Some(&value))));
    let right = batch([0, 1, 2]).bytes();
    assert!(!validate(&right, &options()).unwrap().is_misnumbered);
    for (deltas, codec) in [[0, 2, 2], [0, 0, 1], [1, 2, 3], [0, 2, 1], [-1, 0, 1], [0, 1, i32::MAX]]
        .into_iter()
        .zip(Codec::ALL.iter().cycle())
    {
        let bytes = batch(deltas).compressed(*codec).bytes();
        let valid = validate(&bytes, &options()).unwrap();
        assert!(valid.is_misnumbered, "{deltas:?}");
        assert!(
            renumber(&valid.batch, Codec::None.into(), u64::MAX, usize::MAX).unwrap() == right,
            "{deltas:?}, {codec}"
        );
        let compressed = renumber(&valid.batch, (*codec).into(), u64::MAX, usize::MAX).unwrap();
        assert!(!validate(&compressed, &options()).unwrap().is_misnumbered);
    }
}

#[test]
fn a_timestamp_outside_the_limits_of_the_topic_is_invalid() {
    let bounded = ValidationOptions { timestamp_before_max_ms: 1000, ..options() };
    let delta = |millis| Raw::new(&[record(0, 0, None, None), record(millis, 1, None, None)]);
    for millis in [-1000, 0, HOUR_MS] {
        assert!(validate(&delta(millis).bytes(), &bounded).is_ok(), "{millis} ms");
    }
    for millis in [-1001, HOUR_MS + 1] {
        let error = delta(millis).error_under(&bounded);
        assert_eq!(error, ValidationError::Timestamp { index: 1, timestamp: Timestamp(NOW + millis) });
        assert_eq!((error.error_code(), error.record_index()), (ErrorCode::InvalidTimestamp, Some(1)));
    }
    // By default the past is unbounded, the future is not.
    assert!(validate(&delta(-NOW).bytes(), &options()).is_ok());
    assert_eq!(delta(i64::MAX - NOW).error_code(), ErrorCode::InvalidTimestamp);
    // And nothing of this concerns a topic that keeps append times.
    let append_time = ValidationOptions { timestamp_type: TimestampType::LogAppendTime, ..bounded };
    assert!(validate(&delta(i64::MAX - NOW).bytes(), &append_time).is_ok());
}

#[test]
fn a_timestamp_before_1970_is_valid_unless_the_topic_limits_the_past() {
    let bounded = ValidationOptions { timestamp_before_max_ms: NOW + 2, ..options() };
    for (base_timestamp, is_within) in [(-1, true), (-2, true), (-3, false), (i64::MIN, false)] {
        let bytes = Raw { base_timestamp, ..Raw::small(1) }.bytes();
        assert_eq!(validate(&bytes, &options()).unwrap().max_timestamp, Timestamp(base_timestamp));
        let refusal = validate(&bytes, &bounded).err().map(|error| error.error_code());
        assert_eq!(refusal, (!is_within).then_some(ErrorCode::InvalidTimestamp), "{base_timestamp}");
    }
}

#[test]
fn a_timestamp_that_overflows_is_invalid() {
    for (base_timestamp, delta) in [(i64::MAX, 1), (i64::MIN, -1), (1, i64::MAX)] {
        let raw = Raw { base_timestamp, ..Raw::new(&[record(delta, 0, None, None)]) };
        assert_eq!(record_error(raw.error()), RecordError::TimestampDelta { timestamp_delta: delta });
        raw.rejected_under_every_codec(ErrorCode::InvalidTimestamp);
    }
}

#[test]
fn a_wrong_max_timestamp_in_the_header_is_corrected() {
    for max_timestamp in [i64::MAX, i64::MIN, 0] {
        let bytes = Raw { max_timestamp, ..Raw::small(2) }.bytes();
        assert_eq!(validate(&bytes, &options()).unwrap().max_timestamp, Timestamp(NOW));
    }
}

#[test]
fn a_record_without_a_key_is_invalid_in_a_compacted_topic() {
    let compacted = ValidationOptions { key_required: true, ..options() };
    let records =
        [record(0, 0, Some(b"k"), None), record(0, 1, Some(b""), None), record(0, 2, None, Some(b"v"))];
    for codec in Codec::ALL {
        let raw = Raw::new(&records).compressed(codec);
        assert!(validate(&raw.bytes(), &options()).is_ok());
        let error = raw.error_under(&compacted);
        assert_eq!(error, ValidationError::KeyRequired { indexes: [2].into() });
        assert_eq!(error.error_code(), ErrorCode::InvalidRecord);
        let raw = Raw::new(&records[..2]).compressed(codec);
        assert!(validate(&raw.bytes(), &compacted).is_ok(), "an empty key is a key");
        // All of them are named, up to a limit.
        let keyless = |i| record(0, i, (i % 3 == 0).then_some(&b"k"[..]), None);
        let many: Vec<_> = (0..20_000).map(keyless).collect();
        let indexes = (0..20_000).filter(|i| i % 3 != 0).take(RECORDS_NAMED_MAX).collect();
        let error = Raw::new(&many).compressed(codec).error_under(&compacted);
        assert_eq!(error, ValidationError::KeyRequired { indexes });
    }
}

#[test]
fn a_record_that_is_too_long_decompressed_is_invalid() {
    let records = [record(0, 0, None, Some(&[7; 100])), record(0, 1, None, Some(&[7; 5000]))];
    // Attributes, two deltas, the length of the key, that of the value in two bytes, and the number of headers.
    let len = 5000 + 7;
    for codec in Codec::ALL {
        let raw = Raw::new(&records).compressed(codec);
        let bounded = |max| ValidationOptions { decompressed_record_bytes_max: max, ..options() };
        assert!(validate(&raw.bytes(), &bounded(len)).is_ok());
        if codec == Codec::None {
            assert!(validate(&raw.bytes(), &bounded(1)).is_ok(), "the size of the batch is their limit");
            continue;
        }
        let error = raw.error_under(&bounded(len - 1));
        let (len, max) = (len as usize, len as usize - 1);
        assert_eq!(error, ValidationError::RecordTooLong { index: 1, len, max });
        assert_eq!((error.error_code(), error.record_index()), (ErrorCode::InvalidRecord, Some(1)));
    }
}

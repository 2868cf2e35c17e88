//! The batches that crowds write.

use bytes::Bytes;
use klamm_record::{BatchBuilder, Codec, Compression, NewRecord};
use klamm_types::SplitMix64;

use crate::setup;

/// An encoded batch without a producer id, which can be sent any number of times.
#[derive(Clone, Debug)]
pub struct Batch {
    pub(super) bytes: Bytes,
    pub(super) records: usize,
}

impl Batch {
    /// Uncompressed records with values of `value_len` bytes.
    pub fn plain(records: usize, value_len: usize) -> Self {
        let value = SplitMix64::new(1).bytes(value_len);
        Self::of(Compression::NONE, records, || value.clone())
    }

    /// Events of about 120 bytes in JSON, which zstd shrinks to a sixth.
    pub fn compressed(records: usize) -> Self {
        let mut random = SplitMix64::new(1);
        let event = || {
            let [id, user, item] = [1 << 40, 100_000, 1_000].map(|end| random.below(end));
            let rest = r#""agent":"Mozilla/5.0 (X11; Linux x86_64)","status":200"#;
            format!(r#"{{"id":{id},"user":"u{user}","page":"/shop/item/{item}",{rest}}}"#).into_bytes()
        };
        Self::of(Compression::new(Codec::Zstd, 3).expect("zstd has this level"), records, event)
    }

    fn of(compression: Compression, records: usize, mut value: impl FnMut() -> Vec<u8>) -> Self {
        let now = setup::now();
        let mut builder = BatchBuilder::new(compression);
        for _ in 0..records {
            builder.append(&NewRecord::new(now, None, Some(&value()))).expect("the record fits");
        }
        Self { bytes: builder.build().expect("the batch has records").into(), records }
    }
}

//! Text that must not appear in a log.

use subtle::ConstantTimeEq as _;

/// A password or a key. It is never printed, and is compared in constant time.
#[derive(Clone, Default, derive_more::Debug)]
#[debug("[hidden]")]
pub struct Secret(Vec<u8>);

impl Secret {
    pub fn new(bytes: impl Into<Vec<u8>>) -> Self {
        Self(bytes.into())
    }

    /// The secret itself, for the computation that needs it.
    pub fn expose(&self) -> &[u8] {
        &self.0
    }

    /// The time depends only on the length of `other`.
    pub fn is(&self, other: &[u8]) -> bool {
        // `ct_eq` returns at once for slices of different lengths, which would show the length of the secret.
        let has_same_len = self.0.len() == other.len();
        let own = if has_same_len { self.0.as_slice() } else { other };
        bool::from(std::hint::black_box(own).ct_eq(other)) & has_same_len
    }
}

//! The batches that the loads send, and the pseudo-random text in them.

use bytes::Bytes;
use klamm_record::BatchBuilder;
use klamm_types::XorShift64;

use crate::load::PerfError;

/// A batch that is sent again and again.
#[derive(Clone)]
pub(crate) struct Encoded {
    pub(crate) bytes: Bytes,
    pub(crate) records: u64,
}

impl Encoded {
    pub(crate) fn of(builder: BatchBuilder) -> Result<Self, PerfError> {
        let records = u64::from(builder.record_count().unsigned_abs());
        Ok(Self { bytes: builder.build()?.into(), records })
    }
}

/// A pseudo-random generator with a fixed seed.
pub struct Chance {
    random: XorShift64,
}

impl Default for Chance {
    fn default() -> Self {
        Self { random: XorShift64::new(0x9e37_79b9_7f4a_7c15) }
    }
}

impl Chance {
    /// Returns a number below `n`.
    pub(crate) fn draw(&mut self, n: u64) -> u64 {
        (self.random.next_u64() >> 33) % n.max(1)
    }

    /// Lines of JSON as applications log them, and about as compressible.
    pub fn text(&mut self, len: usize) -> Vec<u8> {
        const PATHS: [&str; 6] = ["/cart", "/search", "/login", "/orders/items", "/account", "/help/contact"];
        const AGENTS: [&str; 4] = ["Firefox/143.0", "Chrome/141.0.7390", "Safari/26.0", "curl/8.16"];
        let mut text = String::with_capacity(len + 200);
        while text.len() < len {
            let path = PATHS.get(self.draw(6) as usize).copied().unwrap_or_default();
            let agent = AGENTS.get(self.draw(4) as usize).copied().unwrap_or_default();
            text.push_str(&format!(
                "{{\"session\":\"{:08x}{:04x}\",\"user\":{},\"path\":\"{path}\",\"status\":{},\"ms\":{},\"agent\":\"{agent}\"}}\n",
                self.draw(1 << 31),
                self.draw(1 << 16),
                self.draw(100_000),
                [200, 200, 200, 304, 404, 500].get(self.draw(6) as usize).copied().unwrap_or(200),
                self.draw(2_000),
            ));
        }
        let mut bytes = text.into_bytes();
        bytes.truncate(len);
        bytes
    }
}

//! The settings of the socket server, under Kafka's names where Kafka has them.
//!
//! All settings but [`AddressLimits`] are static: they are read when the broker starts. Settings marked *ours* do not
//! exist in Kafka. They limit how much a client can make the broker hold.

use std::collections::HashMap;
use std::net::IpAddr;

use klamm_protocol::Budget;

/// The lower bound of `socket.request.max.bytes`.
const REQUEST_BYTES_MIN: usize = 4 << 10;
/// Larger requests have a pool of their own, so that a few of them cannot hold up all others. Clients with default
/// settings send about half of this.
pub(crate) const ORDINARY_REQUEST_BYTES_MAX: usize = 2 << 20;
/// The least memory for ordinary requests, and how much they get before large ones have room for more than one.
const ORDINARY_BYTES_MIN: u64 = 8 << 20;
const ORDINARY_BYTES_FIRST: u64 = 32 << 20;
/// The upper bound of our own timeouts: one hour.
const TIMEOUT_MS_MAX: u64 = 3_600_000;

/// The settings of all client listeners of one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SocketServerConfig {
    /// `socket.request.max.bytes`: the largest request in bytes, without its 4-byte length field. From 4,096 to
    /// 2,147,483,647; 104,857,600 by default.
    pub request_bytes_max: usize,
    /// `connections.max.idle.ms`: a connection without a request in progress is closed after this time. From 1;
    /// 9,223,372,036,854,775,807 means never; 600,000 by default.
    pub connections_idle_max_ms: u64,
    /// `max.connections`: the most open connections over all listeners. At the limit, no connection is accepted until
    /// another one ends, as in Kafka. A listener that waits for a client counts as one connection. From 1;
    /// 2,147,483,647 by default.
    pub connections_max: usize,
    /// `max.connections.per.ip`: the most open connections from one address, until [`AddressLimits`] are set.
    /// Further ones are closed at once. From 0; 2,147,483,647 by default.
    pub connections_per_ip_max: usize,
    /// Ours: the most open connections of one authenticated principal. Further ones are closed after their login.
    /// From 1; 2,147,483,647 by default.
    pub connections_per_principal_max: usize,
    /// Ours: how many SASL logins from one address may fail in a second. From 1; 100 by default.
    pub login_failure_rate_per_ip_max: u32,
    /// `queued.max.request.bytes`: the memory for requests that are being received or handled, in bytes, over all
    /// connections. When it is used up, sockets are not read. Kafka has no limit by default (-1), which is not safe
    /// on a public port: 536,870,912 by default, at least [`Self::queued_request_bytes_min`].
    pub queued_request_bytes_max: u64,
    /// `socket.listen.backlog.size`: how many established connections the kernel queues before they are
    /// accepted. From 1; 4,096 by default, where Kafka has 50.
    pub listen_backlog: u32,
    /// Ours: how many requests of one connection are handled at a time. Further ones stay in the socket. From 1 to
    /// 1,000; 256 by default.
    pub requests_in_flight_max: usize,
    /// Ours: how many bytes of one connection's responses may wait for the client to read them. At the limit, no
    /// further request of the connection is read. A single response may exceed it. From 1; 8,388,608 by default.
    pub responses_queued_bytes_max: usize,
    /// Ours: within each interval of this length, a client must send at least 64 KiB of the request that it has
    /// begun, or the rest of it. From 1 to 3,600,000; 30,000 by default.
    pub request_read_timeout_ms: u64,
    /// Ours: within each interval of this length, a client must read at least 64 KiB of the responses that wait for
    /// it, or the rest of them. From 1 to 3,600,000; 600,000 by default.
    pub response_write_timeout_ms: u64,
    /// Ours: how long requests in progress may take once their connection accepts no more: after the client closed
    /// its side or sent an invalid request, or when the listener shuts down. From 1 to 3,600,000; 10,000 by default.
    pub drain_timeout_ms: u64,
    /// `socket.send.buffer.bytes`, if it is set. Otherwise the kernel and [`Self::socket_memory_bytes`] decide.
    pub send_buffer_bytes: Option<usize>,
    /// `socket.receive.buffer.bytes`, if it is set.
    pub receive_buffer_bytes: Option<usize>,
    /// The most of [`Self::queued_request_bytes_max`] that is set aside for decoded requests.
    pub decode_memory_bytes: u64,
    /// The memory for unsent responses, without the records in files.
    pub response_memory_bytes: u64,
    /// The memory by which the kernel's buffers of all sockets may grow.
    pub socket_memory_bytes: u64,
    /// The fixed part of the write window.
    pub write_window_bytes_min: u64,
    /// The number of threads that run the connections.
    pub threads: usize,
    /// How many requests may decompress or compress large batches at a time.
    pub codec_threads: usize,
}

impl Default for SocketServerConfig {
    fn default() -> Self {
        Self {
            request_bytes_max: 104_857_600,
            connections_idle_max_ms: 600_000,
            connections_max: i32::MAX as usize,
            connections_per_ip_max: i32::MAX as usize,
            connections_per_principal_max: i32::MAX as usize,
            login_failure_rate_per_ip_max: 100,
            queued_request_bytes_max: 512 << 20,
            listen_backlog: 4_096,
            requests_in_flight_max: 256,
            responses_queued_bytes_max: 8 << 20,
            request_read_timeout_ms: 30_000,
            response_write_timeout_ms: 600_000,
            drain_timeout_ms: 10_000,
            send_buffer_bytes: None,
            receive_buffer_bytes: None,
            decode_memory_bytes: as_u64(Budget::REQUEST_BYTES_MAX),
            response_memory_bytes: 512 << 20,
            socket_memory_bytes: 3 << 30,
            write_window_bytes_min: 16 << 20,
            threads: 2,
            codec_threads: 4,
        }
    }
}

/// The most open connections from each address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressLimits {
    /// `max.connections.per.ip`.
    pub default: usize,
    /// `max.connections.per.ip.overrides`, with its names resolved and without IPv4-mapped addresses.
    pub overrides: HashMap<IpAddr, usize>,
}

impl AddressLimits {
    pub(crate) fn of(&self, address: IpAddr) -> usize {
        self.overrides.get(&address).copied().unwrap_or(self.default)
    }
}

/// A setting outside its range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name} is {value}, it must be from {min} to {max}")]
pub struct ConfigError {
    pub name: &'static str,
    pub value: u64,
    pub min: u64,
    pub max: u64,
}

impl SocketServerConfig {
    /// The part of the request memory for decoded requests, in bytes. A request that needs more is refused.
    pub(crate) fn decoded_bytes_max(&self) -> u64 {
        as_u64(decode_bytes(self.request_bytes_max)).min(self.decode_memory_bytes)
    }

    /// The memory that holds the largest request.
    fn largest_request_bytes(&self) -> u64 {
        as_u64(self.request_bytes_max).saturating_add(128 << 10)
    }

    /// The memory for the frames of all requests.
    fn frame_bytes(&self) -> u64 {
        self.queued_request_bytes_max.saturating_sub(self.decoded_bytes_max())
    }

    /// The memory for requests of up to 2 MiB. It is the smaller part: an overloaded broker fills it with requests that
    /// only wait for their turn.
    pub fn ordinary_request_bytes(&self) -> u64 {
        let all = self.frame_bytes();
        if self.request_bytes_max <= ORDINARY_REQUEST_BYTES_MAX {
            return all;
        }
        (all / 6).max(ORDINARY_BYTES_FIRST).min(all.saturating_sub(self.largest_request_bytes()))
    }

    /// The memory for larger requests.
    pub fn large_request_bytes(&self) -> u64 {
        self.frame_bytes() - self.ordinary_request_bytes()
    }

    /// The [`Self::queued_request_bytes_max`] that leaves `frame_bytes` for the frames of all requests.
    pub fn queued_request_bytes_with(&self, frame_bytes: u64) -> u64 {
        frame_bytes.saturating_add(self.decoded_bytes_max())
    }

    /// The smallest valid [`Self::queued_request_bytes_max`] for this [`Self::request_bytes_max`].
    pub fn queued_request_bytes_min(&self) -> u64 {
        let ordinary = as_u64(self.request_bytes_max).min(ORDINARY_BYTES_MIN);
        self.queued_request_bytes_with(self.largest_request_bytes().saturating_add(ordinary))
    }

    pub fn validate(&self) -> Result<(), ConfigError> {
        let int_max = as_u64(i32::MAX as usize);
        let ranges = [
            ("socket.request.max.bytes", as_u64(self.request_bytes_max), as_u64(REQUEST_BYTES_MIN), int_max),
            ("connections.max.idle.ms", self.connections_idle_max_ms, 1, i64::MAX.unsigned_abs()),
            ("max.connections", as_u64(self.connections_max), 1, int_max),
            ("max.connections.per.ip", as_u64(self.connections_per_ip_max), 0, int_max),
            ("klamm.max.connections.per.principal", as_u64(self.connections_per_principal_max), 1, int_max),
            ("klamm.max.login.failure.rate.per.ip", self.login_failure_rate_per_ip_max.into(), 1, int_max),
            (
                "queued.max.request.bytes",
                self.queued_request_bytes_max,
                self.queued_request_bytes_min(),
                i64::MAX.unsigned_abs(),
            ),
            ("socket.listen.backlog.size", u64::from(self.listen_backlog), 1, int_max),
            ("requests.in.flight.max", as_u64(self.requests_in_flight_max), 1, 1_000),
            ("responses.queued.max.bytes", as_u64(self.responses_queued_bytes_max), 1, int_max),
            ("request.read.timeout.ms", self.request_read_timeout_ms, 1, TIMEOUT_MS_MAX),
            ("response.write.timeout.ms", self.response_write_timeout_ms, 1, TIMEOUT_MS_MAX),
            ("drain.timeout.ms", self.drain_timeout_ms, 1, TIMEOUT_MS_MAX),
        ];
        let outside = ranges.into_iter().find(|(_, value, min, max)| value < min || value > max);
        outside.map_or(Ok(()), |(name, value, min, max)| Err(ConfigError { name, value, min, max }))
    }
}

/// How many bytes may be allocated to decode a request of `frame_len` bytes. The structures of a request with many
/// short names take up to six times its length.
pub(crate) fn decode_bytes(frame_len: usize) -> usize {
    frame_len.saturating_mul(8).saturating_add(1 << 10).min(Budget::REQUEST_BYTES_MAX)
}

/// Converts a length for the memory pools. It cannot overflow on any existing machine.
pub(crate) fn as_u64(len: usize) -> u64 {
    u64::try_from(len).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_valid_and_kafkas() {
        let config = SocketServerConfig::default();
        assert_eq!(config.validate(), Ok(()));
        assert_eq!(config.request_bytes_max, 104_857_600);
        assert_eq!(config.connections_idle_max_ms, 600_000);
        assert_eq!((config.connections_max, config.connections_per_ip_max), (2_147_483_647, 2_147_483_647));
        assert_eq!(config.listen_backlog, 4_096);
    }

    #[test]
    fn each_setting_is_refused_outside_its_range() {
        type Change = fn(&mut SocketServerConfig);
        let cases: [(&str, Change); 12] = [
            ("socket.request.max.bytes", |config| config.request_bytes_max = 4095),
            ("socket.request.max.bytes", |config| config.request_bytes_max = 1 << 31),
            ("connections.max.idle.ms", |config| config.connections_idle_max_ms = 0),
            ("max.connections", |config| config.connections_max = 0),
            ("max.connections.per.ip", |config| config.connections_per_ip_max = 1 << 31),
            ("queued.max.request.bytes", |config| config.queued_request_bytes_max = 170 << 20),
            ("socket.listen.backlog.size", |config| config.listen_backlog = 0),
            ("requests.in.flight.max", |config| config.requests_in_flight_max = 1_001),
            ("responses.queued.max.bytes", |config| config.responses_queued_bytes_max = 0),
            ("request.read.timeout.ms", |config| config.request_read_timeout_ms = 0),
            ("response.write.timeout.ms", |config| config.response_write_timeout_ms = 3_600_001),
            ("drain.timeout.ms", |config| config.drain_timeout_ms = 0),
        ];
        for (name, change) in cases {
            let mut config = SocketServerConfig::default();
            change(&mut config);
            assert_eq!(config.validate().map_err(|error| error.name), Err(name));
        }
    }

    #[test]
    fn the_least_memory_follows_the_longest_request() {
        let small = SocketServerConfig { request_bytes_max: 1 << 20, ..SocketServerConfig::default() };
        let least = small.queued_request_bytes_min();
        assert_eq!(
            SocketServerConfig { queued_request_bytes_max: least, ..small.clone() }.validate(),
            Ok(())
        );
        assert!(SocketServerConfig { queued_request_bytes_max: least - 1, ..small }.validate().is_err());
    }
}

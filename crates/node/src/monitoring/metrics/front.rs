//! Metrics of the connections and requests of clients.

use std::fmt;

use klamm_kafka_api::SocketServer;

use super::samples::Samples;

pub(super) fn write_socket_server(
    socket_server: &SocketServer,
    samples: &mut Samples<'_, '_>,
) -> fmt::Result {
    let counts = socket_server.counts();
    for (name, help, value) in [
        ("front_connections_opened", "Connections served", counts.connections_opened),
        ("front_connections_closed", "Connections ended", counts.connections_closed),
        (
            "front_connections_refused_per_ip",
            "Refused by max.connections.per.ip",
            counts.connections_refused_per_ip,
        ),
        ("front_connections_refused_full", "Refused by max.connections", counts.connections_refused_full),
        (
            "front_connections_refused_per_principal",
            "Refused by klamm.max.connections.per.principal",
            counts.connections_refused_per_principal,
        ),
        (
            "front_connections_refused_failed_logins",
            "Refused by klamm.max.login.failure.rate.per.ip",
            counts.connections_refused_failed_logins,
        ),
        ("front_logins_failed", "SASL logins that failed", counts.logins_failed),
        ("front_accept_backoffs", "Failures to accept", counts.accept_backoffs),
        ("front_requests_received", "Requests handled", counts.requests_received),
        ("front_responses_sent", "Responses sent", counts.responses_sent),
        ("front_bytes_in", "Bytes read from clients", counts.bytes_in),
        ("front_bytes_out", "Bytes sent to clients", counts.bytes_out),
        ("front_memory_waits", "Times that a connection waited for memory", counts.memory_waits),
        ("front_closed_refused", "Connections closed because of an invalid request", counts.closed_refused),
        (
            "front_closed_abandoned",
            "Connections whose client gave up while it waited",
            counts.closed_abandoned,
        ),
        ("front_closed_idle", "Connections that were idle for too long", counts.closed_idle),
        (
            "front_closed_slow_request",
            "Connections whose request came too slowly",
            counts.closed_slow_request,
        ),
        (
            "front_closed_slow_reader",
            "Connections that read their responses too slowly",
            counts.closed_slow_reader,
        ),
        ("front_closed_panicked", "Connections closed because a handler panicked", counts.closed_panicked),
    ] {
        samples.counter(name, help, value)?;
    }
    samples.requests(socket_server)?;
    let memory = socket_server.memory();
    let as_gauge = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    samples.gauge("front_memory_used_bytes", "Memory that requests hold", as_gauge(memory.used))?;
    samples.gauge("front_memory_limit_bytes", "Memory that requests may hold", as_gauge(memory.limit))
}

//! The metrics of a node's request, response and connection limits, and for its TLS.

use std::sync::atomic::Ordering::Relaxed;

use ledgermq_net::metrics::Metrics;

use super::accept::ServerSettings;

/// Adds the metrics of the node's request, response and connection limits, and of its TLS.
pub fn add(server: &ServerSettings, metrics: &mut Metrics) {
    let (requests, answers, places) = (&server.connection.requests, &server.connection.answers, &server.places);
    let handshakes = server.connection.tls.handshakes();
    let figures = [
        (
            "ledgermq_request_bytes",
            "Bytes of client requests that this node has received and not yet answered, charged to \
             limits.inflight_bytes_max. Waiting long polls are not included.",
            requests.used_bytes(),
        ),
        (
            "ledgermq_request_limit_bytes",
            "Configured limit on the bytes of unanswered client requests on this node (limits.inflight_bytes_max).",
            requests.bytes_max,
        ),
        (
            "ledgermq_requests_refused_total",
            "Number of client requests that this node rejected with SYSTEM_BUSY, or dropped if one-way, to stay \
             within limits.inflight_bytes_max. Includes ledgermq_stalled_requests_total.",
            requests.refused.load(Relaxed),
        ),
        (
            "ledgermq_stalled_requests_total",
            "Number of partly received client requests that this node rejected because they arrived too slowly \
             while other requests needed their share of limits.inflight_bytes_max.",
            requests.evicted.load(Relaxed),
        ),
        (
            "ledgermq_answer_bytes",
            "Bytes of memory on this node held by responses that clients have not read yet, charged to \
             limits.answer_bytes_max. Recent messages that are sent directly from the mapped log are not included.",
            answers.used_bytes(),
        ),
        (
            "ledgermq_answer_limit_bytes",
            "Configured limit on the bytes of memory held by unread responses on this node (limits.answer_bytes_max).",
            answers.bytes_max,
        ),
        (
            "ledgermq_answers_refused_total",
            "Number of requests that this node rejected with SYSTEM_BUSY because their response did not fit into \
             limits.answer_bytes_max.",
            answers.refused.load(Relaxed),
        ),
        (
            "ledgermq_stalled_readers_total",
            "Number of client connections that this node closed because they read none of their queued responses \
             for 3 seconds while at least half of limits.answer_bytes_max was in use.",
            answers.evicted.load(Relaxed),
        ),
        (
            "ledgermq_connections",
            "Number of open connections to this node's client ports that count towards limits.connections_max.",
            places.clients(),
        ),
        (
            "ledgermq_connections_max",
            "Configured limit on the number of client connections to this node (limits.connections_max).",
            places.clients_max,
        ),
        (
            "ledgermq_guest_connections",
            "Number of open connections to this node's client ports beyond limits.connections_max. They use spare \
             slots that serve operators and other nodes, but not producers or consumers.",
            places.guests(),
        ),
        (
            "ledgermq_guest_requests_refused_total",
            "Number of producer and consumer requests that this node rejected because their connection was beyond \
             limits.connections_max.",
            places.refused.load(Relaxed),
        ),
        (
            "ledgermq_tls_handshakes",
            "Number of TLS handshakes on this node's client ports and HTTP port that have begun and not finished.",
            handshakes.unfinished,
        ),
        (
            "ledgermq_tls_refused_total",
            "Number of connections that this node closed because their TLS handshake failed or stalled, or because \
             they sent plain text to a client port that requires TLS.",
            handshakes.refused,
        ),
    ];
    for (name, help, value) in figures {
        metrics.add_single(name, help, value);
    }
    metrics.add_certificates(&server.connection.tls);
}

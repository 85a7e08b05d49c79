//! The checks before every request, and the headers of every response.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use super::call::header;
use crate::visit::Shared;

/// A page loads only the console's own files. No inline script or style runs.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; frame-ancestors 'none'; base-uri 'none'";

const HEADERS: [(&str, &str); 6] = [
    ("content-security-policy", POLICY),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cache-control", "no-store"),
];

pub(super) async fn check(State(shared): State<Arc<Shared>>, request: Request, next: Next) -> Response {
    let headers = request.headers();
    let mut response = if !is_own_host(header(headers, "host"), &shared.settings.hosts) {
        let text = "The console does not serve this host name. Use its IP address, or start it with --host NAME.\n";
        (StatusCode::MISDIRECTED_REQUEST, text).into_response()
    } else if ![Method::GET, Method::HEAD].contains(request.method())
        && !is_from_own_page(headers, &shared.settings.hosts)
    {
        (StatusCode::FORBIDDEN, "A change must come from a page of the console, or be JSON.\n").into_response()
    } else {
        next.run(request).await
    };
    // The manual's files bring a policy of their own.
    for (name, value) in HEADERS {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

/// Another site can point its own name at the console's address, but cannot own an IP address.
fn is_own_host(header: &str, hosts: &[String]) -> bool {
    let Some(authority) = header.parse::<Authority>().ok().filter(|_| !header.contains('@')) else { return false };
    let host = authority.host();
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || hosts.iter().map(String::as_str).chain(["localhost"]).any(|own| own.eq_ignore_ascii_case(host))
}

/// A browser names the origin of each POST. A program names none, and must send JSON, which a
/// foreign page cannot do without the console's consent.
fn is_from_own_page(headers: &HeaderMap, hosts: &[String]) -> bool {
    // A proxy may leave the port out of `Host`. A foreign page cannot set the other header.
    let is_addressed = |host: &str| {
        host == header(headers, "host") || (host == header(headers, "x-forwarded-host") && is_own_host(host, hosts))
    };
    match (header(headers, "sec-fetch-site"), header(headers, "origin")) {
        ("", "") => header(headers, "content-type").starts_with("application/json"),
        ("", origin) => origin.split_once("://").is_some_and(|(_, host)| is_addressed(host)),
        (site, _) => site == "same-origin",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_and_configured_names_are_served() {
        let is_own = |host| is_own_host(host, &["mq.example".to_owned()]);
        assert!(["127.0.0.1:9885", "[::1]:80", "localhost", "MQ.example:443"].into_iter().all(is_own));
        assert!(
            !["", "other.example", "127.0.0.1.other.example", "a@localhost", "mq.example.org"].into_iter().any(is_own)
        );
    }

    #[test]
    fn a_foreign_page_changes_nothing() {
        let is_own = |fields: &[(&'static str, &str)]| {
            let all = fields.iter().chain(&[("host", "127.0.0.1:9885")]);
            is_from_own_page(&all.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect(), &[])
        };
        assert!(is_own(&[("sec-fetch-site", "same-origin")]));
        assert!(is_own(&[("origin", "http://127.0.0.1:9885")]));
        assert!(is_own(&[("content-type", "application/json")]));
        assert!(is_own(&[("origin", "http://localhost:8080"), ("x-forwarded-host", "localhost:8080")]));
        assert!(!is_own(&[("origin", "http://other.example"), ("x-forwarded-host", "other.example")]));
        assert!(!is_own(&[("sec-fetch-site", "same-site"), ("content-type", "application/json")]));
        assert!(!is_own(&[("origin", "http://127.0.0.1:8000"), ("content-type", "application/json")]));
        assert!(!is_own(&[("origin", "null")]));
        assert!(!is_own(&[("content-type", "text/plain")]));
    }
}

//! Reads OpenTelemetry's standard environment variables.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tonic::metadata::{AsciiMetadataKey, MetadataMap};
use tonic::transport::Endpoint;

/// The variable that turns the export on.
const ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";

/// The specification's defaults.
const INTERVAL_MS: u64 = 60_000;
const TIMEOUT_MS: u64 = 10_000;

/// The share of requests that are traced. The specification's default, all requests, would cost a
/// broker more than the requests themselves.
const REQUEST_SHARE: f64 = 0.001;

/// What to export, and where to.
#[derive(Debug)]
pub(super) struct Settings {
    /// The collector's address, with the timeouts of an export.
    pub(super) endpoint: Endpoint,
    /// Headers for each export of metrics. The exporter of spans reads the variable itself.
    pub(super) headers: MetadataMap,
    /// The time between two exports of metrics, or `None` if no metrics are exported.
    pub(super) metrics_interval: Option<Duration>,
    /// The share of requests that are traced, or `None` if no spans are exported.
    pub(super) request_share: Option<f64>,
}

impl Settings {
    /// Reads the settings through `variable`. Returns `None` if the export is off.
    pub(super) fn read(variable: impl Fn(&str) -> Option<String>) -> Result<Option<Settings>> {
        let text = |name: &str| variable(name).map(|text| text.trim().to_owned()).filter(|text| !text.is_empty());
        let is = |name: &str, word: &str| text(name).is_some_and(|text| text.eq_ignore_ascii_case(word));
        let Some(address) = text(ENDPOINT).filter(|_| !is("OTEL_SDK_DISABLED", "true")) else { return Ok(None) };
        // The error does not quote the address, which may hold a password.
        let endpoint = Endpoint::from_shared(address).ok().filter(|it| it.uri().scheme_str() == Some("http"));
        let endpoint = endpoint.with_context(|| {
            format!("{ENDPOINT} must be http://HOST:PORT, a collector's gRPC port: for TLS, run a collector nearby")
        })?;
        if let Some(protocol) = text("OTEL_EXPORTER_OTLP_PROTOCOL").filter(|protocol| protocol != "grpc") {
            bail!("OTEL_EXPORTER_OTLP_PROTOCOL is {protocol}, but only grpc is supported");
        }
        let time = |name: &str, default_ms: u64| {
            let ms = text(name).map_or(Some(default_ms), |text| text.parse().ok());
            let ms = ms.filter(|ms| (100..=86_400_000).contains(ms));
            ms.map(Duration::from_millis).with_context(|| format!("{name} must be 100 to 86400000 milliseconds"))
        };
        let timeout = time("OTEL_EXPORTER_OTLP_TIMEOUT", TIMEOUT_MS)?;
        let interval = time("OTEL_METRIC_EXPORT_INTERVAL", INTERVAL_MS)?;
        let share = text("OTEL_TRACES_SAMPLER_ARG").map_or(REQUEST_SHARE, |text| text.parse().unwrap_or(f64::NAN));
        ensure!((0.0..=1.0).contains(&share), "OTEL_TRACES_SAMPLER_ARG must be a share from 0 to 1");
        let headers = text("OTEL_EXPORTER_OTLP_HEADERS").map_or(Some(MetadataMap::new()), |text| headers(&text));
        Ok(Some(Settings {
            endpoint: endpoint.timeout(timeout).connect_timeout(timeout),
            headers: headers.context("OTEL_EXPORTER_OTLP_HEADERS must have the form name=value,name=value")?,
            metrics_interval: (!is("OTEL_METRICS_EXPORTER", "none")).then_some(interval),
            request_share: (!is("OTEL_TRACES_EXPORTER", "none")).then_some(share),
        }))
    }
}

/// Parses `name=value,name=value`, with percent-encoded values.
fn headers(text: &str) -> Option<MetadataMap> {
    let mut headers = MetadataMap::new();
    for pair in text.split_terminator(',') {
        let (name, value) = pair.split_once('=')?;
        let mut parts = value.trim().split('%');
        let mut decoded = parts.next()?.as_bytes().to_vec();
        for part in parts {
            let (digits, rest) = part.split_at_checked(2)?;
            decoded.push(u8::from_str_radix(digits, 16).ok()?);
            decoded.extend(rest.bytes());
        }
        headers.append(name.trim().parse::<AsciiMetadataKey>().ok()?, decoded.as_slice().try_into().ok()?);
    }
    Some(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(variables: &[(&str, &str)]) -> Result<Option<Settings>> {
        Settings::read(|name| variables.iter().rfind(|(it, _)| *it == name).map(|(_, text)| (*text).to_owned()))
    }

    const ON: (&str, &str) = (ENDPOINT, "http://127.0.0.1:4317");

    /// Nothing may leave the process unless the operator has named a collector.
    #[test]
    fn only_an_endpoint_turns_the_export_on() {
        for off in [&[("OTEL_METRICS_EXPORTER", "otlp")][..], &[(ENDPOINT, " ")], &[ON, ("OTEL_SDK_DISABLED", "TRUE")]]
        {
            assert!(read(off).unwrap().is_none(), "{off:?}");
        }
        let headers = ("OTEL_EXPORTER_OTLP_HEADERS", "Authorization=Basic%20eA==, tenant = a");
        let on = read(&[ON, headers, ("OTEL_TRACES_EXPORTER", "none")]).unwrap().unwrap();
        assert_eq!((on.metrics_interval, on.request_share), (Some(Duration::from_secs(60)), None));
        assert_eq!(["authorization", "tenant"].map(|name| on.headers.get(name).unwrap()), ["Basic eA==", "a"]);
    }

    /// A value that cannot work must be named, or the operator would wait for data in vain.
    #[test]
    fn a_bad_value_is_named() {
        for bad in [
            (ENDPOINT, "https://collector:4317"),
            (ENDPOINT, "collector:4317"),
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf"),
            ("OTEL_METRIC_EXPORT_INTERVAL", "0"),
            ("OTEL_EXPORTER_OTLP_TIMEOUT", "5s"),
            ("OTEL_TRACES_SAMPLER_ARG", "NaN"),
            ("OTEL_EXPORTER_OTLP_HEADERS", "a=%é"),
            ("OTEL_EXPORTER_OTLP_HEADERS", "a"),
        ] {
            let error = read(&[ON, bad]).unwrap_err().to_string();
            assert!(error.starts_with(bad.0), "{error}");
        }
    }
}

//! Reads OpenTelemetry's standard environment variables.
//!
//! A platform may set these variables for all programs. As the specification says, a bad value is
//! therefore logged and treated as unset. A bad address or TLS file turns its signal off instead,
//! so that no data goes to a collector that the operator did not mean.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use hyper::Uri;
use hyper::header::{HeaderMap, HeaderName};
use ledgermq_security::tls::{read_roots, verifying_config};
use rustls::{ClientConfig, RootCertStore};

/// The specification's defaults.
const INTERVAL: Duration = Duration::from_secs(60);
const TIMEOUT: Duration = Duration::from_secs(10);

/// The share of requests that are traced. The specification's default, all requests, would cost a
/// broker more than the requests themselves.
const REQUEST_SHARE: f64 = 0.001;

/// A kind of exported data.
#[derive(Debug, Clone, Copy)]
enum Signal {
    Metrics,
    Traces,
}

impl Signal {
    /// Returns the signal's name in URLs and log lines.
    fn name(self) -> &'static str {
        match self {
            Signal::Metrics => "metrics",
            Signal::Traces => "traces",
        }
    }
}

/// The names of an exporter's option: the form for one signal, and then the general form.
macro_rules! forms {
    ($signal:expr, $option:literal) => {
        [
            match $signal {
                Signal::Metrics => concat!("OTEL_EXPORTER_OTLP_METRICS_", $option),
                Signal::Traces => concat!("OTEL_EXPORTER_OTLP_TRACES_", $option),
            },
            concat!("OTEL_EXPORTER_OTLP_", $option),
        ]
    };
}

/// A transport of OTLP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Grpc,
    HttpProtobuf,
}

/// The collector of one signal, and how to reach it.
pub(super) struct Destination {
    /// The signal's name, and the variable that names the collector, for log lines.
    pub(super) signal: &'static str,
    pub(super) variable: &'static str,
    pub(super) protocol: Protocol,
    pub(super) url: Uri,
    pub(super) headers: HeaderMap,
    pub(super) timeout: Duration,
    /// The settings for a URL with `https`.
    pub(super) tls: ClientConfig,
}

/// What to export, and where to.
#[derive(Default)]
pub(super) struct Settings {
    /// The collector of metrics, and the time between two exports.
    pub(super) metrics: Option<(Destination, Duration)>,
    /// The collector of spans, and the share of requests that are traced.
    pub(super) traces: Option<(Destination, f64)>,
}

impl Settings {
    /// Reads the settings through `lookup`, and returns them with a warning for each bad value.
    pub(super) fn read(lookup: &dyn Fn(&str) -> Option<String>) -> (Settings, BTreeSet<String>) {
        let mut variables = Variables { lookup, warnings: BTreeSet::new() };
        if variables.flag(&["OTEL_SDK_DISABLED"]) {
            return (Settings::default(), variables.warnings);
        }
        let metrics = variables.destination(Signal::Metrics, "OTEL_METRICS_EXPORTER");
        let metrics = metrics.map(|to| (to, variables.time(&["OTEL_METRIC_EXPORT_INTERVAL"]).unwrap_or(INTERVAL)));
        let traces = variables.destination(Signal::Traces, "OTEL_TRACES_EXPORTER");
        let traces = traces.and_then(|to| Some((to, variables.request_share()?)));
        (Settings { metrics, traces }, variables.warnings)
    }
}

/// The environment, and the warnings about it. No warning quotes an address or a header, because
/// both may hold a password.
struct Variables<'a> {
    lookup: &'a dyn Fn(&str) -> Option<String>,
    warnings: BTreeSet<String>,
}

impl Variables<'_> {
    /// Returns the first of these variables that is not empty, with its value.
    fn first(&self, names: &[&'static str]) -> Option<(&'static str, String)> {
        let value = |name| Some((name, (self.lookup)(name)?.trim().to_owned()));
        names.iter().copied().filter_map(value).find(|(_, text)| !text.is_empty())
    }

    /// Returns the first value that `parse` accepts. `rule` completes the sentence "it must be".
    fn parsed<T>(&mut self, names: &[&'static str], rule: &str, parse: impl Fn(&str) -> Option<T>) -> Option<T> {
        names.iter().find_map(|name| {
            let value = parse(&self.first(&[name])?.1);
            if value.is_none() {
                self.warnings.insert(format!("{name} is ignored: it must be {rule}"));
            }
            value
        })
    }

    /// Returns the meaning of a variable that holds one of these words, in any case.
    fn choice<T: Copy>(&mut self, names: &[&'static str], words: &[(&str, T)]) -> Option<T> {
        let rule = Vec::from_iter(words.iter().map(|(word, _)| *word)).join(" or ");
        self.parsed(names, &rule, |text| Some(words.iter().find(|(word, _)| word.eq_ignore_ascii_case(text))?.1))
    }

    fn flag(&mut self, names: &[&'static str]) -> bool {
        self.choice(names, &[("true", true), ("false", false)]).unwrap_or(false)
    }

    fn time(&mut self, names: &[&'static str]) -> Option<Duration> {
        let ms = |text: &str| text.parse().ok().filter(|ms| (100..=86_400_000).contains(ms));
        self.parsed(names, "100 to 86400000 milliseconds", ms).map(Duration::from_millis)
    }

    /// Returns the share of requests that are traced, or `None` if the sampler drops every span. No
    /// span has a parent, so each `parentbased` sampler acts like its root sampler.
    fn request_share(&mut self) -> Option<f64> {
        #[derive(Clone, Copy)]
        enum Sampler {
            Off,
            On,
            Ratio,
        }
        let samplers = [
            ("always_off", Sampler::Off),
            ("always_on", Sampler::On),
            ("traceidratio", Sampler::Ratio),
            ("parentbased_always_off", Sampler::Off),
            ("parentbased_always_on", Sampler::On),
            ("parentbased_traceidratio", Sampler::Ratio),
        ];
        match self.choice(&["OTEL_TRACES_SAMPLER"], &samplers).unwrap_or(Sampler::Ratio) {
            Sampler::Off => None,
            Sampler::On => Some(1.0),
            Sampler::Ratio => {
                let share = |text: &str| text.parse().ok().filter(|share| (0.0..=1.0).contains(share));
                Some(self.parsed(&["OTEL_TRACES_SAMPLER_ARG"], "a share from 0 to 1", share).unwrap_or(REQUEST_SHARE))
            }
        }
    }

    /// Returns the collector of a signal, unless it has none or the variable `switch` is `none`.
    fn destination(&mut self, signal: Signal, switch: &'static str) -> Option<Destination> {
        let (variable, address) = self.first(&forms!(signal, "ENDPOINT"))?;
        if self.choice(&[switch], &[("otlp", true), ("none", false)]) == Some(false) {
            return None;
        }
        let destination = self.destination_at(signal, variable, address);
        destination
            .inspect_err(|error| {
                self.warnings.insert(format!("the export of {} is off: {error:#}", signal.name()));
            })
            .ok()
    }

    fn destination_at(&mut self, signal: Signal, variable: &'static str, mut address: String) -> Result<Destination> {
        let protocols = [("grpc", Protocol::Grpc), ("http/protobuf", Protocol::HttpProtobuf)];
        let protocol = self.choice(&forms!(signal, "PROTOCOL"), &protocols).unwrap_or(Protocol::Grpc);
        let [_, general] = forms!(signal, "ENDPOINT");
        if protocol == Protocol::Grpc && !address.contains("://") {
            address.insert_str(0, if self.flag(&forms!(signal, "INSECURE")) { "http://" } else { "https://" });
        } else if protocol == Protocol::HttpProtobuf && variable == general {
            let (base, query) = address.split_at(address.find('?').unwrap_or(address.len()));
            address = format!("{}/v1/{}{query}", base.trim_end_matches('/'), signal.name());
        }
        let is_valid = |url: &Uri| {
            matches!(url.scheme_str(), Some("http" | "https")) && url.host().is_some_and(|host| !host.is_empty())
        };
        let url = address.parse().ok().filter(is_valid);
        let url = url.with_context(|| format!("{variable} must be http://HOST:PORT or https://HOST:PORT"))?;
        // Every collector accepts uncompressed requests, so another value only causes a warning.
        self.choice(&forms!(signal, "COMPRESSION"), &[("none", ())]);
        let headers = self.parsed(&forms!(signal, "HEADERS"), "name=value,name=value", headers).unwrap_or_default();
        let timeout = self.time(&forms!(signal, "TIMEOUT")).unwrap_or(TIMEOUT);
        let tls = match url.scheme_str() {
            Some("https") => self.tls(signal)?,
            _ => verifying_config(Arc::new(RootCertStore::empty()), None)?,
        };
        Ok(Destination { signal: signal.name(), variable, protocol, url, headers, timeout, tls })
    }

    fn tls(&self, signal: Signal) -> Result<ClientConfig> {
        let roots = match self.first(&forms!(signal, "CERTIFICATE")) {
            Some((name, path)) => read_roots(name, Path::new(&path))?,
            None => system_roots()?,
        };
        let files = (self.first(&forms!(signal, "CLIENT_CERTIFICATE")), self.first(&forms!(signal, "CLIENT_KEY")));
        let identity = match &files {
            (Some(certificate), Some(key)) => Some([certificate, key].map(|(name, path)| (*name, Path::new(path)))),
            (None, None) => None,
            _ => bail!("OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and OTEL_EXPORTER_OTLP_CLIENT_KEY need each other"),
        };
        Ok(verifying_config(roots, identity)?)
    }
}

/// Returns the CAs that the operating system trusts.
fn system_roots() -> Result<Arc<RootCertStore>> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    ensure!(!roots.is_empty(), "this system trusts no CA: name the collector's CA in OTEL_EXPORTER_OTLP_CERTIFICATE");
    Ok(Arc::new(roots))
}

/// Parses `name=value,name=value`, with percent-encoded values.
fn headers(text: &str) -> Option<HeaderMap> {
    let mut headers = HeaderMap::new();
    for pair in text.split_terminator(',') {
        let (name, value) = pair.split_once('=')?;
        let mut parts = value.trim().split('%');
        let mut decoded = parts.next()?.as_bytes().to_vec();
        for part in parts {
            let (digits, rest) = part.split_at_checked(2)?;
            decoded.push(u8::from_str_radix(digits, 16).ok()?);
            decoded.extend(rest.bytes());
        }
        headers.try_append(name.trim().parse::<HeaderName>().ok()?, decoded.try_into().ok()?).ok()?;
    }
    Some(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads `NAME=value` pairs. `~` stands for the prefix of the exporter's options.
    fn read(variables: &[&str]) -> (Settings, Vec<String>) {
        let pairs: Vec<_> = variables.iter().map(|pair| pair.replace('~', "OTEL_EXPORTER_OTLP_")).collect();
        let lookup =
            |name: &str| pairs.iter().rev().find_map(|it| Some(it.strip_prefix(name)?.strip_prefix('=')?.into()));
        let (settings, warnings) = Settings::read(&lookup);
        (settings, Vec::from_iter(warnings))
    }

    const ON: &str = "~ENDPOINT=http://127.0.0.1:4317";

    /// Nothing may leave the process unless the operator has named a collector.
    #[test]
    fn only_an_endpoint_turns_the_export_on() {
        for (variables, expected) in [
            (&["OTEL_METRICS_EXPORTER=otlp"][..], (false, false)),
            (&["~ENDPOINT= "], (false, false)),
            (&[ON, "OTEL_SDK_DISABLED=TRUE"], (false, false)),
            (&[ON, "OTEL_TRACES_EXPORTER=none"], (true, false)),
            (&["~TRACES_ENDPOINT=http://127.0.0.1:4317"], (false, true)),
        ] {
            let (settings, _) = read(variables);
            assert_eq!((settings.metrics.is_some(), settings.traces.is_some()), expected, "{variables:?}");
        }
    }

    /// The form for one signal must win. Only the general address gets the signal's path.
    #[test]
    fn each_signal_has_its_own_options() {
        let general = ["~ENDPOINT=http://a/base/?k=v", "~PROTOCOL=http/protobuf", "~HEADERS=Key=Basic%20eA==, b = c"];
        let own = ["~TRACES_ENDPOINT=http://b/spans", "~TRACES_HEADERS=b=d", "~TRACES_TIMEOUT=500"];
        let (settings, _) = read(&[general, own].concat());
        let ((metrics, _), (traces, _)) = (settings.metrics.unwrap(), settings.traces.unwrap());
        assert_eq!([metrics.url, traces.url], ["http://a/base/v1/metrics?k=v", "http://b/spans"]);
        assert_eq!([metrics.timeout, traces.timeout], [TIMEOUT, Duration::from_millis(500)]);
        assert_eq!([&metrics.headers["key"], &metrics.headers["b"], &traces.headers["b"]], ["Basic eA==", "c", "d"]);
        assert!(!traces.headers.contains_key("key"));
        assert_eq!(read(&["~ENDPOINT=a:4317", "~INSECURE=true"]).0.metrics.unwrap().0.url, "http://a:4317");
    }

    #[test]
    fn the_sampler_sets_the_share_of_requests() {
        for (sampler, share) in [("", Some(0.5)), ("parentbased_always_on", Some(1.0)), ("Always_Off", None)] {
            let (settings, _) = read(&[ON, &format!("OTEL_TRACES_SAMPLER={sampler}"), "OTEL_TRACES_SAMPLER_ARG=0.5"]);
            assert_eq!(settings.traces.map(|(_, share)| share), share, "{sampler}");
        }
    }

    /// A bad value must be named once, and must cost neither signal.
    #[test]
    fn a_bad_value_is_named_and_ignored() {
        for bad in [
            "~PROTOCOL=http/json",
            "~COMPRESSION=gzip",
            "~TIMEOUT=5s",
            "~HEADERS=a=%é",
            "~METRICS_HEADERS=a",
            "OTEL_METRIC_EXPORT_INTERVAL=0",
            "OTEL_TRACES_SAMPLER=xray",
            "OTEL_TRACES_SAMPLER_ARG=NaN",
        ] {
            let (settings, warnings) = read(&[ON, bad]);
            assert_eq!((settings.metrics.unwrap().1, settings.traces.unwrap().1), (INTERVAL, REQUEST_SHARE));
            let name = bad.trim_start_matches('~').split('=').next().unwrap();
            assert!(matches!(&warnings[..], [only] if only.contains(&format!("{name} is ignored"))), "{warnings:?}");
        }
    }

    /// A bad address or CA must not send its signal to the general collector, or in plain text.
    #[test]
    fn a_bad_destination_turns_only_its_signal_off() {
        for (bad, named) in [
            (["~TRACES_ENDPOINT=ftp://user:secret@a", ""], "TRACES_ENDPOINT"),
            (["~TRACES_ENDPOINT=a:4318", "~PROTOCOL=http/protobuf"], "TRACES_ENDPOINT"),
            (["~TRACES_ENDPOINT=a:4317", "~CERTIFICATE=/no/such/file"], "OTLP_CERTIFICATE"),
        ] {
            let (settings, warnings) = read(&[ON, bad[0], bad[1]]);
            assert!(settings.metrics.is_some() && settings.traces.is_none(), "{bad:?}");
            assert!(
                matches!(&warnings[..], [only] if only.contains(named) && !only.contains("secret")),
                "{warnings:?}"
            );
        }
    }
}

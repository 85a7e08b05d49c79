//! The metrics of a process at one moment, as values that an exporter can format.
//!
//! Nothing is registered or counted here. For each scrape, the parts of a node copy the counters
//! that they keep anyway into a [`Metrics`]. Names follow Prometheus' conventions: a name ends in
//! its base unit, and a counter's name ends in `_total`.

pub mod process;
mod text;

use ledgermq_security::tls::Acceptor;

/// The type of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A value that only grows, until it restarts at zero.
    Counter,
    /// A value that grows and shrinks.
    Gauge,
    /// Counts of observed values, by size.
    Histogram,
}

/// The value of one series.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// The value of a counter or gauge.
    Number(f64),
    /// The value of a histogram.
    Histogram {
        /// Each bucket's upper bound in ascending order, with the number of observations up to it.
        buckets: Vec<(f64, u64)>,
        /// Number of all observations.
        count: u64,
        /// Sum of all observations.
        sum: f64,
    },
}

impl From<f64> for Value {
    fn from(number: f64) -> Self {
        Value::Number(number)
    }
}

impl From<u64> for Value {
    fn from(number: u64) -> Self {
        Value::Number(number as f64)
    }
}

impl From<usize> for Value {
    fn from(number: usize) -> Self {
        Value::Number(number as f64)
    }
}

impl From<bool> for Value {
    fn from(holds: bool) -> Self {
        Value::Number(f64::from(holds))
    }
}

/// One series of a metric.
#[derive(Debug, Clone, PartialEq)]
pub struct Series {
    /// The names and values of its labels.
    pub labels: Vec<(&'static str, String)>,
    /// Its current value.
    pub value: Value,
}

/// A metric with all its series.
#[derive(Debug, Clone, PartialEq)]
pub struct Family {
    /// The name of the metric.
    pub name: &'static str,
    /// The meaning of the metric, in whole sentences. docs/metrics.md is generated from it.
    pub help: &'static str,
    /// The type of the metric.
    pub kind: Kind,
    /// The series, which differ in their labels.
    pub series: Vec<Series>,
}

impl Family {
    /// Adds a series.
    pub fn put(&mut self, labels: &[(&'static str, &str)], value: impl Into<Value>) {
        let value = value.into();
        let is_histogram = matches!(value, Value::Histogram { .. });
        assert_eq!(is_histogram, self.kind == Kind::Histogram, "the value does not fit the type of {}", self.name);
        let labels = labels.iter().map(|(name, text)| (*name, (*text).to_owned())).collect();
        self.series.push(Series { labels, value });
    }
}

/// All metrics of a process.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Metrics {
    families: Vec<Family>,
}

impl Metrics {
    /// Adds a metric without series: a counter if the name ends in `_total`, otherwise a gauge.
    pub fn add(&mut self, name: &'static str, help: &'static str) -> &mut Family {
        self.add_of_kind(name, help, if name.ends_with("_total") { Kind::Counter } else { Kind::Gauge })
    }

    /// Adds a counter or gauge that has one series without labels.
    pub fn add_single(&mut self, name: &'static str, help: &'static str, value: impl Into<Value>) {
        self.add(name, help).put(&[], value);
    }

    /// Adds a histogram without series.
    pub fn add_histogram(&mut self, name: &'static str, help: &'static str) -> &mut Family {
        self.add_of_kind(name, help, Kind::Histogram)
    }

    fn add_of_kind(&mut self, name: &'static str, help: &'static str, kind: Kind) -> &mut Family {
        assert!(self.families.iter().all(|family| family.name != name), "the metric {name} is added twice");
        self.families.push_mut(Family { name, help, kind, series: Vec::new() })
    }

    /// Adds the metric that tells a node before its birth from a working node.
    pub fn add_birth(&mut self, waits: bool) {
        let help = "1 while this node waits for its cluster to be founded, or to join it, otherwise 0. /readyz says \
            for whom the node waits.";
        self.add_single("ledgermq_waits_for_birth", help, waits);
    }

    /// Adds the state of a server's certificate files, and the expiry of its certificate.
    pub fn add_certificates(&mut self, tls: &Acceptor) {
        let help = "1 while the files of tls or peer_tls are unusable, so that older ones stay in use, otherwise 0.";
        self.add_single("ledgermq_tls_certificate_reload_failed", help, tls.has_reload_failed());
        let help = "Expiry time of the TLS certificate that this process shows to clients, in seconds since 1970. \
            Present only with tls.cert. With tls.external_cert, the earlier of the two.";
        if let Some(seconds) = tls.certificate_expiry_seconds() {
            self.add_single("ledgermq_tls_certificate_expiry_timestamp_seconds", help, seconds);
        }
    }

    /// Returns the metrics in the order in which they were added.
    pub fn families(&self) -> &[Family] {
        &self.families
    }
}

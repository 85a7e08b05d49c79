//! Prometheus' text format, in which a renamed metric also appears under its former name.

use std::fmt::{self, Display, Formatter};

use super::{Family, Kind, Metrics, Value};

/// The unit of a former name.
#[derive(Clone, Copy)]
enum Unit {
    Same,
    Milliseconds,
    Microseconds,
}

impl Unit {
    /// Converts from the base unit. Rounding restores the whole number that was measured.
    fn of(self, value: f64) -> f64 {
        match self {
            Unit::Same => value,
            Unit::Milliseconds => (value * 1e3).round(),
            Unit::Microseconds => (value * 1e6).round(),
        }
    }

    fn sentence(self) -> &'static str {
        match self {
            Unit::Same => "The value is the same.",
            Unit::Milliseconds => "The value is in milliseconds.",
            Unit::Microseconds => "The value is in microseconds.",
        }
    }
}

/// The names that earlier releases exported, each after its successor. Dashboards still use them.
const FORMER_NAMES: [(&str, &str, Unit); 9] = [
    ("ledgermq_answer_limit_bytes", "ledgermq_answer_bytes_max", Unit::Same),
    ("ledgermq_append_latency_seconds", "ledgermq_append_latency_microseconds", Unit::Microseconds),
    ("ledgermq_delayed_lateness_max_seconds", "ledgermq_delayed_latest_milliseconds", Unit::Milliseconds),
    ("ledgermq_delayed_lateness_seconds_total", "ledgermq_delayed_late_milliseconds_total", Unit::Milliseconds),
    ("ledgermq_fdatasync_seconds", "ledgermq_fdatasync_microseconds", Unit::Microseconds),
    ("ledgermq_peer_certificate_expiry_timestamp_seconds", "ledgermq_peer_certificate_expiry_seconds", Unit::Same),
    ("ledgermq_replication_latency_seconds", "ledgermq_replication_latency_microseconds", Unit::Microseconds),
    ("ledgermq_request_limit_bytes", "ledgermq_request_bytes_max", Unit::Same),
    ("ledgermq_tls_certificate_expiry_timestamp_seconds", "ledgermq_tls_certificate_expiry_seconds", Unit::Same),
];

impl Display for Metrics {
    /// Writes the page `/metrics`.
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for family in self.families() {
            writeln!(f, "# HELP {} {}", family.name, family.help)?;
            write_family(f, family, family.name, Unit::Same)?;
            if let Some((name, former, unit)) = FORMER_NAMES.iter().find(|(name, ..)| *name == family.name) {
                writeln!(f, "# HELP {former} Superseded by {name}. {}", unit.sentence())?;
                write_family(f, family, former, *unit)?;
            }
        }
        Ok(())
    }
}

fn write_family(f: &mut Formatter<'_>, family: &Family, name: &str, unit: Unit) -> fmt::Result {
    let kind = match family.kind {
        Kind::Counter => "counter",
        Kind::Gauge => "gauge",
        Kind::Histogram => "histogram",
    };
    writeln!(f, "# TYPE {name} {kind}")?;
    for series in &family.series {
        let labels = Labels(&series.labels, None);
        match &series.value {
            Value::Number(number) => writeln!(f, "{name}{labels} {}", unit.of(*number))?,
            Value::Histogram { buckets, count, sum } => {
                for (bound, up_to) in buckets {
                    writeln!(f, "{name}_bucket{} {up_to}", Labels(&series.labels, Some(&unit.of(*bound))))?;
                }
                writeln!(f, "{name}_bucket{} {count}", Labels(&series.labels, Some(&"+Inf")))?;
                writeln!(f, "{name}_sum{labels} {}\n{name}_count{labels} {count}", unit.of(*sum))?;
            }
        }
    }
    Ok(())
}

/// The labels of a series, and the upper bound if the line is a histogram's bucket.
struct Labels<'a>(&'a [(&'static str, String)], Option<&'a dyn Display>);

impl Display for Labels<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let mut separator = '{';
        for (name, text) in self.0 {
            // Anybody who may register at a name server chooses a broker name, and so a label.
            if text.contains(['\\', '"', '\n']) {
                let escaped = text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
                write!(f, "{separator}{name}=\"{escaped}\"")?;
            } else {
                write!(f, "{separator}{name}=\"{text}\"")?;
            }
            separator = ',';
        }
        match self.1 {
            Some(bound) => write!(f, "{separator}le=\"{bound}\"}}"),
            None if self.0.is_empty() => Ok(()),
            None => f.write_str("}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One unescaped label would make Prometheus drop the whole page.
    #[test]
    fn labels_are_escaped() {
        let mut metrics = Metrics::default();
        metrics.add_single("plain_total", "Plain.", 3_u64);
        metrics.add("odd", "Odd.").put(&[("a", "x\"\\\ny"), ("b", "z")], 0.5);
        let expected = "# HELP plain_total Plain.\n# TYPE plain_total counter\nplain_total 3\n\
            # HELP odd Odd.\n# TYPE odd gauge\nodd{a=\"x\\\"\\\\\\ny\",b=\"z\"} 0.5\n";
        assert_eq!(metrics.to_string(), expected);
    }

    /// A former name must keep its unit and its whole numbers, or existing dashboards would break.
    #[test]
    fn a_former_name_keeps_its_unit() {
        let mut metrics = Metrics::default();
        let value = Value::Histogram { buckets: vec![(1023.0 / 1e6, 2)], count: 3, sum: 4_100_007.0 / 1e6 };
        metrics.add_histogram("ledgermq_fdatasync_seconds", "Syncs.").put(&[], value);
        let text = metrics.to_string();
        for line in [
            "ledgermq_fdatasync_seconds_bucket{le=\"0.001023\"} 2",
            "ledgermq_fdatasync_seconds_sum 4.100007",
            "# HELP ledgermq_fdatasync_microseconds Superseded by ledgermq_fdatasync_seconds. The value is in microseconds.",
            "ledgermq_fdatasync_microseconds_bucket{le=\"1023\"} 2",
            "ledgermq_fdatasync_microseconds_bucket{le=\"+Inf\"} 3",
            "ledgermq_fdatasync_microseconds_sum 4100007",
        ] {
            assert!(text.lines().any(|it| it == line), "no {line} in {text}");
        }
    }
}

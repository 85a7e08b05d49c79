//! Sends the metrics of `/metrics` to a collector, under the same names.
//!
//! The requests are built from OTLP's own types, because the SDK cannot export a histogram that was
//! counted elsewhere. All values are cumulative, so a failed export needs no queue.

use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ledgermq_net::http::Readiness;
use ledgermq_net::metrics::{Family, Kind, Metrics, Series, Value};
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::common::v1::{InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::metrics::v1::{self as otlp, AggregationTemporality, metric, number_data_point};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::transform::common::tonic::Attributes;

use super::collector::{Batch, Collector};

/// Maximum number of series in one request. With the longest names they take under 3 MiB, and a
/// collector accepts 4 MiB by default.
const REQUEST_SERIES_MAX: usize = 4_000;

/// The exporter of one process's metrics.
pub(super) struct Exporter {
    pub(super) collector: Arc<Collector>,
    pub(super) interval: Duration,
    /// The attributes that describe the process.
    pub(super) resource: Vec<KeyValue>,
    /// The time from which the counters count.
    pub(super) started: SystemTime,
}

impl Exporter {
    /// Exports the metrics of `source` at each interval, until the source is gone.
    pub(super) async fn run(&self, source: Weak<OnceLock<impl Readiness>>) {
        let mut exports = tokio::time::interval(self.interval);
        exports.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            exports.tick().await;
            // Hold the source only while reading it: a slow collector must not keep a node alive.
            let metrics = match source.upgrade().as_deref().and_then(OnceLock::get) {
                Some(source) => source.metrics().await,
                None => return,
            };
            if let Some(metrics) = metrics {
                self.send(&metrics).await;
            }
        }
    }

    /// Sends the metrics in batches, up to the first one that fails.
    async fn send(&self, metrics: &Metrics) {
        let times = Times { start_ns: unix_ns(self.started), now_ns: unix_ns(SystemTime::now()) };
        for batch in batches(metrics, REQUEST_SERIES_MAX) {
            let scope = InstrumentationScope { name: super::SCOPE.to_owned(), ..Default::default() };
            let metrics = batch.into_iter().map(|(family, series)| times.metric(family, series)).collect();
            let resource_metrics = vec![otlp::ResourceMetrics {
                resource: Some(Resource { attributes: self.resource.clone(), ..Default::default() }),
                scope_metrics: vec![otlp::ScopeMetrics { scope: Some(scope), metrics, ..Default::default() }],
                ..Default::default()
            }];
            if !self.collector.export(Batch::Metrics(ExportMetricsServiceRequest { resource_metrics })).await {
                return;
            }
        }
    }
}

/// Splits the series into batches of at most `max`, each series with its metric.
fn batches(metrics: &Metrics, max: usize) -> Vec<Vec<(&Family, &[Series])>> {
    let (mut batches, mut room) = (Vec::<Vec<_>>::new(), 0);
    for family in metrics.families() {
        for series in family.series.chunks(max) {
            if series.len() > room {
                batches.push(Vec::new());
                room = max;
            }
            room -= series.len();
            batches.last_mut().expect("a batch was begun above").push((family, series));
        }
    }
    batches
}

fn unix_ns(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as u64
}

/// The period that the values of one export cover, in nanoseconds since 1970.
#[derive(Clone, Copy)]
struct Times {
    start_ns: u64,
    now_ns: u64,
}

impl Times {
    fn metric(self, family: &Family, series: &[Series]) -> otlp::Metric {
        let (mut numbers, mut histograms) = (Vec::new(), Vec::new());
        for Series { labels, value } in series {
            let labels = labels.iter().map(|(name, text)| opentelemetry::KeyValue::new(*name, text.clone()));
            let (attributes, start_time_unix_nano, time_unix_nano) =
                (Attributes::from(labels).0, self.start_ns, self.now_ns);
            match value {
                Value::Number(number) => numbers.push(otlp::NumberDataPoint {
                    attributes,
                    start_time_unix_nano,
                    time_unix_nano,
                    value: Some(number_data_point::Value::AsDouble(*number)),
                    ..Default::default()
                }),
                Value::Histogram { buckets, count, sum } => {
                    // OTLP counts each bucket alone, and ends with the values above the last bound.
                    let up_to = buckets.iter().map(|(_, up_to)| *up_to).chain([*count]);
                    histograms.push(otlp::HistogramDataPoint {
                        attributes,
                        start_time_unix_nano,
                        time_unix_nano,
                        count: *count,
                        sum: Some(*sum),
                        bucket_counts: up_to
                            .scan(0, |below, up_to| Some(up_to - std::mem::replace(below, up_to)))
                            .collect(),
                        explicit_bounds: buckets.iter().map(|(bound, _)| *bound).collect(),
                        ..Default::default()
                    });
                }
            }
        }
        let aggregation_temporality = AggregationTemporality::Cumulative.into();
        let data = match family.kind {
            Kind::Gauge => metric::Data::Gauge(otlp::Gauge { data_points: numbers }),
            Kind::Counter => {
                metric::Data::Sum(otlp::Sum { data_points: numbers, aggregation_temporality, is_monotonic: true })
            }
            Kind::Histogram => {
                metric::Data::Histogram(otlp::Histogram { data_points: histograms, aggregation_temporality })
            }
        };
        let unit = match family.name.trim_end_matches("_total").rsplit('_').next() {
            Some("seconds") => "s",
            Some("bytes") => "By",
            _ => "",
        };
        let (name, description) = (family.name.to_owned(), family.help.to_owned());
        otlp::Metric { name, description, unit: unit.to_owned(), data: Some(data), ..Default::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A collector refuses a request that is too large, so many series need several requests.
    #[test]
    fn no_batch_is_too_large_and_no_series_is_lost() {
        let mut metrics = Metrics::default();
        for (name, count) in [("a", 2), ("none", 0), ("b", 1), ("c", 7), ("d", 1)] {
            let family = metrics.add(name, "");
            (0..count).for_each(|n: u64| family.put(&[("n", &n.to_string())], n));
        }
        let size = |batch: &Vec<(&Family, &[Series])>| batch.iter().map(|(_, series)| series.len()).sum::<usize>();
        assert_eq!(batches(&metrics, 3).iter().map(size).collect::<Vec<_>>(), [3, 3, 3, 2]);
    }

    /// Prometheus' buckets are cumulative and OTLP's are not.
    #[test]
    fn buckets_are_counted_alone() {
        let mut metrics = Metrics::default();
        let family = metrics.add_histogram("wait_seconds", "");
        family.put(&[], Value::Histogram { buckets: vec![(0.1, 2), (0.2, 2), (0.4, 5)], count: 9, sum: 7.0 });
        let metric = Times { start_ns: 1, now_ns: 2 }.metric(family, &family.series);
        let Some(metric::Data::Histogram(histogram)) = metric.data else { panic!("not a histogram") };
        assert_eq!((&*metric.unit, &histogram.data_points[0].bucket_counts[..]), ("s", &[2, 0, 3, 4][..]));
    }
}

//! Metrics, and how they are written for Prometheus.
//!
//! Names begin with `cairn_`, units are base units, counters end in `_total`. Metrics on hot paths are
//! atomics ([`Histogram`], [`OpHistograms`], or a role's own counters); others are computed at each scrape.

mod histogram;
mod operations;
mod process;

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, prometheus_text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

pub use histogram::Histogram;
pub use operations::{NamedOperations, OpHistograms, Operation};
pub use process::process;

/// The media type of the text, for `Content-Type`.
pub const CONTENT_TYPE: &str = prometheus_text::CONTENT_TYPE;

/// Labels of one series: names with values.
pub type Labels = Vec<(&'static str, String)>;

/// A component that has metrics.
pub trait MetricsSource: Send + Sync + 'static {
    /// Writes all of them. Called for each scrape; must not wait.
    fn metrics(&self, page: &mut MetricsWriter<'_>);
}

/// Returns all metrics of `source`, and of the process, in Prometheus' text format.
pub fn render(source: Arc<dyn MetricsSource>) -> String {
    render_for(source, true)
}

/// As [`render`], for a reader that may or may not see paths in the cluster.
pub fn render_for(source: Arc<dyn MetricsSource>, shows_paths: bool) -> String {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(SourceCollector { source, shows_paths }));
    let mut text = String::with_capacity(16 << 10);
    // Writing to a string does not fail.
    let _ = prometheus_text::encode(&mut text, &registry);
    text
}

struct SourceCollector {
    source: Arc<dyn MetricsSource>,
    shows_paths: bool,
}

impl fmt::Debug for SourceCollector {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("SourceCollector")
    }
}

impl Collector for SourceCollector {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut page = MetricsWriter { encoder, result: Ok(()), shows_paths: self.shows_paths };
        process(&mut page);
        self.source.metrics(&mut page);
        page.result
    }
}

/// Writes metrics. Each name is written once, with all its series.
pub struct MetricsWriter<'a> {
    encoder: DescriptorEncoder<'a>,
    result: fmt::Result,
    /// Whether labels may contain paths in the cluster.
    pub shows_paths: bool,
}

impl MetricsWriter<'_> {
    /// Writes a counter; `_total` is added to its name.
    pub fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.write(name, help, MetricType::Counter, |encoder| encode_counter(encoder, value));
    }

    /// Writes a counter with labels.
    pub fn counters(&mut self, name: &str, help: &str, series: impl IntoIterator<Item = (Labels, u64)>) {
        self.write(name, help, MetricType::Counter, |encoder| {
            for (labels, value) in series {
                encode_counter(&mut encoder.encode_family(&labels)?, value)?;
            }
            Ok(())
        });
    }

    /// Writes a counter of something that has fractions, such as seconds.
    pub fn counter_f64(&mut self, name: &str, help: &str, value: f64) {
        self.write(name, help, MetricType::Counter, |encoder| {
            encoder.encode_counter::<NoLabelSet, f64, f64>(&value, None)
        });
    }

    /// Writes a gauge.
    pub fn gauge(&mut self, name: &str, help: &str, value: f64) {
        self.write(name, help, MetricType::Gauge, |encoder| encoder.encode_gauge(&value));
    }

    /// Writes a gauge with labels.
    pub fn gauges(&mut self, name: &str, help: &str, series: impl IntoIterator<Item = (Labels, f64)>) {
        self.write(name, help, MetricType::Gauge, |encoder| {
            for (labels, value) in series {
                encoder.encode_family(&labels)?.encode_gauge(&value)?;
            }
            Ok(())
        });
    }

    /// Writes a histogram of durations.
    pub fn histogram(&mut self, name: &str, help: &str, histogram: &Histogram) {
        self.write(name, help, MetricType::Histogram, |encoder| histogram.encode(encoder));
    }

    /// Writes a histogram with labels.
    pub fn histograms<'h>(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (Labels, &'h Histogram)>,
    ) {
        self.write(name, help, MetricType::Histogram, |encoder| {
            for (labels, histogram) in series {
                histogram.encode(&mut encoder.encode_family(&labels)?)?;
            }
            Ok(())
        });
    }

    /// Writes information without a number, as labels; `_info` is added to its name.
    pub fn info(&mut self, name: &str, help: &str, labels: &Labels) {
        self.write(name, help, MetricType::Info, |encoder| encoder.encode_info(labels));
    }

    fn write(
        &mut self,
        name: &str,
        help: &str,
        kind: MetricType,
        body: impl FnOnce(&mut MetricEncoder<'_>) -> fmt::Result,
    ) {
        let written =
            self.encoder.encode_descriptor(name, help, None, kind).and_then(|mut encoder| body(&mut encoder));
        self.result = self.result.and(written);
    }
}

fn encode_counter(encoder: &mut MetricEncoder<'_>, value: u64) -> fmt::Result {
    encoder.encode_counter::<NoLabelSet, u64, f64>(&value, None)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    struct Example(Histogram);

    impl MetricsSource for Example {
        fn metrics(&self, page: &mut MetricsWriter<'_>) {
            page.counter("cairn_example_bytes", "Bytes", 7);
            page.gauges("cairn_example", "By node", [(vec![("node", "a\"b".into())], 1.5)]);
            page.histogram("cairn_example_duration_seconds", "How long", &self.0);
        }
    }

    #[test]
    fn everything_is_written_in_prometheus_text() {
        let example = Example(Histogram::default());
        example.0.observe(Duration::from_millis(3));
        let text = render(Arc::new(example));
        for line in [
            "# TYPE cairn_example_bytes_total counter",
            "cairn_example_bytes_total 7",
            "cairn_example{node=\"a\\\"b\"} 1.5",
            "cairn_example_duration_seconds_bucket{le=\"0.0025\"} 0",
            "cairn_example_duration_seconds_bucket{le=\"0.005\"} 1",
            "cairn_example_duration_seconds_count 1",
        ] {
            assert!(text.lines().any(|found| found == line), "no {line} in\n{text}");
        }
        assert!(text.contains("process_start_time_seconds"));
    }
}

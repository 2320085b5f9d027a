//! Records the process's metrics and renders them in the Prometheus text format.
//!
//! See <https://prometheus.io/docs/instrumenting/exposition_formats/#text-based-format>.

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use metrics::{
    Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder, SharedString, Unit,
};
use parking_lot::Mutex;

/// The upper bounds of the histogram buckets, in seconds. One set is enough, because all our
/// histograms measure round-trip times.
const BUCKET_LIMITS: [f64; 7] = [0.000_1, 0.000_5, 0.002, 0.01, 0.05, 0.2, 1.0];

/// The metrics registry. Clones share the same metrics.
#[derive(Clone, Debug, Default)]
pub(crate) struct Metrics(Arc<Mutex<BTreeMap<String, Family>>>);

/// A metric, with one series for each combination of labels.
#[derive(Debug, Default)]
struct Family {
    help: String,
    series: BTreeMap<String, Series>,
}

#[derive(Clone, Debug)]
enum Series {
    Counter(Arc<AtomicU64>),
    /// An `f64`, stored as its bit pattern.
    Gauge(Arc<AtomicU64>),
    Histogram(Arc<Mutex<Buckets>>),
}

#[derive(Clone, Debug, Default)]
struct Buckets {
    /// The sample count per bucket. The last bucket is unbounded.
    counts: [u64; BUCKET_LIMITS.len() + 1],
    sum: f64,
}

/// A handle that records samples into one histogram series.
#[derive(Debug)]
struct Samples(Arc<Mutex<Buckets>>);

impl HistogramFn for Samples {
    fn record(&self, value: f64) {
        let bucket = BUCKET_LIMITS.partition_point(|limit| *limit < value);
        let mut buckets = self.0.lock();
        buckets.counts[bucket] += 1;
        buckets.sum += value;
    }
}

impl Metrics {
    /// Renders all metrics in the Prometheus text format.
    pub(crate) fn render(&self) -> String {
        let mut text = String::new();
        for (name, family) in &mut *self.0.lock() {
            family.series.retain(|_, series| !series.has_ended());
            family.print(name, &mut text).expect("writing to a string cannot fail");
        }
        text
    }

    fn describe(&self, name: &KeyName, help: &SharedString) {
        let mut families = self.0.lock();
        families.entry(name.as_str().to_owned()).or_default().help = help.to_string();
    }

    /// Returns the series for `key`, inserting `new` if it does not exist yet.
    fn series(&self, key: &Key, new: Series) -> Series {
        let mut labels = String::new();
        for label in key.labels() {
            let separator = if labels.is_empty() { "" } else { "," };
            let value =
                label.value().replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
            write!(labels, "{separator}{}=\"{value}\"", label.key())
                .expect("writing to a string cannot fail");
        }
        let mut families = self.0.lock();
        let family = families.entry(key.name().to_owned()).or_default();
        if !family.series.contains_key(&labels) {
            family.series.retain(|_, series| !series.has_ended());
        }
        family.series.entry(labels).or_insert(new).clone()
    }
}

impl Recorder for Metrics {
    fn describe_counter(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.describe(&name, &help);
    }

    fn describe_gauge(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.describe(&name, &help);
    }

    fn describe_histogram(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.describe(&name, &help);
    }

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        match self.series(key, Series::Counter(Arc::default())) {
            Series::Counter(value) => Counter::from_arc(value),
            _ => Counter::noop(),
        }
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        match self.series(key, Series::Gauge(Arc::default())) {
            Series::Gauge(value) => Gauge::from_arc(value),
            _ => Gauge::noop(),
        }
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        match self.series(key, Series::Histogram(Arc::default())) {
            Series::Histogram(buckets) => Histogram::from_arc(Arc::new(Samples(buckets))),
            _ => Histogram::noop(),
        }
    }
}

impl Family {
    fn print(&self, name: &str, text: &mut String) -> fmt::Result {
        let Some(first) = self.series.values().next() else { return Ok(()) };
        let kind = match first {
            Series::Counter(_) => "counter",
            Series::Gauge(_) => "gauge",
            Series::Histogram(_) => "histogram",
        };
        writeln!(text, "# HELP {name} {}", self.help)?;
        writeln!(text, "# TYPE {name} {kind}")?;
        for (labels, series) in &self.series {
            series.print(name, labels, text)?;
        }
        Ok(())
    }
}

impl Series {
    /// Returns whether this is a gauge that was set to NaN and has no handle left. The node does
    /// that for a job whose candidacy has ended.
    fn has_ended(&self) -> bool {
        let Self::Gauge(bits) = self else { return false };
        Arc::strong_count(bits) == 1 && f64::from_bits(bits.load(Ordering::Acquire)).is_nan()
    }

    fn print(&self, name: &str, labels: &str, text: &mut String) -> fmt::Result {
        let braces = if labels.is_empty() { String::new() } else { format!("{{{labels}}}") };
        match self {
            Self::Counter(value) => {
                writeln!(text, "{name}{braces} {}", value.load(Ordering::Relaxed))
            }
            Self::Gauge(bits) => {
                let value = f64::from_bits(bits.load(Ordering::Relaxed));
                writeln!(text, "{name}{braces} {value}")
            }
            Self::Histogram(buckets) => {
                let buckets = buckets.lock().clone();
                buckets.print(name, labels, &braces, text)
            }
        }
    }
}

impl Buckets {
    /// Writes the histogram with cumulative bucket counts, as Prometheus requires.
    fn print(&self, name: &str, labels: &str, braces: &str, text: &mut String) -> fmt::Result {
        let separator = if labels.is_empty() { "" } else { "," };
        let mut count = 0;
        for (bucket, samples) in self.counts.iter().enumerate() {
            count += samples;
            let limit = BUCKET_LIMITS.get(bucket).map_or("+Inf".to_owned(), f64::to_string);
            writeln!(text, "{name}_bucket{{{labels}{separator}le=\"{limit}\"}} {count}")?;
        }
        writeln!(text, "{name}_sum{braces} {}", self.sum)?;
        writeln!(text, "{name}_count{braces} {count}")
    }
}

#[cfg(test)]
mod tests {
    use metrics::{
        counter, describe_counter, describe_histogram, gauge, histogram, with_local_recorder,
    };

    use super::*;

    #[test]
    fn renders_each_series_with_its_labels() {
        let all = Metrics::default();
        with_local_recorder(&all, || {
            describe_counter!("sent_total", "Datagrams sent");
            counter!("sent_total", "kind" => "ping").increment(2);
            counter!("sent_total", "kind" => "a \"b\"\\\n").absolute(7);
            counter!("sent_total", "kind" => "ping").increment(1);
            gauge!("members").set(2.5);
            // This gauge is ignored because the series already exists as a counter.
            gauge!("sent_total", "kind" => "ping").set(9.0);
        });
        let expected = "# HELP members \n# TYPE members gauge\nmembers 2.5\n\
                        # HELP sent_total Datagrams sent\n# TYPE sent_total counter\n\
                        sent_total{kind=\"a \\\"b\\\"\\\\\\n\"} 7\nsent_total{kind=\"ping\"} 3\n";
        assert_eq!(all.render(), expected);
    }

    #[test]
    fn histogram_buckets_are_cumulative() {
        let all = Metrics::default();
        with_local_recorder(&all, || {
            describe_histogram!("trip_seconds", "Round trips");
            for sample in [0.000_1, 0.001, 0.02, 7.0] {
                histogram!("trip_seconds").record(sample);
            }
        });
        let text = all.render();
        for line in [
            "trip_seconds_bucket{le=\"0.0001\"} 1",
            "trip_seconds_bucket{le=\"0.002\"} 2",
            "trip_seconds_bucket{le=\"1\"} 3",
            "trip_seconds_bucket{le=\"+Inf\"} 4",
            "trip_seconds_sum 7.0211",
            "trip_seconds_count 4",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is not in {text}");
        }
    }
}

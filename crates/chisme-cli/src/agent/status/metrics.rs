//! Records the process's metrics for Prometheus.

use std::time::Duration;

use anyhow::Context;
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle, PrometheusRecorder};
use metrics_util::layers::{FilterLayer, Layer};

/// The upper bounds of the histogram buckets, in seconds. One set is enough, because all our
/// histograms measure round-trip times.
const BUCKET_LIMITS: [f64; 7] = [0.000_1, 0.000_5, 0.002, 0.01, 0.05, 0.2, 1.0];

/// How often a histogram's samples are added to its buckets, in case nobody scrapes the agent.
const UPKEEP_INTERVAL: Duration = Duration::from_mins(1);

/// Installs the process's recorder, and returns the handle that renders its metrics.
pub(crate) fn install() -> anyhow::Result<PrometheusHandle> {
    let recorder = recorder();
    let handle = recorder.handle();
    // The recorder would keep the series of each job for good, so `gauges` computes those instead.
    let without_jobs = FilterLayer::from_patterns(["chisme_job_"]).layer(recorder);
    metrics::set_global_recorder(without_jobs).context("cannot install the metrics recorder")?;
    let upkept = handle.clone();
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(UPKEEP_INTERVAL).await;
            upkept.run_upkeep();
        }
    });
    Ok(handle)
}

pub(crate) fn recorder() -> PrometheusRecorder {
    let builder = PrometheusBuilder::new().set_buckets(&BUCKET_LIMITS);
    builder.expect("there are buckets").build_recorder()
}

/// Prepares a user's text for a label. The recorder takes a single backslash for an escape.
pub(super) fn label(text: &str) -> String {
    text.replace('\\', r"\\")
}

#[cfg(test)]
mod tests {
    use metrics::{
        counter, describe_counter, describe_histogram, gauge, histogram, with_local_recorder,
    };

    use super::*;

    #[test]
    fn renders_each_series_with_its_labels() {
        let all = recorder();
        with_local_recorder(&all, || {
            describe_counter!("sent_total", "Datagrams sent");
            counter!("sent_total", "kind" => "ping").increment(2);
            counter!("sent_total", "kind" => label("a \"b\"\\\n")).absolute(7);
            counter!("sent_total", "kind" => "ping").increment(1);
            gauge!("members").set(2.5);
        });
        let text = all.handle().render();
        for line in [
            "# TYPE members gauge",
            "members 2.5",
            "# TYPE sent_total counter",
            "# HELP sent_total Datagrams sent",
            "sent_total{kind=\"a \\\"b\\\"\\\\\\n\"} 7",
            "sent_total{kind=\"ping\"} 3",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is not in {text}");
        }
    }

    #[test]
    fn histogram_buckets_are_cumulative() {
        let all = recorder();
        with_local_recorder(&all, || {
            describe_histogram!("trip_seconds", "Round trips");
            for sample in [0.000_1, 0.001, 0.02, 7.0] {
                histogram!("trip_seconds").record(sample);
            }
        });
        let text = all.handle().render();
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

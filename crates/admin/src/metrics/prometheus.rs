//! Encodes the metrics table in Prometheus's text format.

use ostler_runtime::stats::{Distribution, Metric, Number, Value};
use prometheus::proto::{
    Counter, Gauge, LabelPair, Metric as Sample, MetricFamily, MetricType, Quantile, Summary,
};
use prometheus::{Encoder, TextEncoder};

/// MIME type of [`text`].
pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The label that distinguishes the series of a metric, as in ZooKeeper.
const KEY: &str = "key";

/// Encodes the rows in the order given.
///
/// # Errors
/// Fails if a row is invalid, for example with a duplicate label name. The server's own rows are always valid.
pub fn text(rows: &[Metric]) -> Result<Vec<u8>, prometheus::Error> {
    let families: Vec<MetricFamily> =
        rows.iter().map(family).filter(|f| !f.get_metric().is_empty()).collect();
    let mut text = Vec::new();
    TextEncoder::new().encode(&families, &mut text)?;
    Ok(text)
}

fn family(row: &Metric) -> MetricFamily {
    let Metric { name, help, value } = row;
    let (name, kind, samples) = match value {
        Value::Text(text) => {
            let mut sample = gauge(&Number::Whole(1));
            sample.set_label(vec![label(name, text)]);
            (format!("ostler_{name}"), MetricType::GAUGE, vec![sample])
        }
        Value::Gauge(number) => ((*name).to_owned(), MetricType::GAUGE, vec![gauge(number)]),
        Value::Counter(number) => ((*name).to_owned(), MetricType::COUNTER, vec![counter(number)]),
        Value::Gauges(several) => ((*name).to_owned(), MetricType::GAUGE, by_key(several, gauge)),
        Value::Counters(several) => ((*name).to_owned(), MetricType::COUNTER, by_key(several, counter)),
        Value::Basic(all) => (
            (*name).to_owned(),
            MetricType::SUMMARY,
            vec![summary(all.count, all.sum, &[(0.5, all.recent.p50)])],
        ),
        Value::Advanced(all) => ((*name).to_owned(), MetricType::SUMMARY, vec![advanced(all)]),
        Value::Summaries(several) => ((*name).to_owned(), MetricType::SUMMARY, by_key(several, advanced)),
        Value::Totals(several) => {
            let samples = by_key(several, |total| summary(total.count, total.sum as f64, &[]));
            ((*name).to_owned(), MetricType::SUMMARY, samples)
        }
    };
    let mut family = MetricFamily::default();
    family.set_name(name);
    family.set_help((*help).to_owned());
    family.set_field_type(kind);
    family.set_metric(samples);
    family
}

fn gauge(value: &Number) -> Sample {
    let mut gauge = Gauge::default();
    gauge.set_value(value.as_f64());
    Sample::from_gauge(gauge)
}

fn counter(value: &Number) -> Sample {
    let mut counter = Counter::default();
    counter.set_value(value.as_f64());
    let mut sample = Sample::default();
    sample.set_counter(counter);
    sample
}

fn by_key<T>(several: &[(String, T)], sample: impl Fn(&T) -> Sample) -> Vec<Sample> {
    let samples = several.iter().map(|(key, value)| {
        let mut sample = sample(value);
        sample.set_label(vec![label(KEY, key)]);
        sample
    });
    samples.collect()
}

fn label(name: &str, value: &str) -> LabelPair {
    let mut label = LabelPair::default();
    label.set_name(name.to_owned());
    label.set_value(value.to_owned());
    label
}

fn advanced(all: &Distribution) -> Sample {
    let recent = &all.recent;
    summary(all.count, all.sum, &[(0.5, recent.p50), (0.9, recent.p90), (0.99, recent.p99)])
}

fn summary(count: u64, sum: f64, quantiles: &[(f64, f64)]) -> Sample {
    let quantiles = quantiles.iter().map(|&(at, value)| {
        let mut quantile = Quantile::default();
        quantile.set_quantile(at);
        quantile.set_value(value);
        quantile
    });
    let mut summary = Summary::default();
    summary.set_sample_count(count);
    summary.set_sample_sum(sum);
    summary.set_quantile(quantiles.collect());
    let mut sample = Sample::default();
    sample.set_summary(summary);
    sample
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_its_form() {
        let text = String::from_utf8(text(&super::super::tests::one_of_each()).unwrap()).unwrap();
        assert_eq!(
            text,
            "# HELP ostler_server_state Role of this server\n\
             # TYPE ostler_server_state gauge\n\
             ostler_server_state{server_state=\"standalone\"} 1\n\
             # HELP znode_count Znodes\n\
             # TYPE znode_count gauge\n\
             znode_count 9\n\
             # HELP avg_latency Average, milliseconds\n\
             # TYPE avg_latency gauge\n\
             avg_latency 0.6186\n\
             # HELP last_client_response_size Bytes\n\
             # TYPE last_client_response_size gauge\n\
             last_client_response_size -1\n\
             # HELP connection_rejected Connections rejected\n\
             # TYPE connection_rejected counter\n\
             connection_rejected 1\n\
             # HELP quota_count_limit_per_namespace Limit\n\
             # TYPE quota_count_limit_per_namespace gauge\n\
             quota_count_limit_per_namespace{key=\"a\"} 7\n\
             quota_count_limit_per_namespace{key=\"b\\\"\\\\\"} -1\n\
             # HELP fsynctime Time of an fsync, milliseconds\n\
             # TYPE fsynctime summary\n\
             fsynctime{quantile=\"0.5\"} 1.5\n\
             fsynctime_sum 5.25\n\
             fsynctime_count 4\n\
             # HELP readlatency Latency, milliseconds\n\
             # TYPE readlatency summary\n\
             readlatency{quantile=\"0.5\"} 1.5\n\
             readlatency{quantile=\"0.9\"} 2.5\n\
             readlatency{quantile=\"0.99\"} 4\n\
             readlatency_sum 5.25\n\
             readlatency_count 4\n"
        );
    }
}

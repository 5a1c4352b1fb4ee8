//! `mntr`: the [metrics](crate::metrics) table as text.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};

use ostler_runtime::stats::{Distribution, Metric, Number, Total, Value};

use super::number::java_double;

/// Formats the response to `mntr`. Each metric yields one or more lines with a key prefixed by `zk_`, a tab and a
/// value.
pub fn mntr(rows: &[Metric]) -> String {
    lines(rows, plain_key)
}

/// Like [`mntr`], with the names of quotas unchanged, for conversion to JSON.
pub(crate) fn mntr_verbatim(rows: &[Metric]) -> String {
    lines(rows, str::to_owned)
}

/// Replaces the characters for which Telegraf discards the whole response. It accepts `.` and `-`, which ZooKeeper's
/// keys have too, except at the start.
fn plain_key(key: &str) -> String {
    let is_plain = |at, c: char| c.is_ascii_alphanumeric() || at > 0 && matches!(c, '.' | '-');
    key.char_indices().map(|(at, c)| if is_plain(at, c) { c } else { '_' }).collect()
}

fn lines(rows: &[Metric], key_of: fn(&str) -> String) -> String {
    let mut out = String::new();
    for Metric { name, help: _, value } in rows {
        match value {
            Value::Text(text) => line(&mut out, name, text),
            Value::Gauge(number) | Value::Counter(number) => line(&mut out, name, &Plain(*number)),
            Value::Gauges(several) | Value::Counters(several) => {
                for (key, number) in merged(several, key_of) {
                    line(&mut out, &format!("{key}_{name}"), &Plain(number));
                }
            }
            Value::Basic(all) => summary(&mut out, name, all),
            Value::Advanced(all) => advanced(&mut out, name, all),
            Value::Summaries(several) => {
                several.iter().for_each(|(key, all)| advanced(&mut out, &format!("{key}_{name}"), all));
            }
            Value::Totals(several) => totals(&mut out, name, several),
        }
    }
    out
}

/// Renames the keys, and adds up the numbers whose keys become equal.
fn merged(several: &[(String, Number)], key_of: fn(&str) -> String) -> BTreeMap<String, Number> {
    let real = |number| match number {
        Number::Whole(number) => number as f64,
        Number::Real(number) => number,
    };
    let mut merged = BTreeMap::new();
    for (key, number) in several {
        let add = |sum: &mut Number| {
            *sum = match (*sum, *number) {
                (Number::Whole(one), Number::Whole(other)) => Number::Whole(one.saturating_add(other)),
                (one, other) => Number::Real(real(one) + real(other)),
            }
        };
        merged.entry(key_of(key)).and_modify(add).or_insert(*number);
    }
    merged
}

fn advanced(out: &mut String, name: &str, all: &Distribution) {
    summary(out, name, all);
    let recent = &all.recent;
    for (key, value) in [("p50", recent.p50), ("p95", recent.p95), ("p99", recent.p99), ("p999", recent.p999)]
    {
        line(out, &format!("{key}_{name}"), &whole(value));
    }
}

/// Some agents discard the whole response if one key has other characters than letters, digits and `_`. These are
/// replaced, and totals whose keys become equal are added.
fn totals(out: &mut String, name: &str, several: &[(String, Total)]) {
    let mut plain: BTreeMap<String, Total> = BTreeMap::new();
    for (key, Total { count, sum }) in several {
        let total = plain.entry(key.replace(|c: char| !c.is_ascii_alphanumeric(), "_")).or_default();
        *total = Total { count: total.count.saturating_add(*count), sum: total.sum.saturating_add(*sum) };
    }
    for (key, Total { count, sum }) in plain {
        let average = (sum as f64 / count.max(1) as f64 * 1e4).round() / 1e4;
        line(out, &format!("avg_{key}_{name}"), &java_double(average));
        line(out, &format!("cnt_{key}_{name}"), &count);
        line(out, &format!("sum_{key}_{name}"), &sum);
    }
}

fn summary(out: &mut String, name: &str, all: &Distribution) {
    line(out, &format!("avg_{name}"), &java_double(all.average()));
    line(out, &format!("min_{name}"), &whole(all.min));
    line(out, &format!("max_{name}"), &whole(all.max));
    line(out, &format!("cnt_{name}"), &all.count);
    line(out, &format!("sum_{name}"), &whole(all.sum));
}

fn line(out: &mut String, key: &str, value: &dyn Display) {
    let _ = writeln!(out, "zk_{key}\t{value}");
}

/// Truncates to whole milliseconds, as ZooKeeper does. NaN becomes 0.
fn whole(number: f64) -> u64 {
    number as u64
}

struct Plain(Number);

impl Display for Plain {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            Number::Whole(number) => number.fmt(f),
            Number::Real(number) => java_double(number).fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::tests::one_of_each;

    #[test]
    fn every_kind_has_its_lines() {
        assert_eq!(
            mntr(&one_of_each()),
            "zk_server_state\tstandalone\nzk_znode_count\t9\nzk_avg_latency\t0.6186\n\
             zk_last_client_response_size\t-1\nzk_connection_rejected\t1\n\
             zk_a_quota_count_limit_per_namespace\t7\nzk_b___quota_count_limit_per_namespace\t-1\n\
             zk_avg_fsynctime\t1.3125\nzk_min_fsynctime\t0\nzk_max_fsynctime\t3\nzk_cnt_fsynctime\t4\n\
             zk_sum_fsynctime\t5\nzk_avg_readlatency\t1.3125\nzk_min_readlatency\t0\nzk_max_readlatency\t3\n\
             zk_cnt_readlatency\t4\nzk_sum_readlatency\t5\nzk_p50_readlatency\t1\nzk_p95_readlatency\t3\n\
             zk_p99_readlatency\t4\nzk_p999_readlatency\t5\n"
        );
        assert_eq!(whole(f64::NAN), 0);
    }

    #[test]
    fn names_of_quotas_become_plain_keys_except_in_json() {
        let names = ["caf\u{e9}", "caf\u{e8}", "host:8080", "my-app.v2", ".a b"];
        let value = Value::Gauges(names.map(|name| (name.to_owned(), Number::Whole(2))).into());
        let rows = [Metric { name: "q", help: "", value }];
        assert_eq!(mntr(&rows), "zk__a_b_q\t2\nzk_caf__q\t4\nzk_host_8080_q\t2\nzk_my-app.v2_q\t2\n");
        assert!(names.iter().all(|name| mntr_verbatim(&rows).contains(&format!("zk_{name}_q\t2\n"))));
    }

    #[test]
    fn names_from_clients_become_plain_keys() {
        let totals = ["a-b", "a b"].map(|key| (key.to_owned(), Total { count: 2, sum: 5 }));
        assert_eq!(
            mntr(&[Metric { name: "read_per_namespace", help: "", value: Value::Totals(totals.into()) }]),
            "zk_avg_a_b_read_per_namespace\t2.5\nzk_cnt_a_b_read_per_namespace\t4\nzk_sum_a_b_read_per_namespace\t10\n"
        );
    }
}

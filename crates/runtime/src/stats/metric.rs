//! A metric and its value.

use ostler_engine::HistogramSnapshot;

use crate::stats::Series;

/// A named metric with its current value.
#[derive(Clone, Debug, PartialEq)]
pub struct Metric {
    /// ZooKeeper's name, without the `zk_` prefix of `mntr`. Ostler's own metrics begin with `ostler_`, and process
    /// metrics with `process_`. Contains only letters, digits and `_`.
    pub name: &'static str,
    /// One-line description, including the unit of times and sizes.
    pub help: &'static str,
    /// Kind and value.
    pub value: Value,
}

/// The value of a [`Metric`], by kind.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A text value. Prometheus gets a gauge of 1 with the text as a label.
    Text(String),
    /// A value that can go up and down.
    Gauge(Number),
    /// A value that only increases, until a restart or `srst` resets it.
    Counter(Number),
    /// One gauge per label value, such as a top-level znode or a server.
    Gauges(Vec<(String, Number)>),
    /// One counter per label value.
    Counters(Vec<(String, Number)>),
    /// A summary with only the median, like ZooKeeper's *basic* summaries.
    Basic(Distribution),
    /// A summary with the quantiles of ZooKeeper's *advanced* summaries.
    Advanced(Distribution),
    /// One advanced summary per label value.
    Summaries(Vec<(String, Distribution)>),
    /// One summary without quantiles per label value, which clients may choose.
    Totals(Vec<(String, Total)>),
}

/// Number and sum of measurements.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Total {
    pub count: u64,
    pub sum: u64,
}

/// An integer or a floating-point number, which `mntr` formats differently.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Number {
    Whole(i64),
    /// A floating-point number.
    Real(f64),
}

/// Summary of many measurements, in their unit (milliseconds for times).
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Distribution {
    /// Number of measurements.
    pub count: u64,
    pub sum: f64,
    /// Minimum; 0 without measurements.
    pub min: f64,
    /// Maximum; 0 without measurements.
    pub max: f64,
    /// Quantiles of the last few minutes; NaN without recent measurements.
    pub recent: Quantiles,
}

/// Quantiles of a [`Distribution`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Quantiles {
    /// The median.
    pub p50: f64,
    /// The 90th percentile.
    pub p90: f64,
    /// The 95th percentile.
    pub p95: f64,
    /// The 99th percentile.
    pub p99: f64,
    /// The 99.9th percentile.
    pub p999: f64,
}

impl Metric {
    pub fn text(name: &'static str, help: &'static str, text: impl ToString) -> Metric {
        Metric { name, help, value: Value::Text(text.to_string()) }
    }

    pub fn gauge(name: &'static str, help: &'static str, value: impl Into<Number>) -> Metric {
        Metric { name, help, value: Value::Gauge(value.into()) }
    }

    pub fn counter(name: &'static str, help: &'static str, value: impl Into<Number>) -> Metric {
        Metric { name, help, value: Value::Counter(value.into()) }
    }

    pub fn basic(name: &'static str, help: &'static str, series: &Series) -> Metric {
        Metric { name, help, value: Value::Basic(series.distribution()) }
    }
}

impl Number {
    pub fn as_f64(self) -> f64 {
        match self {
            Number::Whole(number) => number as f64,
            Number::Real(number) => number,
        }
    }
}

impl From<i64> for Number {
    fn from(number: i64) -> Self {
        Number::Whole(number)
    }
}

impl From<u64> for Number {
    fn from(number: u64) -> Self {
        Number::Whole(i64::try_from(number).unwrap_or(i64::MAX))
    }
}

impl From<f64> for Number {
    fn from(number: f64) -> Self {
        Number::Real(number)
    }
}

impl From<HistogramSnapshot> for Distribution {
    fn from(spread: HistogramSnapshot) -> Self {
        let quantile = |share| spread.quantile(share).map_or(f64::NAN, |number| number as f64);
        Distribution {
            count: spread.count,
            sum: spread.sum as f64,
            min: spread.min.unwrap_or(0) as f64,
            max: spread.max as f64,
            recent: Quantiles {
                p50: quantile(0.5),
                p90: quantile(0.9),
                p95: quantile(0.95),
                p99: quantile(0.99),
                p999: quantile(0.999),
            },
        }
    }
}

impl Distribution {
    /// The average, rounded to four decimals; 0 if there were none.
    pub fn average(&self) -> f64 {
        if self.count == 0 {
            return 0.0;
        }
        (self.sum / self.count as f64 * 1e4).round() / 1e4
    }
}

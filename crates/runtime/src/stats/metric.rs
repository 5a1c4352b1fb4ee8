//! A metric and its value.

use ostler_engine::Spread;

use crate::stats::Series;

/// One figure.
#[derive(Clone, Debug, PartialEq)]
pub struct Metric {
    /// ZooKeeper's name for it, without the `zk_` of `mntr`; ours begin with `ostler_`, those of the process with
    /// `process_`. Letters, digits and `_`.
    pub name: &'static str,
    /// Description in a line, with the unit of times and sizes.
    pub help: &'static str,
    /// Kind and value.
    pub value: Value,
}

/// The value of a [`Metric`], by kind.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A word and not a number. Prometheus, which has none, gets a gauge that is 1 and has the word as a label.
    Text(String),
    /// Goes up and down.
    Gauge(Number),
    /// Only grows, until the server is restarted or `srst` sets it back.
    Counter(Number),
    /// A gauge for each of several things, such as a top-level znode or a server: its name, and the value.
    Gauges(Vec<(String, Number)>),
    /// A counter for each of several things.
    Counters(Vec<(String, Number)>),
    /// Many measurements; of their quantiles only the median, as in ZooKeeper's *basic* summaries.
    Basic(Distribution),
    /// Many measurements, with the quantiles of ZooKeeper's *advanced* summaries.
    Advanced(Distribution),
}

/// A number as `mntr` tells them apart.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Number {
    Whole(i64),
    /// One with decimals.
    Real(f64),
}

/// Summary of many measurements, in their unit (milliseconds for times).
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Distribution {
    /// How many there were.
    pub count: u64,
    pub sum: f64,
    /// The least; 0 if there were none.
    pub min: f64,
    /// The greatest; 0 if there were none.
    pub max: f64,
    /// Quantiles of the last minutes; not numbers if there were none then.
    pub recent: Quantiles,
}

/// Quantiles of a [`Distribution`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Quantiles {
    /// Half are not above this.
    pub p50: f64,
    /// 90 % are not above this.
    pub p90: f64,
    /// 95 % are not above this.
    pub p95: f64,
    /// 99 % are not above this.
    pub p99: f64,
    /// 99.9 % are not above this.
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

impl From<Spread> for Distribution {
    fn from(spread: Spread) -> Self {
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

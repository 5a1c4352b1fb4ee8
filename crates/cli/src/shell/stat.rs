//! A znode's metadata, as zkCli prints it and as JSON.

use std::io::{self, Write};

use ostler_client::{SessionId, Stat, Zxid};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

use super::output::{FAINT, Report, Text};

/// A [`Stat`] to print.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct StatOutput {
    czxid: Hex,
    ctime_ms: i64,
    mzxid: Hex,
    mtime_ms: i64,
    pzxid: Hex,
    cversion: i32,
    version: i32,
    aversion: i32,
    /// Absent unless ephemeral.
    ephemeral_owner: Option<Hex>,
    data_length: i32,
    num_children: i32,
}

/// An id, serialized as a hex string because JSON numbers may lose precision.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hex(pub(super) i64);

impl Serialize for Hex {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{:#x}", self.0))
    }
}

impl<'de> Deserialize<'de> for Hex {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Hex, D::Error> {
        let text = String::deserialize(deserializer)?;
        let number = text.strip_prefix("0x").and_then(|digits| u64::from_str_radix(digits, 16).ok());
        let wrong =
            || serde::de::Error::custom(format_args!("{text:?} is not a hexadecimal number like 0x1f"));
        number.map(|number| Hex(number.cast_signed())).ok_or_else(wrong)
    }
}

impl From<StatOutput> for Stat {
    fn from(shown: StatOutput) -> Stat {
        Stat {
            czxid: Zxid(shown.czxid.0),
            mzxid: Zxid(shown.mzxid.0),
            ctime: shown.ctime_ms,
            mtime: shown.mtime_ms,
            version: shown.version,
            cversion: shown.cversion,
            aversion: shown.aversion,
            ephemeral_owner: shown.ephemeral_owner.map_or(SessionId::NONE, |owner| SessionId(owner.0)),
            data_length: shown.data_length,
            num_children: shown.num_children,
            pzxid: Zxid(shown.pzxid.0),
        }
    }
}

impl From<Stat> for StatOutput {
    fn from(stat: Stat) -> StatOutput {
        StatOutput {
            czxid: Hex(stat.czxid.0),
            ctime_ms: stat.ctime,
            mzxid: Hex(stat.mzxid.0),
            mtime_ms: stat.mtime,
            pzxid: Hex(stat.pzxid.0),
            cversion: stat.cversion,
            version: stat.version,
            aversion: stat.aversion,
            ephemeral_owner: (stat.ephemeral_owner != SessionId::NONE).then_some(Hex(stat.ephemeral_owner.0)),
            data_length: stat.data_length,
            num_children: stat.num_children,
        }
    }
}

impl Report for StatOutput {
    fn text(&self, out: &mut Text<'_>) -> io::Result<()> {
        let owner = self.ephemeral_owner.map_or(0, |owner| owner.0);
        for (name, value) in [
            ("cZxid", format!("{:#x}", self.czxid.0)),
            ("ctime", date(self.ctime_ms)),
            ("mZxid", format!("{:#x}", self.mzxid.0)),
            ("mtime", date(self.mtime_ms)),
            ("pZxid", format!("{:#x}", self.pzxid.0)),
            ("cversion", self.cversion.to_string()),
            ("dataVersion", self.version.to_string()),
            ("aclVersion", self.aversion.to_string()),
            ("ephemeralOwner", format!("{owner:#x}")),
            ("dataLength", self.data_length.to_string()),
            ("numChildren", self.num_children.to_string()),
        ] {
            out.paint(FAINT, format_args!("{name} ="))?;
            writeln!(out, " {value}")?;
        }
        Ok(())
    }
}

/// Formats a timestamp like Java's `Date`, in UTC.
fn date(unix_ms: i64) -> String {
    let Ok(at) = OffsetDateTime::from_unix_timestamp_nanos(i128::from(unix_ms) * 1_000_000) else {
        return format!("{unix_ms} ms since 1970");
    };
    let (weekday, month) = (at.weekday().to_string(), at.month().to_string());
    let (hour, minute, second) = at.to_hms();
    let (weekday, month) = (&weekday[..3], &month[..3]);
    format!("{weekday} {month} {:02} {hour:02}:{minute:02}:{second:02} UTC {}", at.day(), at.year())
}

#[cfg(test)]
mod tests {
    use super::super::output::OutputFormat;
    use super::*;
    use serde_json::json;

    #[test]
    fn a_stat_looks_as_in_zkcli() {
        let stat = Stat {
            czxid: Zxid(0x1_0000_000a),
            ctime: 1_766_000_000_123,
            ephemeral_owner: SessionId(0x1f),
            data_length: 3,
            ..Stat::default()
        };
        let shown = StatOutput::from(stat);
        assert_eq!(
            OutputFormat::default().render(&shown),
            "cZxid = 0x10000000a\nctime = Wed Dec 17 19:33:20 UTC 2025\nmZxid = 0x0\n\
             mtime = Thu Jan 01 00:00:00 UTC 1970\npZxid = 0x0\ncversion = 0\ndataVersion = 0\naclVersion = 0\n\
             ephemeralOwner = 0x1f\ndataLength = 3\nnumChildren = 0\n"
        );
        let value = serde_json::to_value(shown).unwrap();
        assert_eq!((&value["czxid"], &value["ephemeral_owner"]), (&json!("0x10000000a"), &json!("0x1f")));
        assert_eq!(Stat::from(serde_json::from_value::<StatOutput>(value).unwrap()), stat);
    }

    #[test]
    fn out_of_range_date_is_printed_in_ms() {
        assert_eq!(date(i64::MAX), format!("{} ms since 1970", i64::MAX));
    }
}

//! Text output of `ostler events`.

use std::fmt;

use ostler_types::text::OneLine;
use serde::Deserialize;
use serde_json::Value;

use crate::times::Timestamp;

/// An event of any kind, including those of later releases.
#[derive(Deserialize)]
pub(super) struct Event {
    kind: String,
    level: String,
    at_ms: i64,
    until_ms: Option<i64>,
    #[serde(default)]
    is_ongoing: bool,
    summary: String,
    remedy: Option<String>,
    #[serde(default)]
    loss: Value,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let start = format!("{:#}", Timestamp(self.at_ms));
        write!(f, "\n{start}  {}  {}", OneLine(&self.level), OneLine(&self.kind))?;
        let end = self.until_ms.map(|ms| format!("{:#}", Timestamp(ms))).filter(|end| *end != start);
        match end {
            _ if self.is_ongoing => write!(f, ", ongoing")?,
            Some(end) => {
                let day = start.split_inclusive(' ').next().unwrap_or_default();
                write!(f, ", until {}", end.trim_start_matches(day))?;
            }
            None => {}
        }
        writeln!(f, "\n  {}", OneLine(&self.summary))?;
        if let Some(recovery) =
            self.loss["recovery"]["text"].as_str().filter(|text| !self.summary.contains(text))
        {
            writeln!(f, "  {}", OneLine(recovery))?;
        }
        self.remedy.iter().try_for_each(|remedy| writeln!(f, "  Remedy: {}", OneLine(remedy)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn events_of_unknown_kinds_are_shown_and_their_text_stays_on_its_line() {
        let event = json!({
            "id": "a", "kind": "new_kind", "level": "warning", "at_ms": 1_797_732_600_000_i64,
            "until_ms": 1_797_732_667_000_i64, "summary": "One\nline.", "remedy": "Act.",
            "loss": { "recovery": { "text": "/a\u{1b}[2J lost 1." } },
        });
        let expected = "\n2026-12-20 02:10:00  warning  new_kind, until 02:11:07\n  One\\nline.\n  /a\\u{1b}[2J lost 1.\n  Remedy: Act.\n";
        assert_eq!(Event::deserialize(&event).unwrap().to_string(), expected);
    }
}

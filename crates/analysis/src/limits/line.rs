//! An entry as a line of `srvr`: JSON with `#` for the colon. Scripts need lines without roles and further colons, and unlike the text of a
//! note, a name must come back exactly.

use super::Limit;

const PREFIX: &str = "Limit: ";
const ESCAPES: [(&str, &str); 6] = [
    ("leader", r"leade\u0072"),
    ("follower", r"followe\u0072"),
    ("observer", r"observe\u0072"),
    ("standalone", r"standalon\u0065"),
    ("#", r"\u0023"),
    (":", "#"),
];

impl Limit {
    pub fn line(&self) -> String {
        let json = serde_json::json!(self).to_string();
        format!("{PREFIX}{}\n", ESCAPES.iter().fold(json, |text, (word, escape)| text.replace(word, escape)))
    }

    pub fn from_line(line: &str) -> Option<Limit> {
        serde_json::from_str(&line.strip_prefix(PREFIX)?.replace('#', ":")).ok()
    }
}

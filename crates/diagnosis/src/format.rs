//! Formatting of durations, counts and lists.

use std::fmt;

/// Formats milliseconds as seconds: `0.3 s`, `12 s`.
pub fn seconds(ms: i64) -> String {
    let ms = ms.max(0);
    if ms % 1_000 == 0 || ms >= 60_000 {
        format!("{} s", ms / 1_000)
    } else {
        format!("{:.1} s", ms as f64 / 1_000.0)
    }
}

/// Formats a size in decimal units: `900 bytes`, `70.0 kB`, `1.27 MB`.
pub(crate) fn size(bytes: u32) -> String {
    match bytes {
        ..1_000 => format!("{bytes} bytes"),
        1_000..1_000_000 => format!("{:.1} kB", f64::from(bytes) / 1e3),
        _ => format!("{:.2} MB", f64::from(bytes) / 1e6),
    }
}

/// Formats a number of occurrences: `once`, `3 times`.
pub(crate) fn times(count: u32) -> String {
    if count == 1 { "once".to_owned() } else { format!("{count} times") }
}

/// Formats a count with its noun: `1 request`, `3 requests`.
pub fn counted(count: usize, thing: &str) -> String {
    if count == 1 { format!("1 {thing}") } else { format!("{count} {thing}s") }
}

/// Formats `server 1` or `servers 1, 3`.
pub(crate) fn server_list(servers: &[i64]) -> String {
    let ids: Vec<String> = servers.iter().map(i64::to_string).collect();
    format!("server{} {}", if ids.len() == 1 { "" } else { "s" }, ids.join(", "))
}

/// Displays the first items of a list, given its total length: `/a, /b and 3 more`.
pub struct Several<'a>(pub &'a [String], pub usize);

impl fmt::Display for Several<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Several(shown, of) = self;
        f.write_str(&shown.join(", "))?;
        if shown.len() < *of { write!(f, " and {} more", of - shown.len()) } else { Ok(()) }
    }
}

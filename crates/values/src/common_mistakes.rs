//! Detects misspelt names, and syntax from shells and other formats. A properties file has no quotes, trailing comments or
//! variables. They become part of the value, so data would be written to an unintended directory.

/// Quotes or a comment that became part of a value by mistake.
#[derive(Debug, PartialEq, Eq)]
pub struct Mistake<'a> {
    /// The error message.
    pub text: &'static str,
    /// The intended value.
    pub intended: &'a str,
}

const QUOTES: [char; 8] = ['"', '\'', '`', '\u{201c}', '\u{201d}', '\u{201e}', '\u{2018}', '\u{2019}'];

/// Returns the first mistake in a value.
pub fn find(value: &str) -> Option<Mistake<'_>> {
    if let Some(start) = comment(value) {
        let text = "a comment must be on its own line, starting with #";
        return Some(Mistake { text, intended: value[..start].trim_end() });
    }
    if value.starts_with(QUOTES) || value.ends_with(QUOTES) {
        let text = "quotes are part of a value in this file; remove them";
        return Some(Mistake { text, intended: value.trim_matches(QUOTES) });
    }
    None
}

/// Returns the offset of an apparent trailing comment. `disk #1` has none.
fn comment(value: &str) -> Option<usize> {
    let is_comment = |&(at, _): &(usize, &str)| {
        let next = value[at + 1..].chars().next();
        match value[..at].chars().next_back() {
            None => next.is_none_or(char::is_whitespace),
            Some(before) => before.is_whitespace() && !next.is_some_and(|next| next.is_ascii_digit()),
        }
    };
    value.match_indices('#').find(is_comment).map(|(at, _)| at)
}

/// Returns an error message if a path uses `~`, a variable or a drive letter.
pub fn path(path: &str) -> Option<&'static str> {
    let mut start = path.chars();
    let is_drive = start.next().is_some_and(|c| c.is_ascii_alphabetic()) && start.next() == Some(':');
    if path.starts_with('~') {
        Some("~ is not expanded and would name a subdirectory of the current directory; use the full path")
    } else if path.starts_with('$') || path.contains("${") {
        Some("variables are not expanded and would become part of the directory name; use the full path")
    } else if is_drive {
        Some("a Windows path would name a subdirectory of the current directory; use a path on this machine")
    } else {
        None
    }
}

/// Returns the name that `key` probably misspells: at most one character in four differs, ignoring case. Names are ASCII.
pub fn misspelt<'a>(key: &str, names: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let (length, key) = (key.chars().count(), key.to_lowercase());
    // The difference in length is a lower bound on the distance.
    let similar = names.into_iter().filter(|name| name.len().abs_diff(length) * 4 <= length);
    let distances = similar.map(|name| (strsim::osa_distance(&key, &name.to_lowercase()), name));
    distances
        .filter(|(distance, _)| distance * 4 <= length)
        .min_by_key(|&(distance, _)| distance)
        .map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_and_comments_are_found_and_ordinary_values_left_alone() {
        for (value, intended) in [
            ("\"/var/lib/zookeeper\"", "/var/lib/zookeeper"),
            ("'x'", "x"),
            ("\u{201c}/data\u{201d}", "/data"),
            ("\"/data", "/data"),
            ("2000 # two seconds", "2000"),
            ("2000\t#two", "2000"),
            ("# none", ""),
            ("#", ""),
        ] {
            assert_eq!(find(value).map(|mistake| mistake.intended), Some(intended), "{value}");
        }
        for value in ["", "2000", "#10", "/mnt/disk #1", "/a#b", "super:a'b=", "C#", "a \"b\" c"] {
            assert_eq!(find(value), None, "{value}");
        }
    }

    #[test]
    fn paths_that_lead_elsewhere_are_found() {
        for wrong in ["~/data", "~", "$HOME/data", "/data/${HOSTNAME}", "C:\\data", "C:data"] {
            assert!(path(wrong).is_some(), "{wrong}");
        }
        for right in ["data", "./~/data", "/data/a$b", "/c:/x", "/~x", ""] {
            assert_eq!(path(right), None, "{right}");
        }
    }
}

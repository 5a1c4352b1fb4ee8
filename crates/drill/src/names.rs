//! Compares znode paths across sessions. A znode that is created again often has a new name, because the name contains a
//! sequence number, a UUID or a session id.

use std::collections::BTreeMap;

/// Whether `path` is `root` or below it.
pub(crate) fn is_within(path: &str, root: &str) -> bool {
    path.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/') || root == "/")
}

pub(crate) fn parent(path: &str) -> &str {
    &path[..path.rfind('/').unwrap_or(0).max(usize::from(path.starts_with('/')))]
}

/// Returns `path` with a `*` for each word that contains a digit or consists of four or more hexadecimal digits.
pub(crate) fn pattern(path: &str) -> String {
    let mut pattern = String::with_capacity(path.len());
    for part in path.split_inclusive(|c: char| !c.is_ascii_alphanumeric()) {
        let word = part.trim_end_matches(|c: char| !c.is_ascii_alphanumeric());
        let is_variable = word.bytes().any(|byte| byte.is_ascii_digit())
            || word.len() >= 4 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
        pattern += if is_variable { "*" } else { word };
        pattern += &part[word.len()..];
    }
    pattern
}

/// Pairs each lost path with a new one of the same pattern, or else with one below a parent of the same pattern. Returns the
/// lost paths that have no partner. Earlier paths are paired first.
pub(crate) fn unreplaced<'a>(mut lost: Vec<&'a str>, mut new: Vec<&str>) -> Vec<&'a str> {
    for key in [pattern, |path: &str| pattern(parent(path))] {
        let mut spare: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for path in new {
            spare.entry(key(path)).or_default().push(path);
        }
        lost.retain(|path| spare.is_empty() || spare.get_mut(&key(path)).and_then(Vec::pop).is_none());
        new = spare.into_values().flatten().collect();
    }
    lost
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subtree_ends_at_a_slash() {
        assert!(is_within("/a", "/a") && is_within("/a/b", "/a") && is_within("/a", "/"));
        assert!(!is_within("/ab", "/a") && !is_within("/", "/a"));
        assert_eq!(["/a/b", "/a", "/", "", "é"].map(parent), ["/a", "/", "/", "", ""]);
    }

    #[test]
    fn generated_parts_of_a_name_have_one_pattern() {
        for (path, expected) in [
            (
                "/latch/_c_0f8e1c2a-beef-4a6b-9c1d-5e2f3a4b5c6d-latch-0000000007",
                "/latch/_c_*-*-*-*-*-latch-*",
            ),
            ("/lock/9f1c0e7d__lock__0000000001", "/lock/*__lock__*"),
            ("/brokers/ids/0", "/brokers/ids/*"),
            ("/größe/a", "/größe/a"),
        ] {
            assert_eq!(pattern(path), expected);
        }
    }

    #[test]
    fn a_new_name_replaces_one_lost_name_and_prefers_its_own_pattern() {
        assert_eq!(unreplaced(vec!["/a/db-1", "/a/web-1"], vec!["/a/web-2"]), ["/a/db-1"]);
        assert_eq!(unreplaced(vec!["/a/web-1", "/a/web-2"], vec!["/a/web-3"]), ["/a/web-2"]);
        assert_eq!(unreplaced(vec!["/a/xyz", "/b/xyz"], vec!["/a/qrs"]), ["/b/xyz"]);
        assert!(unreplaced(vec!["/s/0x1/me"], vec!["/s/0x2/me"]).is_empty());
    }
}

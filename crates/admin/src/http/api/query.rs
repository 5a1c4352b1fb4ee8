//! Query string parameters. Unknown parameters are rejected, so that a misspelled name is not silently ignored.

use std::str::FromStr;

use ostler_types::ZnodePath;
use ostler_values::boolean;

use crate::http::{ApiError, Result};

/// Default number of rows per page.
const DEFAULT_LIMIT: usize = 100;
pub(super) const MAX_LIMIT: usize = 500;

pub(super) struct Query {
    given: Vec<(String, String)>,
    known: Vec<&'static str>,
}

impl Query {
    pub(super) fn parse(text: &str) -> Query {
        let given = form_urlencoded::parse(text.as_bytes()).into_owned().collect();
        Query { given, known: Vec::new() }
    }

    pub(super) fn text(&mut self, name: &'static str) -> Option<String> {
        self.known.push(name);
        let at = self.given.iter().position(|(given, _)| given == name)?;
        Some(self.given.remove(at).1)
    }

    pub(super) fn number<T: FromStr>(&mut self, name: &'static str) -> Result<Option<T>> {
        let Some(text) = self.text(name) else { return Ok(None) };
        let wrong = |_| ApiError::bad_request(format!("{name}={text}: expected an integer within range"));
        text.parse().map(Some).map_err(wrong)
    }

    pub(super) fn boolean(&mut self, name: &'static str) -> Result<Option<bool>> {
        let Some(text) = self.text(name) else { return Ok(None) };
        boolean::parse(&text).map(Some).map_err(|why| ApiError::bad_request(format!("{name}={text}: {why}")))
    }

    /// Parses a parameter that must be one of `words`. The first is the default.
    pub(super) fn word<T: Copy>(&mut self, name: &'static str, words: &[(&str, T)]) -> Result<T> {
        let Some(text) = self.text(name) else { return Ok(words[0].1) };
        words.iter().find(|(word, _)| *word == text).map(|&(_, value)| value).ok_or_else(|| {
            let words: Vec<&str> = words.iter().map(|&(word, _)| word).collect();
            ApiError::bad_request(format!("{name}={text}: expected {}", words.join(", ")))
        })
    }

    /// Parses the `path` parameter as a znode path, falling back to `default`.
    pub(super) fn path(&mut self, default: Option<&str>) -> Result<String> {
        let path = self.text("path").or_else(|| default.map(str::to_owned));
        let path = path.ok_or_else(|| ApiError::bad_request("the parameter path is missing: path=/"))?;
        valid(&path)?;
        Ok(path)
    }

    /// Parses the `limit` parameter: the number of rows to return.
    pub(super) fn limit(&mut self) -> Result<usize> {
        match self.number("limit")? {
            Some(0) => Err(ApiError::bad_request("limit=0: expected at least 1")),
            limit => Ok(limit.unwrap_or(DEFAULT_LIMIT).min(MAX_LIMIT)),
        }
    }

    /// Rejects any parameter that the handler has not consumed.
    pub(super) fn finish(self) -> Result<()> {
        let Some((name, _)) = self.given.first() else { return Ok(()) };
        let message = match &self.known[..] {
            known if known.contains(&&**name) => format!("the parameter {name} is given twice"),
            [] => format!("unknown parameter {name}: this request takes none"),
            known => format!("unknown parameter {name}: this request takes {}", known.join(", ")),
        };
        Err(ApiError::bad_request(message))
    }
}

/// Checks that `path` is a valid znode path.
pub(super) fn valid(path: &str) -> Result<()> {
    let invalid = |error| ApiError::bad_request(format!("{path:?} is not a valid znode path: {error}"));
    ZnodePath::parse(path).map(drop).map_err(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_and_invalid_parameters_are_rejected() {
        let mut query = Query::parse("path=%2Fa%3Fb+c%26%C3%A9&limit=5000&in=data");
        assert_eq!(query.path(None).unwrap(), "/a?b c&é");
        assert_eq!(query.limit().unwrap(), MAX_LIMIT);
        assert_eq!(query.word("in", &[("names", 1), ("data", 2)]).unwrap(), 2);
        assert_eq!(query.number::<i64>("from_ms").unwrap(), None);
        query.finish().unwrap();

        let refused = |text: &str| {
            let mut query = Query::parse(text);
            let read = query.path(Some("/")).map(drop).and_then(|()| query.limit().map(drop));
            let read = read.and_then(|()| query.word("in", &[("names", 1)]).map(drop));
            format!("{:?}", read.and_then(|()| query.finish()).unwrap_err())
        };
        for (text, expected) in [
            ("pth=/", "unknown parameter pth: this request takes path, limit, in"),
            ("path=/&path=/a", "path is given twice"),
            ("path=a", "does not start with"),
            ("path=/a/", "ends with"),
            ("limit=x", "limit=x: expected an integer"),
            ("limit=0", "at least 1"),
            ("in=all", "expected names"),
        ] {
            assert!(refused(text).contains(expected), "{text}: {}", refused(text));
        }
    }
}

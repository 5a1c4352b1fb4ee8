//! Parser for `name=value,name="value"`, the format of every DIGEST-MD5 token except the first.

use crate::Failure;

/// The directives of a token, in their order.
pub(super) struct Directives<'a>(Vec<(&'a [u8], Vec<u8>)>);

impl<'a> Directives<'a> {
    pub(super) fn parse(token: &'a [u8]) -> Result<Directives<'a>, Failure> {
        let mut directives = Vec::new();
        let mut rest = skip(token, is_separator);
        while !rest.is_empty() {
            let equals = rest.iter().position(|&byte| byte == b'=').ok_or("a directive has no '='")?;
            let name = rest[..equals].trim_ascii_end();
            if name.is_empty() || name.iter().copied().any(is_separator) {
                return Err("a directive has an invalid name".into());
            }
            let after = skip(&rest[equals + 1..], is_space);
            let (value, after) = match after.strip_prefix(b"\"") {
                Some(quoted) => unquote(quoted)?,
                None => {
                    let end = after.iter().position(|&byte| is_separator(byte)).unwrap_or(after.len());
                    (after[..end].to_vec(), &after[end..])
                }
            };
            if after.first().is_some_and(|&next| !is_separator(next)) {
                return Err("unexpected text after a quoted value".into());
            }
            directives.push((name, value));
            rest = skip(after, is_separator);
        }
        Ok(Directives(directives))
    }

    /// Returns the values of all directives with this name, compared case-insensitively.
    pub(super) fn all(&self, name: &str) -> impl Iterator<Item = &[u8]> {
        let named = move |(found, _): &&(&[u8], Vec<u8>)| found.eq_ignore_ascii_case(name.as_bytes());
        self.0.iter().filter(named).map(|(_, value)| value.as_slice())
    }

    /// Returns the value of a directive that may appear at most once.
    pub(super) fn optional(&self, name: &str) -> Result<Option<&[u8]>, Failure> {
        let mut values = self.all(name);
        let value = values.next();
        if values.next().is_some() { Err("duplicate directive".into()) } else { Ok(value) }
    }

    /// Returns the value of a directive that must appear exactly once.
    pub(super) fn required(&self, name: &str) -> Result<&[u8], Failure> {
        self.optional(name)?.ok_or(Failure::Malformed("a directive is missing"))
    }
}

/// Appends `name="value"`.
pub(super) fn push_quoted(token: &mut Vec<u8>, name: &str, value: &[u8]) {
    token.extend_from_slice(name.as_bytes());
    token.extend_from_slice(b"=\"");
    for &byte in value {
        if matches!(byte, b'"' | b'\\') {
            token.push(b'\\');
        }
        token.push(byte);
    }
    token.push(b'"');
}

/// Returns the value up to the closing quote, and the remaining input.
fn unquote(quoted: &[u8]) -> Result<(Vec<u8>, &[u8]), Failure> {
    let mut value = Vec::new();
    let mut bytes = quoted.iter();
    while let Some(&byte) = bytes.next() {
        match byte {
            b'"' => return Ok((value, bytes.as_slice())),
            b'\\' => value.extend(bytes.next()),
            other => value.push(other),
        }
    }
    Err("unterminated quoted value".into())
}

fn skip(bytes: &[u8], skipped: fn(u8) -> bool) -> &[u8] {
    let end = bytes.iter().position(|&byte| !skipped(byte)).unwrap_or(bytes.len());
    &bytes[end..]
}

fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n')
}

fn is_separator(byte: u8) -> bool {
    byte == b',' || is_space(byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directives_may_be_quoted_spaced_and_in_any_order() {
        let token = br#" ,realm = "a \"b\" \\,c" ,, QOP=auth	nc=1, empty="",none="#;
        let directives = Directives::parse(token).unwrap();
        assert_eq!(directives.required("realm"), Ok(&br#"a "b" \,c"#[..]));
        assert_eq!(directives.required("qop"), Ok(&b"auth"[..]));
        assert_eq!(directives.required("nc"), Ok(&b"1"[..]));
        assert_eq!(directives.required("empty"), Ok(&b""[..]));
        assert_eq!(directives.required("none"), Ok(&b""[..]));
        assert_eq!(directives.optional("nonce"), Ok(None));
    }

    #[test]
    fn other_text_is_refused() {
        for token in ["a", "=b", "a b=c", "a,b=c", "a=\"b", "a=\"b\\", "a=\"b\"c"] {
            assert!(Directives::parse(token.as_bytes()).is_err(), "{token}");
        }
        let twice = Directives::parse(b"a=1,A=2").unwrap();
        assert!(twice.optional("a").is_err() && twice.required("b").is_err());
    }
}

//! Java-compatible text conversions, for cases where clients or stored data depend on the exact output.

use std::borrow::Cow;
use std::net::Ipv6Addr;

/// Decodes UTF-8 as Java does. Invalid bytes become U+FFFD, as many as in Rust, with one exception: half of a surrogate
/// pair, which takes three bytes, becomes one such character and not three.
///
/// ```
/// assert_eq!(ostler_types::java::text(b"a\xffb"), "a\u{fffd}b");
/// ```
pub fn text(bytes: &[u8]) -> Cow<'_, str> {
    let mut text = String::new();
    let mut rest = bytes;
    while let Some(chunk) = rest.utf8_chunks().next() {
        let malformed = &rest[chunk.valid().len()..];
        if malformed.is_empty() && text.is_empty() {
            return Cow::Borrowed(chunk.valid());
        }
        text.push_str(chunk.valid());
        let length = match malformed {
            [] => break,
            [0xed, 0xa0..=0xbf, 0x80..=0xbf, ..] => 3,
            [0xed, 0xa0..=0xbf, ..] => 2,
            _ => chunk.invalid().len(),
        };
        text.push(char::REPLACEMENT_CHARACTER);
        rest = &malformed[length..];
    }
    Cow::Owned(text)
}

/// An IPv6 address with all its groups. Java does not shorten zeros.
pub fn ipv6(address: Ipv6Addr) -> String {
    address.segments().map(|group| format!("{group:x}")).join(":")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Expected values are from `new String(bytes, UTF_8).getBytes(UTF_8)` in Java 17.
    #[test]
    fn malformed_text_is_replaced_as_in_java() {
        for (bytes, expected) in [
            (&b"plain"[..], "plain"),
            (b"", ""),
            (b"\xc3\xbc", "\u{fc}"),
            (b"u:\xe4\xf6\xfc", "u:\u{fffd}\u{fffd}\u{fffd}"),
            (b"\xe2\x82", "\u{fffd}"),
            (b"\xf0\x9f\x98A", "\u{fffd}A"),
            (b"\xf4\x90\x80\x80", "\u{fffd}\u{fffd}\u{fffd}\u{fffd}"),
            (b"\xed\xa0\x80A", "\u{fffd}A"),
            (b"\xed\xa0A\xed\xbf", "\u{fffd}A\u{fffd}"),
            (b"\xed\xa0\xed\x80", "\u{fffd}\u{fffd}"),
        ] {
            assert_eq!(text(bytes), expected, "{bytes:x?}");
        }
    }

    #[test]
    fn ipv6_has_all_its_groups() {
        assert_eq!(ipv6(Ipv6Addr::LOCALHOST), "0:0:0:0:0:0:0:1");
        assert_eq!(ipv6("fe80::a:1".parse().unwrap()), "fe80:0:0:0:0:0:a:1");
    }
}

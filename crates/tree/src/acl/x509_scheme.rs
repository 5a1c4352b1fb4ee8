//! Scheme `x509`: the subject of a client's certificate, such as `CN=app,O=Example`.
//!
//! An entry may hold what Java can parse as a name (`X500Name.java` and `AVA.java` of OpenJDK). It is compared with identities as
//! text. So one may be valid and match nobody, such as `CN=a, O=b` with its blank.

/// Types of parts that Java knows by name.
const TYPES: [&str; 21] = [
    "CN",
    "C",
    "L",
    "S",
    "ST",
    "O",
    "OU",
    "T",
    "IP",
    "STREET",
    "DC",
    "DNQUALIFIER",
    "DNQ",
    "SURNAME",
    "GIVENNAME",
    "INITIALS",
    "GENERATION",
    "EMAIL",
    "EMAILADDRESS",
    "UID",
    "SERIALNUMBER",
];

/// Whether an entry may hold this id.
pub(super) fn accepts(id: &str) -> bool {
    id.is_empty() || parts(id).into_iter().all(is_part)
}

/// The text between separators that are neither quoted nor escaped.
fn parts(name: &str) -> Vec<&str> {
    let (mut parts, mut start, mut is_quoted, mut is_escaped) = (Vec::new(), 0, false, false);
    for (at, c) in name.char_indices() {
        match c {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '"' => is_quoted = !is_quoted,
            ',' | ';' | '+' if !is_quoted => {
                parts.push(&name[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }
    parts.push(&name[start..]);
    parts
}

/// Whether this is `type=value`.
fn is_part(text: &str) -> bool {
    let Some((kind, value)) = text.split_once('=') else { return false };
    let value = value.trim_start_matches([' ', '\n']);
    let is_value = if let Some(hex) = value.strip_prefix('#') {
        is_der(hex)
    } else if let Some(quoted) = value.strip_prefix('"') {
        let inner = quoted.trim_end_matches([' ', '\n']).strip_suffix('"');
        inner.is_some_and(|inner| is_escaped(inner, "\"", ",=\n+<>#;\\\""))
    } else {
        is_escaped(value, "<>\"", ",=\n+<>#;\\\" ")
    };
    // What Java's `trim` takes away.
    is_type(kind.trim_matches(|c| c <= ' ')) && is_value
}

fn is_type(text: &str) -> bool {
    let text = text.to_ascii_uppercase();
    TYPES.contains(&&*text) || is_oid(text.strip_prefix("OID.").unwrap_or(&text))
}

/// Whether this is an object identifier, such as `2.5.4.3`.
fn is_oid(text: &str) -> bool {
    let numbers: Vec<&str> = text.split('.').collect();
    let are_numbers =
        numbers.iter().all(|number| !number.is_empty() && number.bytes().all(|b| b.is_ascii_digit()));
    let is_below = |number: &str, limit: u32| number.parse::<u32>().is_ok_and(|number| number < limit);
    match numbers.as_slice() {
        [first, second, ..] if are_numbers => {
            is_below(first, 2) && is_below(second, 40) || first.parse() == Ok(2_u32)
        }
        _ => false,
    }
}

/// Whether these digits are one value in DER: a tag, the length in its shortest form, and as many bytes.
fn is_der(hex: &str) -> bool {
    let digits: Option<Vec<u8>> = hex.chars().map(|c| c.to_digit(16).map(|digit| digit as u8)).collect();
    let Some(digits) = digits.filter(|digits| digits.len().is_multiple_of(2)) else { return false };
    let bytes: Vec<u8> = digits.chunks_exact(2).map(|pair| pair[0] << 4 | pair[1]).collect();
    let [_tag, first, rest @ ..] = bytes.as_slice() else { return false };
    let (length, content) = match first {
        0..=0x7f => (usize::from(*first), rest),
        // More than four bytes of length are no name.
        0x81..=0x84 if rest.len() > usize::from(first & 0x7f) => {
            let (length, content) = rest.split_at(usize::from(first & 0x7f));
            let value = length.iter().fold(0, |value, &byte| value << 8 | usize::from(byte));
            if length[0] == 0 || value < 0x80 {
                return false;
            }
            (value, content)
        }
        _ => return false,
    };
    content.len() == length
}

/// Whether no character of `special` stands alone, and a backslash only before one of `escapable` or two hexadecimal digits.
fn is_escaped(text: &str, special: &str, escapable: &str) -> bool {
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let is_fine = match c {
            '\\' => match chars.next() {
                Some(digit) if digit.is_ascii_hexdigit() => {
                    chars.next().is_some_and(|c| c.is_ascii_hexdigit())
                }
                Some(escaped) => escapable.contains(escaped),
                None => false,
            },
            c => !special.contains(c),
        };
        if !is_fine {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each line has the verdict of a JDK, which `make` beside the file asks.
    #[test]
    fn names_are_valid_as_in_java() {
        let judged = include_str!("../../../tls/tests/stores/names.txt");
        assert!(judged.lines().count() > 50);
        for line in judged.lines() {
            let (verdict, name) = line.split_once(' ').unwrap();
            assert_eq!(accepts(name), verdict == "valid", "{name}");
        }
    }

    #[test]
    fn values_in_der_are_whole() {
        let long = |head: &str, bytes: usize| format!("CN=#{head}{}", "41".repeat(bytes));
        assert!(
            accepts(&long("137f", 127)) && accepts(&long("138180", 128)) && accepts(&long("13820100", 256))
        );
        // A length in more bytes than it needs, one without end, and one of more than there is.
        for id in [
            long("13817f", 127),
            long("13820080", 128),
            long("1380", 2),
            long("138180", 127),
            long("1384", 3),
        ] {
            assert!(!accepts(&id), "{id}");
        }
    }

    #[test]
    fn a_type_may_be_an_object_identifier() {
        for kind in ["0.0", "1.39", "2.40", "OID.1.2.3"] {
            assert!(accepts(&format!("{kind}=app")), "{kind}");
        }
        for kind in ["0.40", "1.40", "1.2.x", "1.2..3"] {
            assert!(!accepts(&format!("{kind}=app")), "{kind}");
        }
    }
}

//! Parser for Java properties files.

/// Returns the line number, key and value of each property. A trailing backslash continues a line.
pub(super) fn properties(text: &str) -> Vec<(usize, String, String)> {
    let mut found = Vec::new();
    let mut lines = text.trim_start_matches('\u{feff}').lines().enumerate();
    while let Some((at, line)) = lines.next() {
        let mut line = line.trim_start().to_owned();
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }
        while ends_open(&line) {
            line.pop();
            line.push_str(lines.next().map_or("", |(_, next)| next.trim_start()));
        }
        let is_separator = |c: char| matches!(c, '=' | ':' | ' ' | '\t');
        let (key, value) = line.split_at(line.find(is_separator).unwrap_or(line.len()));
        let value = value.trim_start();
        let value = value.strip_prefix(['=', ':']).unwrap_or(value).trim_start();
        found.push((at + 1, key.to_owned(), unescape(value)));
    }
    found
}

/// Whether an odd number of backslashes ends the line.
fn ends_open(line: &str) -> bool {
    line.chars().rev().take_while(|&c| c == '\\').count() % 2 == 1
}

fn unescape(value: &str) -> String {
    // Java escapes characters beyond 16 bits as surrogate pairs, so collect UTF-16 units and decode at the end.
    let mut units: Vec<u16> = Vec::with_capacity(value.len());
    let mut chars = value.chars();
    while let Some(c) = chars.next() {
        let c = match c {
            '\\' => match chars.next() {
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('u') => {
                    let code = u16::from_str_radix(&chars.by_ref().take(4).collect::<String>(), 16);
                    units.push(code.unwrap_or(0xfffd));
                    continue;
                }
                Some(other) => other,
                None => continue,
            },
            c => c,
        };
        units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16_lossy(&units)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_java_reads_them() {
        let value = |line: &str| properties(line).remove(0).2;
        assert_eq!(value("a = b=c "), "b=c ");
        assert_eq!(value("a:se\\u0063ret\\\\"), "secret\\");
        assert_eq!(value("a /\\ud83d\\udd11\\é"), "/🔑é");
        let joined = properties("# x\n\na=1\\\n   2\nb");
        assert_eq!(joined, [(3, "a".to_owned(), "12".to_owned()), (5, "b".to_owned(), String::new())]);
    }
}

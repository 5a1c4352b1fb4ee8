//! Tokenizes a command line like zkCli: a quoted word ends at the matching quote, any other word at whitespace.

use super::failure::{Failure, Result};

/// The words of `line`; none if it is empty or a comment.
pub(super) fn split(line: &str) -> Result<Vec<String>> {
    let mut words = Vec::new();
    // An editor may have put a byte-order mark before the first line of a script.
    let mut rest = line.trim_start_matches('\u{feff}').trim();
    // A script whose lines end in CR arrives as one line.
    let has_one_line = |text: &str| match text.contains('\r') {
        true => Err(Failure::Usage("the lines end in CR alone: save the script with LF or CRLF".to_owned())),
        false => Ok(()),
    };
    if rest.starts_with('#') {
        return has_one_line(rest).map(|()| words);
    }
    while let Some(first) = rest.chars().next() {
        let (word, after) = if matches!(first, '"' | '\'') {
            let inside = &rest[1..];
            let missing = || Failure::Usage(format!("a closing {first} is missing"));
            let end = inside.find(first).ok_or_else(missing)?;
            (&inside[..end], &inside[end + 1..])
        } else {
            rest.split_at(rest.find(char::is_whitespace).unwrap_or(rest.len()))
        };
        words.push(word.to_owned());
        rest = after.trim_start();
        has_one_line(&after[..after.len() - rest.len()])?;
    }
    Ok(words)
}

/// Whether `line` may contain a password, even if its command is misspelt, quoted or preceded by an option.
pub(super) fn may_have_password(line: &str) -> bool {
    let mut words = line.split(|c: char| c.is_whitespace() || matches!(c, '"' | '\''));
    words.any(|word| word.eq_ignore_ascii_case("addauth") || word == "digest")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_detected_in_mistyped_commands() {
        for line in [
            "addauth digest u:secret",
            " AddAuth other secret",
            "--json addauth digest u:secret",
            "'addauth' other secret",
            "adauth digest u:secret",
        ] {
            assert!(may_have_password(line), "{line}");
        }
        for line in ["setAcl /a digest:u:hash:r", "create /addauth", "ls /"] {
            assert!(!may_have_password(line), "{line}");
        }
    }

    #[test]
    fn quotation_marks_hold_words_together() {
        let words = |line| split(line).unwrap().join("|");
        assert_eq!(words("  create /a   x "), "create|/a|x");
        assert_eq!(words("create /a \"two words\" 'it''s'"), "create|/a|two words|it|s");
        assert_eq!(words("\u{feff}set /a it's"), "set|/a|it's");
        assert_eq!(words("set /a '{\"x\": 1}'"), "set|/a|{\"x\": 1}");
        assert_eq!(split("create \"\" x").unwrap(), ["create", "", "x"]);
        assert!(split("  # nothing").unwrap().is_empty() && split(" ").unwrap().is_empty());
        assert!(split("set /a 'open").is_err());
    }

    #[test]
    fn lines_that_end_in_cr_alone_are_refused() {
        assert!(split("# a script\rls /\r").is_err() && split("create /a\rls\r").is_err());
        assert_eq!(split("set /a 'x\ry'\r").unwrap(), ["set", "/a", "x\ry"]);
    }
}

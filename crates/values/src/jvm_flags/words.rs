//! Splits text into the arguments of a JVM. Errors quote nothing, because any word may be a password.

use std::iter::Peekable;
use std::str::Chars;

/// The scripts put this character around text that the JVM splits itself, such as that of `JAVA_TOOL_OPTIONS`.
pub(super) const MARK: char = '\x1e';
const UNMATCHED: &str = "a quote is not closed";

/// Splits at white space as a shell does after an expansion, in which quotes are ordinary characters. Marked text has quotes.
pub(super) fn of_scripts(text: &str) -> Result<Vec<String>, &'static str> {
    let mut words = Vec::new();
    for (part, is_marked) in text.split(MARK).zip([false, true].into_iter().cycle()) {
        if is_marked {
            words.extend(with_quotes(part)?);
        } else {
            words.extend(part.split_ascii_whitespace().map(str::to_owned));
        }
    }
    Ok(words)
}

/// Splits as HotSpot does its variables and `-XX:VMOptionsFile`: either kind of quotes keeps white space, and nothing is escaped.
///
/// # Errors
/// A quote is not closed.
pub fn with_quotes(text: &str) -> Result<Vec<String>, &'static str> {
    split(text, false)
}

/// Splits a file that `@` names. It also has comments, and escapes within quotes.
pub(super) fn of_argument_file(text: &str) -> Result<Vec<String>, &'static str> {
    split(text, true)
}

fn split(text: &str, is_file: bool) -> Result<Vec<String>, &'static str> {
    let (mut words, mut word, mut rest) = (Vec::new(), None::<String>, text.chars().peekable());
    while let Some(next) = rest.next() {
        match next {
            _ if next.is_ascii_whitespace() => words.extend(word.take()),
            // Java drops the whole word.
            '#' if is_file && word.is_some() => return Err("a word with # needs quotes"),
            '#' if is_file => while rest.next_if(|next| !['\n', '\r'].contains(next)).is_some() {},
            '"' | '\'' => word.get_or_insert_default().push_str(&quoted(next, &mut rest, is_file)?),
            _ => word.get_or_insert_default().push(next),
        }
    }
    words.extend(word);
    Ok(words)
}

fn quoted(quote: char, rest: &mut Peekable<Chars<'_>>, is_file: bool) -> Result<String, &'static str> {
    let mut text = String::new();
    loop {
        match rest.next().ok_or(UNMATCHED)? {
            next if next == quote => return Ok(text),
            '\n' | '\r' if is_file => return Err(UNMATCHED),
            '\\' if is_file => match rest.next().ok_or(UNMATCHED)? {
                '\n' | '\r' => while rest.next_if(char::is_ascii_whitespace).is_some() {},
                'n' => text.push('\n'),
                'r' => text.push('\r'),
                't' => text.push('\t'),
                'f' => text.push('\x0c'),
                other => text.push(other),
            },
            next => text.push(next),
        }
    }
}

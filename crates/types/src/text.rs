//! Escapes control characters in text from clients, which a terminal would execute and a log reader take for new lines.

use std::fmt::{self, Display, Write};

/// Displays a value with all of its control characters escaped, line breaks included.
///
/// ```
/// use ostler_types::text::OneLine;
///
/// assert_eq!(OneLine("a\n\u{1b}[2J").to_string(), r"a\n\u{1b}[2J");
/// ```
#[derive(Clone, Copy, Debug)]
pub struct OneLine<T>(pub T);

impl<T: Display> Display for OneLine<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(Escaper::one_line(f), "{}", self.0)
    }
}

/// A writer that escapes control characters. JSON that passes through [`Escaper::lines`] keeps its meaning.
#[derive(Debug)]
pub struct Escaper<W> {
    out: W,
    keeps_layout: bool,
}

impl<W> Escaper<W> {
    /// Escapes all control characters.
    pub fn one_line(out: W) -> Self {
        Escaper { out, keeps_layout: false }
    }

    /// Escapes all control characters except line feeds and tabs.
    pub fn lines(out: W) -> Self {
        Escaper { out, keeps_layout: true }
    }
}

impl<W: Write> Write for Escaper<W> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let keeps_layout = self.keeps_layout;
        let is_escaped = |c: char| c.is_control() && !(keeps_layout && matches!(c, '\n' | '\t'));
        let mut start = 0;
        for (at, c) in text.char_indices().filter(|&(_, c)| is_escaped(c)) {
            self.out.write_str(&text[start..at])?;
            start = at + c.len_utf8();
            if c < ' ' {
                write!(self.out, "{}", c.escape_default())?;
            } else {
                // JSON encoders leave DEL and the C1 controls unescaped, so these use JSON's notation.
                write!(self.out, "\\u{:04x}", u32::from(c))?;
            }
        }
        self.out.write_str(&text[start..])
    }
}

/// Returns `text` with its control characters escaped, except line feeds and tabs.
pub fn escape_lines(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    Escaper::lines(&mut escaped).write_str(text).expect("writing to a string cannot fail");
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_control_character_passes() {
        let all: String = ('\0'..='\u{200}').collect();
        assert!(!OneLine(&all).to_string().contains(char::is_control));
        assert_eq!(escape_lines(&all).replace(|c: char| !c.is_control(), ""), "\t\n");
        assert_eq!(escape_lines("é\r\u{7}\u{7f}\u{9b}日\\"), r"é\r\u{7}\u007f\u009b日\");
    }
}

//! Tokenizer for JAAS files, compatible with Java's.

use std::iter::Peekable;
use std::str::Chars;

use super::JaasError;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Token {
    /// A word or a double-quoted string. Java treats both the same.
    Text(String),
    /// `{`
    Open,
    /// `}`
    Close,
    /// `=`
    Equals,
    /// `;`
    Semicolon,
}

pub(super) struct Tokens<'a> {
    characters: Peekable<Chars<'a>>,
    /// The line of the next character.
    line: usize,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a str) -> Tokens<'a> {
        Tokens { characters: text.chars().peekable(), line: 1 }
    }

    /// Returns the line number and the next token, or `None` at the end of the file.
    pub(super) fn next(&mut self) -> Result<(usize, Option<Token>), JaasError> {
        self.skip_space_and_comments()?;
        let line = self.line;
        let Some(first) = self.advance() else { return Ok((line, None)) };
        let token = match first {
            '{' => Token::Open,
            '}' => Token::Close,
            '=' => Token::Equals,
            ';' => Token::Semicolon,
            '"' => Token::Text(self.quoted(line)?),
            first if is_word(first) => Token::Text(self.word(first)),
            // Errors never quote the text, which may be part of a password.
            '#' => return Err(JaasError::new(line, "a comment begins with //, not with #")),
            '\'' => return Err(JaasError::new(line, "use double quotes instead of single ones")),
            _ => {
                let problem = "put the value between double quotes: without them it may have only letters, digits, \
                               '.', '_', '-', '$' and '*'";
                return Err(JaasError::new(line, problem));
            }
        };
        Ok((line, Some(token)))
    }

    fn advance(&mut self) -> Option<char> {
        let next = self.characters.next();
        self.line += usize::from(next == Some('\n'));
        next
    }

    fn skip_space_and_comments(&mut self) -> Result<(), JaasError> {
        while let Some(&next) = self.characters.peek() {
            if next > ' ' && next != '/' {
                break;
            }
            let line = self.line;
            self.advance();
            if next != '/' {
                continue;
            }
            match self.characters.peek() {
                Some('/') => while self.advance().is_some_and(|skipped| !['\n', '\r'].contains(&skipped)) {},
                Some('*') => self.skip_long_comment(line)?,
                _ => return Err(JaasError::new(line, "put a path between double quotes")),
            }
        }
        Ok(())
    }

    fn skip_long_comment(&mut self, line: usize) -> Result<(), JaasError> {
        self.advance();
        while let Some(skipped) = self.advance() {
            if skipped == '*' && self.characters.next_if_eq(&'/').is_some() {
                return Ok(());
            }
        }
        Err(JaasError::new(line, "unterminated comment: add */"))
    }

    fn word(&mut self, first: char) -> String {
        let mut word = String::from(first);
        while let Some(next) = self.characters.next_if(|&next| is_word(next)) {
            word.push(next);
        }
        word
    }

    fn quoted(&mut self, line: usize) -> Result<String, JaasError> {
        let mut text = String::new();
        loop {
            match self.advance() {
                Some('"') => return Ok(text),
                Some('\\') => text.extend(self.escaped()),
                Some('\r' | '\n') | None => {
                    return Err(JaasError::new(line, "the closing double quote is missing"));
                }
                Some(other) => text.push(other),
            }
        }
    }

    /// Parses an escape after a backslash: an octal code, a letter for a control character, or a literal character.
    fn escaped(&mut self) -> Option<char> {
        let first = self.advance()?;
        let octal = |c: char| c.to_digit(8);
        let Some(mut code) = octal(first) else {
            return Some(match first {
                'a' => '\x07',
                'b' => '\x08',
                'f' => '\x0c',
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'v' => '\x0b',
                other => other,
            });
        };
        // Up to \377: a third digit belongs to it only if the first is at most 3.
        for _ in 1..if first <= '3' { 3 } else { 2 } {
            let Some(digit) = self.characters.next_if(|&next| octal(next).is_some()).and_then(octal) else {
                break;
            };
            code = code * 8 + digit;
        }
        char::from_u32(code)
    }
}

/// Whether Java allows `c` in a word. Java also requires a leading letter, which is not enforced here.
fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || "._-$*".contains(c) || c >= '\u{a0}'
}

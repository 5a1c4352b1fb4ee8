//! One rule of `security.auth_to_local`: the principals it matches and the short name it produces.

use regex_lite::Regex;

use super::Principal;

#[derive(Clone, Debug)]
pub(super) enum Rule {
    /// `DEFAULT`: the first part, if the realm is the default one.
    Default,
    /// `RULE:[parts:format](pattern)s/from/to/g`
    Rewrite { parts: usize, format: Vec<Piece>, pattern: Option<Regex>, substitution: Option<Substitution> },
}

#[derive(Clone, Debug)]
pub(super) enum Piece {
    Text(String),
    /// `$0` is the realm, `$1` the first part, `$2` the second.
    Part(usize),
}

#[derive(Clone, Debug)]
pub(super) struct Substitution {
    from: Regex,
    /// In the syntax of `regex_lite`.
    to: String,
    everywhere: bool,
}

impl Rule {
    /// Parses the first rule of `text` and returns it with the remaining text.
    pub(super) fn parse(text: &str) -> Result<(Rule, &str), &'static str> {
        if let Some(after) = text.strip_prefix("DEFAULT") {
            return Ok((Rule::Default, after));
        }
        let inner = text.strip_prefix("RULE:[").ok_or("a rule is DEFAULT or begins with RULE:[")?;
        let (selection, after) = inner.split_once(']').ok_or("the ] is missing")?;
        let (parts, format) = selection.split_once(':').ok_or("there is no colon between [ and ]")?;
        let parts = parts.parse().map_err(|_| "expected a number of parts between [ and the colon")?;
        let format = parse_format(format, parts)?;
        let (pattern, after) = parse_pattern(after)?;
        let (substitution, after) = parse_substitution(after)?;
        Ok((Rule::Rewrite { parts, format, pattern, substitution }, after))
    }

    /// Returns the short name of `principal`, if the rule matches.
    pub(super) fn apply<'a>(
        &'a self,
        principal: &Principal<'a>,
        realm: &'a str,
        default_realm: &str,
    ) -> Option<String> {
        let Rule::Rewrite { parts, format, pattern, substitution } = self else {
            return (realm == default_realm).then(|| principal.service.to_owned());
        };
        if *parts != 1 + usize::from(principal.host.is_some()) {
            return None;
        }
        let values = [realm, principal.service, principal.host.unwrap_or_default()];
        let expand = |piece: &'a Piece| match piece {
            Piece::Text(text) => text,
            Piece::Part(at) => values[*at],
        };
        let base: String = format.iter().map(expand).collect();
        if pattern.as_ref().is_some_and(|pattern| !pattern.is_match(&base)) {
            return None;
        }
        Some(match substitution {
            None => base,
            Some(Substitution { from, to, everywhere: true }) => from.replace_all(&base, to).into_owned(),
            Some(Substitution { from, to, everywhere: false }) => from.replace(&base, to).into_owned(),
        })
    }
}

/// Parses a leading `(pattern)`, if any, and returns it with the remaining text.
fn parse_pattern(text: &str) -> Result<(Option<Regex>, &str), &'static str> {
    let Some(inner) = text.strip_prefix('(') else { return Ok((None, text)) };
    let (pattern, after) = inner.split_once(')').ok_or("the ) is missing")?;
    // The pattern must match the whole name.
    let pattern =
        Regex::new(&format!("^(?:{pattern})$")).map_err(|_| "invalid regular expression between ( and )")?;
    Ok((Some(pattern), after))
}

/// Parses a leading `s/from/to/` or `s/from/to/g`, if any, and returns it with the remaining text.
fn parse_substitution(text: &str) -> Result<(Option<Substitution>, &str), &'static str> {
    const SHAPE: &str = "a substitution is s/from/to/ or s/from/to/g";
    let Some(inner) = text.strip_prefix("s/") else { return Ok((None, text)) };
    let (from, inner) = inner.split_once('/').ok_or(SHAPE)?;
    let (to, after) = inner.split_once('/').ok_or(SHAPE)?;
    let from = Regex::new(from).map_err(|_| "invalid regular expression after s/")?;
    let to = parse_replacement(to, from.captures_len())?;
    let everywhere = after.starts_with('g');
    Ok((Some(Substitution { from, to, everywhere }), &after[usize::from(everywhere)..]))
}

/// Parses a format in which `$0` to `$2` refer to the components of a principal with `parts` components.
fn parse_format(text: &str, parts: usize) -> Result<Vec<Piece>, &'static str> {
    let mut sections = text.split('$');
    let mut pieces = vec![Piece::Text(sections.next().unwrap_or_default().to_owned())];
    for section in sections {
        let end = section.find(|c: char| !c.is_ascii_digit()).unwrap_or(section.len());
        let part = section[..end].parse().ok().filter(|&part| part <= parts.min(2));
        pieces.push(Piece::Part(part.ok_or("$ does not refer to a part of the principal")?));
        pieces.push(Piece::Text(section[end..].to_owned()));
    }
    Ok(pieces)
}

/// Converts a Java replacement string to `regex_lite` syntax. In Java, `$1` is a group and a backslash escapes any
/// character.
fn parse_replacement(text: &str, groups: usize) -> Result<String, &'static str> {
    let mut replacement = String::new();
    let mut characters = text.chars();
    while let Some(next) = characters.next() {
        match next {
            '$' => {
                let group = characters.next().and_then(|digit| digit.to_digit(10));
                let group = group.filter(|&group| (group as usize) < groups);
                replacement += &format!(
                    "${{{}}}",
                    group.ok_or("$ does not refer to a group of the regular expression")?
                );
            }
            '\\' => match characters.next() {
                Some('$') => replacement.push_str("$$"),
                other => replacement.extend(other),
            },
            other => replacement.push(other),
        }
    }
    Ok(replacement)
}

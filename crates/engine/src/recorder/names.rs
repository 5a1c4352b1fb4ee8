//! Interned client identities, without credentials. Most clients share a few identities.

use ostler_types::AuthId;

/// Maximum number of distinct identities. Further ones are recorded as [`Name::MANY`].
const KEPT: usize = 1_000;
/// Maximum length of an identity text in bytes, enough for a few names.
const LONGEST: usize = 200;
/// The text for identities that are not kept.
const MANY: &str = "(not recorded: too many different identities)";

/// Index in [`Names`] plus one, or 0 for a client identified only by its address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Name(pub(super) u16);

impl Name {
    /// A client whose identity is not kept.
    pub(super) const MANY: Name = Name(KEPT as u16 + 1);
}

#[derive(Debug, Default)]
pub(super) struct Names(Vec<Box<str>>);

impl Names {
    /// Interns a client's identities and returns their index.
    pub(super) fn of(&mut self, auth: &[AuthId]) -> Name {
        let shown = auth.iter().filter(|id| id.scheme != "ip").map(|id| match &*id.scheme {
            // Drop the password hash that follows the user name.
            "digest" => format!("digest:{}", in_one_word(id.id.split(':').next().unwrap_or_default())),
            "sasl" => format!("sasl:{}", in_one_word(&id.id)),
            scheme => scheme.to_owned(),
        });
        let text = shown.collect::<Vec<_>>().join(" ");
        self.keep(&text)
    }

    pub(super) fn keep(&mut self, text: &str) -> Name {
        if text.is_empty() {
            return Name(0);
        }
        let text = &text[..text.floor_char_boundary(LONGEST)];
        match self.0.iter().position(|known| **known == *text) {
            Some(place) => Name(place as u16 + 1),
            None if self.0.len() < KEPT => {
                self.0.push(text.into());
                Name(self.0.len() as u16)
            }
            None => Name::MANY,
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.len() == KEPT
    }

    pub(super) fn all(&self) -> &[Box<str>] {
        &self.0
    }

    pub(super) fn text(&self, name: Name) -> Option<&str> {
        let place = usize::from(name.0).checked_sub(1)?;
        Some(self.0.get(place).map_or(MANY, |text| text))
    }
}

/// Sanitizes a client-chosen user name, so that it cannot imitate another identity, start a new line or control a
/// terminal.
fn in_one_word(user: &str) -> String {
    user.replace(|c: char| c.is_control() || c.is_whitespace(), "?")
}

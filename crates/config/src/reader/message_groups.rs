//! Merges identical messages about several settings into one.

use crate::reader::Origin;

/// Settings grouped by the message that applies to them.
#[derive(Debug, Default)]
pub(crate) struct MessageGroups(Vec<Group>);

#[derive(Debug)]
struct Group {
    text: String,
    /// Origin and display name of each setting.
    settings: Vec<(Origin, String)>,
}

impl MessageGroups {
    /// Adds a setting to the group with the same `text` and the same file.
    pub fn add(&mut self, origin: Origin, name: String, text: String) {
        let is_same = |group: &&mut Group| group.text == text && group.settings[0].0.is_same_file(origin);
        match self.0.iter_mut().find(is_same) {
            Some(group) => group.settings.push((origin, name)),
            None => self.0.push(Group { text, settings: vec![(origin, name)] }),
        }
    }

    /// Returns one sentence per group, with the origin of its first setting. The verb, `one` or `many`, joins the names
    /// and the text.
    pub(crate) fn sentences(self, one: &str, many: &str) -> Vec<(Origin, String)> {
        let sentence = |Group { text, mut settings }: Group| {
            settings.sort();
            let first = settings[0].0;
            let verb = if settings.len() == 1 { one } else { many };
            let names: Vec<String> = settings
                .into_iter()
                .map(|(origin, name)| match origin.line().filter(|_| origin != first) {
                    Some(line) => format!("{name} (line {line})"),
                    None => name,
                })
                .collect();
            let names = match names.split_last() {
                Some((last, others)) if !others.is_empty() => format!("{} and {last}", others.join(", ")),
                _ => names.concat(),
            };
            (first, format!("{names} {verb}{text}"))
        };
        self.0.into_iter().map(sentence).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identical_messages_are_merged() {
        let mut alike = MessageGroups::default();
        for (line, name, text) in [(7, "c", "x"), (2, "a", "x"), (3, "b", "x"), (4, "d", "y")] {
            alike.add(Origin::Line(line), name.to_owned(), text.to_owned());
        }
        alike.add(Origin::Dynamic(1), "e".to_owned(), "x".to_owned());
        let expected = [
            (Origin::Line(2), "a, b (line 3) and c (line 7) are x"),
            (Origin::Line(4), "d is y"),
            (Origin::Dynamic(1), "e is x"),
        ];
        assert_eq!(alike.sentences("is ", "are "), expected.map(|(origin, text)| (origin, text.to_owned())));
    }
}

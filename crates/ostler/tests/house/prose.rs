//! Counts habits that make comments hard to read: opening with a fragment such as "What the log says", frequent "what", and persons
//! in place of threads and servers. The limits are near the figures of redb, ripgrep, openraft, etcd/raft and TigerBeetle.
//!
//! The counts only indicate a problem. Rewrite the sentence instead of replacing the counted word.

use super::{read, shown, sources};

const FRAGMENT_OPENERS: [&str; 5] = ["What", "Who", "Whom", "Whose", "How"];
const PERSONS: [&str; 9] =
    ["whoever", "somebody", "nobody", "anybody", "everybody", "he", "his", "him", "himself"];

/// Limits for the whole workspace. Fragments are per 1,000 comments, "what" is per 10,000 words.
const MAX_FRAGMENTS: usize = 5;
const MAX_WHAT: usize = 6;
const MAX_PERSONS: usize = 3;

/// The prose of each comment in a source file, with its line number. Code and quotations are left out.
fn comments(source: &str) -> Vec<(usize, String)> {
    let mut comments: Vec<(usize, String)> = Vec::new();
    let (mut in_comment, mut in_example) = (false, false);
    for (index, line) in source.lines().enumerate() {
        let Some(text) = line.trim_start().strip_prefix("//") else {
            (in_comment, in_example) = (false, false);
            continue;
        };
        if !std::mem::replace(&mut in_comment, true) {
            comments.push((index + 1, String::new()));
        }
        if text.contains("```") {
            in_example = !in_example;
        } else if !in_example {
            comments.last_mut().unwrap().1.extend([" ", text.trim_start_matches(['/', '!'])]);
        }
    }
    let prose = |text: String| text.split(['`', '"']).step_by(2).collect::<Vec<_>>().join(" _ ");
    comments.into_iter().map(|(line, text)| (line, prose(text))).collect()
}

/// The locations of each habit, and the amount of text that was read.
#[derive(Default)]
struct Habits {
    fragments: Vec<String>,
    what: Vec<String>,
    persons: Vec<String>,
    comments: usize,
    words: usize,
}

impl Habits {
    fn count(&mut self, file: &str, source: &str) {
        for (line, text) in comments(source) {
            self.comments += 1;
            let words =
                text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty());
            for (position, word) in words.enumerate() {
                self.words += 1;
                for (found, is_habit) in [
                    (&mut self.fragments, position == 0 && FRAGMENT_OPENERS.contains(&word)),
                    (&mut self.what, word.eq_ignore_ascii_case("what")),
                    (&mut self.persons, PERSONS.iter().any(|person| word.eq_ignore_ascii_case(person))),
                ] {
                    found.extend(is_habit.then(|| format!("{file}:{line}")));
                }
            }
        }
    }
}

#[test]
fn comments_are_in_technical_english() {
    let mut habits = Habits::default();
    for path in sources() {
        habits.count(&shown(&path), &read(&path));
    }
    let Habits { fragments, what, persons, comments, words } = habits;
    assert!(comments > 10_000, "only {comments} comments found");
    assert!(fragments.len() * 1_000 <= MAX_FRAGMENTS * comments, "opening fragments: {fragments:#?}");
    assert!(what.len() * 10_000 <= MAX_WHAT * words, "too many \"what\": {what:#?}");
    assert!(persons.len() <= MAX_PERSONS, "persons: {persons:#?}");
}

#[test]
fn habits_are_counted_in_prose_only() {
    let source = "/// What nobody\n/// knows.\nfn what() {}\n/// Returns `what`, or \"nobody\".\n/// ```\n/// nobody();\n/// ```";
    let mut habits = Habits::default();
    habits.count("f", source);
    assert_eq!(habits.comments, 2);
    assert_eq!([habits.fragments, habits.what, habits.persons], [["f:1"]; 3]);
}

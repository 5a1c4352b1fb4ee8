//! Completions of the word under the cursor: commands, options and znodes.

use std::time::Duration;

use clap::CommandFactory;
use ostler_client::Client;
use rustyline::completion::Pair;
use tokio::time::timeout;

use super::commands::Line;

/// Timeout for fetching completions from the server.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the sorted names of a znode's children, or `None` on an error or timeout.
pub(super) async fn children(client: &Client, path: &str) -> Option<Vec<String>> {
    let (mut names, _) = timeout(COMPLETION_TIMEOUT, client.get_children(path)).await.ok()?.ok()?;
    names.sort();
    Some(names)
}

/// The start of the last word in `line`, and its completions. `children` gives the names below a znode.
pub(super) fn complete(line: &str, children: impl FnOnce(&str) -> Option<Vec<String>>) -> (usize, Vec<Pair>) {
    let start = line.rfind(char::is_whitespace).map_or(0, |at| at + 1);
    let word = &line[start..];
    let line_of_words = Line::command();
    // Descend into subcommands.
    let (mut command, mut has_arguments) = (&line_of_words, false);
    for before in line[..start].split_whitespace().skip_while(|word| *word == "help") {
        let Some(below) = command.find_subcommand(before) else {
            has_arguments = true;
            break;
        };
        command = below;
    }
    let candidates = if word.starts_with('-') {
        let options: Vec<_> =
            command.get_arguments().filter(|option| option.get_long() != Some("json")).collect();
        let short = options.iter().filter_map(|option| Some(format!("-{}", option.get_short()?)));
        let long = options.iter().filter_map(|option| Some(format!("--{}", option.get_long()?)));
        plain(short.chain(long).chain(["--json".to_owned()]), word)
    } else if command.has_subcommands() && !has_arguments {
        let names = command.get_subcommands().map(|command| command.get_name().to_owned());
        plain(names.chain(["help".to_owned()]), word)
    } else {
        znodes(word, children)
    };
    (start, candidates)
}

fn plain(names: impl Iterator<Item = String>, word: &str) -> Vec<Pair> {
    // Append a space for the next word.
    let pair = |name: String| Pair { replacement: format!("{name} "), display: name };
    names.filter(|name| name.starts_with(word)).map(pair).collect()
}

/// Only absolute paths are completed. An opening quotation mark stays, and one is added where it is needed.
fn znodes(word: &str, children: impl FnOnce(&str) -> Option<Vec<String>>) -> Vec<Pair> {
    let quote = if word.starts_with(['"', '\'']) { &word[..1] } else { "" };
    let path = &word[quote.len()..];
    let Some((parent, beginning)) = path.rsplit_once('/').filter(|_| path.starts_with('/')) else {
        return Vec::new();
    };
    let names = children(if parent.is_empty() { "/" } else { parent }).unwrap_or_default();
    let pair = |name: String| {
        let needs_quotes = quote.is_empty() && name.contains(char::is_whitespace);
        let quote = if needs_quotes { "\"" } else { quote };
        let replacement = format!("{quote}{parent}/{name}{}", if needs_quotes { "\"" } else { "" });
        Pair { display: name, replacement }
    };
    names.into_iter().filter(|name| name.starts_with(beginning)).map(pair).collect()
}

#[cfg(test)]
mod tests {
    /// Start and replacements, in a tree where /app has three children.
    fn complete(line: &str) -> (usize, Vec<String>) {
        let names = |parent: &str| {
            let names: &[&str] = match parent {
                "/" => &["app", "zookeeper"],
                "/app" => &["a b", "alpha", "beta"],
                _ => return None,
            };
            Some(names.iter().map(|&name| name.to_owned()).collect())
        };
        let (start, pairs) = super::complete(line, names);
        (start, pairs.into_iter().map(|pair| pair.replacement).collect())
    }

    #[test]
    fn commands_options_and_znodes() {
        assert_eq!(complete("getE"), (0, vec!["getEphemerals ".to_owned()]));
        assert_eq!(complete("help rem").1, ["removewatches "]);
        assert_eq!(complete("session ").1, ["explain ", "list ", "kill ", "help "]);
        assert_eq!(complete("help session k"), (13, vec!["kill ".to_owned()]));
        assert!(complete("ls -").1.contains(&"-R ".to_owned()));
        assert_eq!(complete("find --na").1, ["--name "]);
        assert_eq!(complete("ls /"), (3, vec!["/app".to_owned(), "/zookeeper".to_owned()]));
        assert_eq!(complete("get -s /app/al"), (7, vec!["/app/alpha".to_owned()]));
        assert_eq!(complete("get /app/a").1, ["\"/app/a b\"", "/app/alpha"]);
        assert_eq!(complete("get '/app/b").1, ["'/app/beta"]);
        for nothing in ["get /none/", "get app", "get ", "nonsense -"] {
            assert!(complete(nothing).1.iter().all(|word| word == "--json "), "{nothing}");
        }
    }
}

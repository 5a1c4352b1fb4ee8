//! Checks that every ZooKeeper setting is classified, and that `docs/reference/settings.md` matches the table.

use std::fmt::Write;
use std::path::PathBuf;
use std::{env, fs};

use ostler_server::config::{Class, Overrides, Setting, find, parse, sections};

/// The names of ZooKeeper's settings.
const REFERENCE: &str = include_str!("../reference_keys.txt");

const BEGIN: &str = "<!-- settings: generated from crates/config/src/table, do not edit -->\n";
const END: &str = "<!-- end of settings -->\n";

fn reference_keys() -> impl Iterator<Item = &'static str> {
    REFERENCE.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

#[test]
fn every_setting_of_the_reference_has_a_class_of_its_own() {
    let many = ["server.*", "group.*", "weight.*", "authProvider.*", "superUser.*", "metricsProvider.*"];
    assert!(reference_keys().count() > 250);
    for key in reference_keys() {
        for key in [key.to_owned(), format!("zookeeper.{key}")] {
            let row = find(&key).unwrap_or_else(|| panic!("{key} is unknown"));
            assert!(
                row.prefix().is_none() || many.contains(&row.name),
                "{key} is only caught by {}",
                row.name
            );
        }
    }
}

#[test]
fn zookeepers_own_defaults_are_never_refused() {
    for row in sections().flat_map(|(_, rows)| rows) {
        // Any TLS setting implies that TLS is intended, regardless of its value.
        if row.default.starts_with('(') || row.name.starts_with("ssl.") {
            continue;
        }
        let key = row.name.replace('*', "1");
        let text = format!("dataDir=/d\nclientPort=2181\n{key}={}\n", row.default);
        if let Err(error) = parse("zoo.cfg", text.as_bytes(), &Overrides::default()) {
            panic!("{error}");
        }
    }
}

/// Formats an honoured setting as a table row.
fn row(setting: &Setting) -> String {
    let Setting { aliases, default, unit, effect, name, .. } = setting;
    let names = std::iter::once(name).chain(*aliases).map(|name| format!("`{name}`")).collect::<Vec<_>>();
    let default = if default.starts_with('(') { (*default).to_owned() } else { format!("`{default}`") };
    format!("| {} | {default} | {unit} | {effect} |\n", names.join(", "))
}

/// Settings that are ignored or refused for the same reason.
struct Group {
    reason: String,
    names: Vec<String>,
}

/// Adds a setting to the group with the same reason. `note` follows its name.
fn add(groups: &mut Vec<Group>, reason: String, setting: &Setting, note: &str) {
    let names = std::iter::once(&setting.name).chain(setting.aliases);
    let names = names.map(|name| format!("`{name}`{note}"));
    match groups.iter_mut().find(|group| group.reason == reason) {
        Some(group) => group.names.extend(names),
        None => groups.push(Group { reason, names: names.collect() }),
    }
}

/// Capitalizes `text` and adds a full stop.
fn sentence(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).collect::<String>()
        + "."
}

fn write_groups(text: &mut String, groups: &[Group]) {
    for Group { reason, names } in groups {
        let _ = writeln!(text, "| {} | {reason} |", names.join(", "));
    }
}

fn generated() -> String {
    let mut text = format!("{BEGIN}\n## Supported settings\n");
    let (mut without_effect, mut refused) = (Vec::new(), Vec::new());
    for (heading, rows) in sections() {
        let _ =
            write!(text, "\n### {heading}\n\n| setting | default | value | meaning |\n|---|---|---|---|\n");
        for setting in rows {
            match setting.class {
                Class::Honoured => text += &row(setting),
                Class::NoEffect(reason) => add(&mut without_effect, reason.to_owned(), setting, ""),
                Class::Refused { why, instead, harmless } => {
                    let accepted: Vec<_> =
                        harmless.iter().filter(|value| !value.is_empty()).copied().collect();
                    let accepted = match accepted.as_slice() {
                        [] => String::new(),
                        values => format!(" ({})", values.join(", ")),
                    };
                    let reason = format!("{} {}", sentence(why), sentence(instead));
                    add(&mut refused, reason, setting, &accepted);
                }
            }
        }
    }
    text += "\n## Settings without effect\n\n| settings | reason |\n|---|---|\n";
    write_groups(&mut text, &without_effect);
    text += "\n## Refused settings\n\nA value in parentheses leaves the feature off, and is accepted.\n";
    text += "\n| settings | reason and alternative |\n|---|---|\n";
    write_groups(&mut text, &refused);
    text + "\n" + END
}

#[test]
fn the_documentation_lists_every_setting() {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/settings.md");
    let document = fs::read_to_string(&path).expect("docs/reference/settings.md is part of the repository");
    let document = document.replace("\r\n", "\n");
    let (before, rest) = document
        .split_once(BEGIN)
        .expect("docs/reference/settings.md has the line that begins the generated part");
    let (_, after) =
        rest.split_once(END).expect("docs/reference/settings.md has the line that ends the generated part");
    let expected = format!("{before}{}{after}", generated());
    if env::var_os("UPDATE_DOCS").is_some() {
        fs::write(&path, &expected).expect("docs/reference/settings.md can be written");
    } else {
        assert!(
            document == expected,
            "docs/reference/settings.md is behind the table of settings: run `UPDATE_DOCS=1 cargo test --workspace \
             --test server settings_documented`"
        );
    }
    for key in reference_keys() {
        let name = find(key).expect("checked above").name;
        assert!(expected.contains(&format!("`{name}`")), "{name}");
    }
}

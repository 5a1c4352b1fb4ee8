//! Checks that the top-level modules of the server's crates, the folders of the frontend and the parts of the core import each other in one direction.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::{code, crate_directory, files, has_word, read};

/// Crates whose top-level modules form no import cycle.
const LAYERED: [&str; 10] =
    ["engine", "move", "platform", "backup", "config", "peers", "datadir", "runtime", "admin", "server"];
/// Stands for the items that `lib.rs` defines itself.
const ROOT: &str = "lib";
/// The modules of `engine::frontend`. Each imports only from earlier ones. Those before `lock` hold the parts.
const FRONTEND: [&str; 11] = [
    "request",
    "connection",
    "stats",
    "limits",
    "session",
    "extensions",
    "lock",
    "read",
    "write",
    "dispatch",
    "leak_check",
];
/// The exceptions: files whose types hold the state of a later module.
const HOLDS_LATER_STATE: [(&str, &[&str]); 3] = [
    ("connection", &["extensions", "limits", "session", "stats"]),
    ("request", &["read"]),
    ("request/decoder", &["read"]),
];

pub type Imports = BTreeMap<String, BTreeSet<String>>;

/// The module path and the code of each source file of a crate, without tests.
pub fn modules_of(name: &str) -> Vec<(Vec<String>, String)> {
    let source = crate_directory(name).join("src");
    let module = |file: &Path| {
        let path = file.strip_prefix(&source).unwrap().with_extension("");
        let path: Vec<String> =
            path.iter().map(|part| part.to_str().unwrap().to_owned()).filter(|part| part != "mod").collect();
        let is_test = path.iter().any(|part| part.ends_with("tests") || part == "testing");
        (!is_test).then(|| (path, code(&read(file)).map(|(_, line)| line).collect::<Vec<_>>().join("\n")))
    };
    files(&source, "rs").iter().filter_map(|file| module(file)).collect()
}

fn first_name(text: &str) -> &str {
    text.trim_start().split(|c: char| !c.is_alphanumeric() && c != '_' && c != '*').next().unwrap()
}

/// The first segments of the path or `use` tree at the start of `text`: `a` and `d` for `{a::{b, c}, d}`.
fn first_segments(text: &str) -> Vec<&str> {
    if !text.starts_with('{') {
        return vec![first_name(text)];
    }
    let (mut segments, mut depth) = (Vec::new(), 0);
    for (at, c) in text.char_indices() {
        depth += i32::from(c == '{') - i32::from(c == '}');
        match (depth, c) {
            (0, _) => break,
            (1, '{' | ',') => segments.push(first_name(&text[at + 1..])),
            _ => {}
        }
    }
    segments.retain(|segment| !segment.is_empty());
    segments
}

/// The top-level modules that each top-level module imports. An item that `lib.rs` re-exports counts for its own module.
pub fn imports(modules: &[(Vec<String>, String)]) -> Imports {
    let top_level: BTreeSet<&str> = modules.iter().map(|(path, _)| &*path[0]).collect();
    let root = &modules.iter().find(|(path, _)| path[0] == ROOT).expect("a library").1;
    let (reexports, root_code): (Vec<&str>, Vec<&str>) =
        root.split(';').partition(|statement| has_word(statement, "use") && !statement.contains("fn "));
    let owner = |name: &str| -> String {
        let mut trees = reexports.iter().filter_map(|statement| Some(statement.split_once("use ")?.1));
        let tree = trees.find(|tree| has_word(tree, name));
        let module =
            tree.map(|tree| first_name(tree.trim_start_matches("self::").trim_start_matches("crate::")));
        top_level.get(name).copied().or(module).unwrap_or(ROOT).to_owned()
    };

    let mut imports = Imports::new();
    for (path, text) in modules {
        let imported = imports.entry(path[0].clone()).or_default();
        for prefix in ["crate::".to_owned(), "super::".repeat(path.len())] {
            let names = text.split(&prefix).skip(1).flat_map(first_segments);
            imported.extend(names.map(owner));
        }
        if path[0] == ROOT {
            let statements = root_code.iter().filter(|statement| !has_word(statement, "mod"));
            let words = statements.flat_map(|text| text.split(|c: char| !c.is_alphanumeric() && c != '_'));
            *imported = words.filter(|word| !word.is_empty()).map(owner).collect();
        }
        imported.remove(&path[0]);
    }
    imports
}

/// The modules that lie on a cycle or between two cycles, with their imports.
pub fn cyclic_part(mut imports: Imports) -> Imports {
    loop {
        let before = imports.clone();
        imports.retain(|module, imported| {
            imported.retain(|other| before.contains_key(other));
            !imported.is_empty() && before.values().any(|others| others.contains(module))
        });
        if imports == before {
            return imports;
        }
    }
}

#[test]
fn top_level_modules_form_no_import_cycle() {
    for name in LAYERED {
        let imports = imports(&modules_of(name));
        assert!(imports.values().any(|imported| !imported.is_empty()), "no imports found in `{name}`");
        assert_eq!(cyclic_part(imports), Imports::new(), "import cycle in `{name}`");
    }
}

#[test]
fn folders_of_the_frontend_import_in_one_direction() {
    let rank = |name: &str| FRONTEND.iter().position(|module| *module == name);
    let mut backwards = Imports::new();
    for (path, text) in
        modules_of("engine").iter().filter(|(path, _)| path[0] == "frontend" && path.len() > 1)
    {
        let own = rank(&path[1]).unwrap_or_else(|| panic!("`frontend::{}` belongs in a folder", path[1]));
        for prefix in ["crate::frontend::".to_owned(), "super::".repeat(path.len() - 1)] {
            let names = text.split(&prefix).skip(1).flat_map(first_segments);
            for later in names.filter(|name| rank(name) > Some(own)) {
                backwards.entry(path[1..].join("/")).or_default().insert(later.to_owned());
            }
        }
    }
    let allowed = HOLDS_LATER_STATE
        .map(|(file, later)| (file.to_owned(), later.iter().map(|&name| name.to_owned()).collect()));
    assert_eq!(backwards, Imports::from(allowed));
}

#[test]
fn parts_of_the_frontend_never_name_it() {
    let folders = FRONTEND.split(|&name| name == "lock").next().unwrap();
    let is_part =
        |path: &[String]| path[0] == "frontend" && path.get(1).is_some_and(|name| folders.contains(&&**name));
    let parts: Vec<_> = modules_of("engine").into_iter().filter(|(path, _)| is_part(path)).collect();
    assert!(parts.iter().any(|(_, text)| has_word(text, "SessionState")), "no parts found");
    for (path, text) in parts {
        assert!(
            !has_word(&text, "Frontend"),
            "`{}` names `Frontend`: pass it what it needs",
            path.join("::")
        );
    }
}

#[test]
fn parts_of_the_core_never_name_it_and_form_no_import_cycle() {
    let mut imports = Imports::new();
    // The leak check is test support, which has to list the fields of `Core`.
    let is_part = |path: &[String]| path[0] == "core" && path.get(1).is_some_and(|name| name != "leak_check");
    for (path, text) in modules_of("engine").iter().filter(|(path, _)| is_part(path)) {
        assert!(!has_word(text, "Core"), "`{}` names `Core`: pass it what it needs", path.join("::"));
        for prefix in ["crate::core::".to_owned(), "super::".repeat(path.len() - 1)] {
            let names = text.split(&prefix).skip(1).flat_map(first_segments).filter(|name| *name != path[1]);
            imports.entry(path[1].clone()).or_default().extend(names.map(str::to_owned));
        }
    }
    assert!(imports["role"].contains("reconfiguration"), "no imports found");
    assert_eq!(cyclic_part(imports), Imports::new());
}

#[test]
fn the_cursor_and_the_outbox_never_name_their_owners() {
    let modules = modules_of("engine");
    for part in ["cursor", "outbox"] {
        let (_, text) = modules.iter().find(|(path, _)| path[..] == ["replica", part]).unwrap();
        assert!(!has_word(text, "Core") && !has_word(text, "Replica"), "pass `{part}` what it needs");
    }
}

#[test]
fn import_cycles_are_detected() {
    for (code_of_b, is_cycle) in [
        ("use crate::c::C;", false),
        ("use super::A;", false),
        ("use crate::a::A;", true),
        ("use crate::{c::{C, D}, a};", true),
        ("use super::super::a::A;", true),
        ("fn f(_: crate::A) {}", true),
        ("use crate::start;", true),
    ] {
        let modules = [
            ("lib", "mod a;\nmod b;\nmod c;\npub use a::A;\npub fn start() -> A { A::new() }"),
            ("a", "use super::b::inner::B;"),
            ("b/inner", code_of_b),
            ("c", ""),
        ];
        let modules =
            modules.map(|(path, code)| (path.split('/').map(str::to_owned).collect(), code.to_owned()));
        assert_eq!(!cyclic_part(imports(&modules)).is_empty(), is_cycle, "{code_of_b}");
    }
}

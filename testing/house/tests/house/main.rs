//! Checks the conventions of the repository: dependencies between crates, modules and libraries, the purity of some crates, sizes,
//! and the references in documents and comments.

mod admin;
mod checkouts;
mod modules;
mod parsers;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use toml::Table;

/// Deterministic crates: no clock, no randomness, no I/O, and no iteration order that depends on a random seed.
const PURE: [&str; 12] = [
    "types",
    "wire",
    "tree",
    "recorder",
    "watches",
    "fairness",
    "engine",
    "replication",
    "node",
    "causes",
    "reference",
    "sim",
];
/// The deterministic parts of the client, the live migration and the proxy. Random choices use a seed that the caller provides.
const PURE_PARTS: [&str; 3] =
    ["crates/client/src/machine", "crates/move/src/machine", "crates/proxy/src/machine"];
/// Crates that the tests of any crate may use.
const FOR_TESTS: [&str; 2] = ["client", "testkit"];
/// Crates that have code for the simulator and for tests behind the feature `simulation`.
const WITH_SIMULATION: [&str; 3] = ["types", "storage", "engine"];
/// Source files of a pure crate that may use the clock and threads. They report the simulator's running time and
/// panics, or test what a second thread sees. The simulated code does not see them.
const MAY_ACT: [&str; 6] = [
    "crates/engine/src/replica/tests/slices.rs",
    "testing/sim/src/main.rs",
    "testing/sim/src/rare_bugs.rs",
    "testing/sim/src/parallel.rs",
    "testing/sim/src/cpu_time.rs",
    "testing/sim/src/panics.rs",
];
/// Features of tokio that the simulator may use: a scheduler, and timers whose clock it moves. No sockets, files or
/// signals.
const SIMULATED_TOKIO: [&str; 4] = ["macros", "rt", "test-util", "time"];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().unwrap()
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The product's crates, and the crates for tests and measurements.
fn crate_groups() -> [PathBuf; 2] {
    ["crates", "testing"].map(|group| root().join(group))
}

/// The Rust files of all crates.
fn sources() -> Vec<PathBuf> {
    crate_groups().iter().flat_map(|group| files(group, "rs")).collect()
}

/// The directory of the crate with this name.
fn crate_directory(name: &str) -> PathBuf {
    let directories = crate_groups().map(|group| group.join(name));
    directories
        .into_iter()
        .find(|directory| directory.exists())
        .unwrap_or_else(|| panic!("there is no crate {name}"))
}

/// Every file below `directory` whose name ends in `.extension`.
fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut waiting = vec![directory.to_owned()];
    while let Some(directory) = waiting.pop() {
        for entry in std::fs::read_dir(&directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                waiting.push(path);
            } else if path.extension().is_some_and(|found| found == extension) {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

/// The path of a file from the root, for messages.
fn shown(path: &Path) -> String {
    path.strip_prefix(root()).unwrap_or(path).display().to_string()
}

/// The features that a manifest enables for a dependency.
fn enabled_features(dependency: &toml::Value) -> Vec<&str> {
    let features = dependency.get("features").and_then(toml::Value::as_array);
    features.into_iter().flatten().filter_map(toml::Value::as_str).collect()
}

/// Returns whether a feature, with or without its crate, is `simulation`, or `testing`, which may enable it.
fn is_test_only(feature: &str) -> bool {
    matches!(feature.rsplit('/').next(), Some("simulation" | "testing"))
}

/// Lists the ways in which a manifest could enable the feature `simulation` outside tests, the fuzz targets and the
/// simulator.
fn simulation_leaks(name: &str, manifest: &Table) -> Vec<String> {
    let table = |key: &str| manifest.get(key).and_then(toml::Value::as_table).into_iter().flatten();
    let mut leaks = Vec::new();
    for (key, dependency) in table("dependencies").filter(|_| !["sim", "fuzz"].contains(&name)) {
        if key == "ostler-sim" || enabled_features(dependency).into_iter().any(is_test_only) {
            leaks.push(format!("{name} enables `simulation` through its dependency {key}"));
        }
    }
    for (feature, enabled) in table("features") {
        let mut enabled = enabled.as_array().into_iter().flatten().filter_map(toml::Value::as_str);
        if feature != "testing" && enabled.any(is_test_only) {
            leaks.push(format!("{name} enables `simulation` through its feature {feature}"));
        } else if feature == "simulation" && !WITH_SIMULATION.contains(&name) {
            leaks.push(format!("{name} has an unexpected feature `simulation`"));
        }
    }
    leaks
}

#[test]
fn the_binary_cannot_get_the_simulation_feature() {
    for Manifest { name, .. } in manifests() {
        assert_eq!(simulation_leaks(&name, &read_manifest(&crate_directory(&name))), [""; 0]);
    }
    // The crates inherit the features of `[workspace.dependencies]`.
    assert_eq!(
        simulation_leaks("workspace", read_manifest(&root())["workspace"].as_table().unwrap()),
        [""; 0]
    );
    // Under another name the simulator's manifest fails, so the check sees real manifests.
    assert_eq!(
        simulation_leaks("ostler", &read_manifest(&crate_directory("sim"))).len(),
        WITH_SIMULATION.len()
    );
}

#[test]
fn leaks_of_the_simulation_feature_are_detected() {
    let line = "ostler-storage = { path = \"../storage\", features = [\"simulation\"] }";
    let dependency = format!("[dependencies]\n{line}");
    for (name, manifest, is_allowed) in [
        ("sim", dependency.as_str(), true),
        ("fuzz", &dependency, true),
        ("node", &dependency, false),
        ("node", &format!("[dev-dependencies]\n{line}"), true),
        ("ostler", "[dependencies]\nostler-sim = { path = \"../../testing/sim\" }", false),
        ("engine", "[features]\nsimulation = []", true),
        ("engine", "[features]\ndefault = [\"simulation\"]", false),
        ("engine", "[features]\nmore = [\"ostler-types/simulation\"]", false),
        ("engine", "[features]\nmore = [\"ostler-types?/simulation\"]", false),
        ("server", "[features]\nsimulation = []", false),
        ("datadir", "[features]\ntesting = [\"ostler-storage/simulation\"]", true),
        ("datadir", "[features]\ndefault = [\"testing\"]", false),
        ("server", "[dependencies]\nostler-datadir = { features = [\"testing\"] }", false),
    ] {
        let leaks = simulation_leaks(name, &manifest.parse().unwrap());
        assert_eq!(leaks.is_empty(), is_allowed, "{name}: {manifest}: {leaks:?}");
    }
}

struct Manifest {
    /// Name of the directory, which is the package's without "ostler-".
    name: String,
    dependencies: Table,
    dev_dependencies: Table,
}

/// Reads a manifest, and merges its platform-specific dependencies into the general ones.
fn read_manifest(directory: &Path) -> Table {
    let mut manifest: Table = read(&directory.join("Cargo.toml")).parse().unwrap();
    let targets = manifest.remove("target").map_or_else(Table::new, |targets| targets.try_into().unwrap());
    for (kind, dependencies) in targets.values().flat_map(|target| target.as_table().unwrap()) {
        let general = manifest.entry(kind).or_insert_with(|| Table::new().into());
        general.as_table_mut().unwrap().extend(dependencies.as_table().unwrap().clone());
    }
    manifest
}

fn manifests() -> Vec<Manifest> {
    let mut manifests = Vec::new();
    for entry in crate_groups().iter().flat_map(|group| std::fs::read_dir(group).unwrap()) {
        let directory = entry.unwrap().path();
        let name = directory.file_name().unwrap().to_str().unwrap().to_owned();
        let mut manifest = read_manifest(&directory);
        assert!(
            !manifest.contains_key("build-dependencies"),
            "{name}: [build-dependencies] is not checked yet"
        );
        let mut table = |key: &str| match manifest.remove(key) {
            Some(toml::Value::Table(table)) => table,
            Some(_) => panic!("{name}: [{key}] is no table"),
            None => Table::new(),
        };
        let dependencies = table("dependencies");
        let dev_dependencies = table("dev-dependencies");
        manifests.push(Manifest { name, dependencies, dev_dependencies });
    }
    manifests
}

fn own_crate(dependency: &str) -> Option<&str> {
    dependency.strip_prefix("ostler-")
}

/// The rows, split into cells, of the table that stands between `<!-- name -->` and `<!-- end of name -->`.
fn table_in(document: &str, name: &str) -> Vec<Vec<String>> {
    let text = read(&root().join(document));
    let (begin, end) = (format!("<!-- {name} -->"), format!("<!-- end of {name} -->"));
    let start = text.find(&begin).unwrap_or_else(|| panic!("{document} has no {begin}"));
    let stop = text.find(&end).unwrap_or_else(|| panic!("{document} has no {end}"));
    let rows = text[start..stop].lines().filter(|line| line.starts_with("| `"));
    rows.map(|row| row.trim_matches('|').split('|').map(|cell| cell.trim().to_owned()).collect()).collect()
}

/// The words between backquotes.
fn quoted(cell: &str) -> BTreeSet<String> {
    cell.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

/// The crates that each crate may name, from a column of the table in ARCHITECTURE.md.
fn edges(column: usize) -> BTreeMap<String, BTreeSet<String>> {
    let row = |row: Vec<String>| (row[0].trim_matches('`').to_owned(), quoted(&row[column]));
    table_in("ARCHITECTURE.md", "arrows").into_iter().map(row).collect()
}

#[test]
fn dependencies_between_crates_match_architecture_md() {
    let (edges, for_tests) = (edges(1), edges(2));
    let manifests = manifests();
    let crates: BTreeSet<&String> = manifests.iter().map(|manifest| &manifest.name).collect();
    assert_eq!(edges.keys().collect::<BTreeSet<_>>(), crates, "crates in ARCHITECTURE.md, crates that exist");
    for Manifest { name, dependencies, dev_dependencies } in &manifests {
        let named: BTreeSet<String> =
            dependencies.keys().filter_map(|key| own_crate(key)).map(str::to_owned).collect();
        assert_eq!(named, edges[name], "dependencies of `{name}`: manifest, ARCHITECTURE.md");
        let mut reached = named.clone();
        // A crate depends on itself to enable a feature for its integration tests.
        reached.insert(name.clone());
        reached.extend(FOR_TESTS.map(str::to_owned));
        reached.extend(for_tests[name].iter().cloned());
        let mut waiting: Vec<String> = reached.iter().cloned().collect();
        while let Some(next) = waiting.pop() {
            waiting.extend(edges[&next].iter().filter(|&far| reached.insert(far.clone())).cloned());
        }
        for dependency in dev_dependencies.keys().filter_map(|key| own_crate(key)) {
            assert!(reached.contains(dependency), "the tests of `{name}` must not use `{dependency}`");
        }
    }
}

#[test]
fn every_dependency_has_its_line_in_dependencies_md() {
    let used: BTreeSet<String> = manifests()
        .into_iter()
        .flat_map(|manifest| manifest.dependencies.into_iter().chain(manifest.dev_dependencies))
        .map(|(name, _)| name)
        .filter(|name| own_crate(name).is_none())
        .collect();
    let mut listed = BTreeSet::new();
    for row in table_in("docs/internals/dependencies.md", "dependencies") {
        assert_eq!(row.len(), 2, "{row:?}");
        assert!(!row[1].is_empty(), "{} has no reason", row[0]);
        listed.insert(row[0].trim_matches('`').to_owned());
    }
    assert_eq!(listed, used, "docs/internals/dependencies.md, the manifests");
}

#[test]
fn pure_crates_depend_on_no_io_library() {
    const ACTING: [&str; 12] = [
        "async-std",
        "chrono",
        "crossbeam-channel",
        "fastrand",
        "getrandom",
        "mio",
        "rand",
        "rustix",
        "smol",
        "socket2",
        "time",
        "tokio",
    ];
    for manifest in manifests().iter().filter(|manifest| PURE.contains(&manifest.name.as_str())) {
        for (dependency, details) in &manifest.dependencies {
            let is_simulated = manifest.name == "sim"
                && dependency == "tokio"
                && enabled_features(details) == SIMULATED_TOKIO;
            let acts = ACTING.contains(&dependency.as_str()) && !is_simulated;
            assert!(!acts, "`{}` uses {dependency}", manifest.name);
            // Their default hashers draw a seed.
            if ["hashbrown", "foldhash", "ahash"].contains(&dependency.as_str()) {
                let default = details.get("default-features").and_then(toml::Value::as_bool);
                assert_eq!(default, Some(false), "`{}`: default-features of {dependency}", manifest.name);
            }
        }
    }
}

/// The lines of a file that are neither comments nor tests, with their numbers. Tests stand last.
fn code(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let is_test_module = |rest: &str| rest.lines().nth(1).is_some_and(|line| line.ends_with("mod tests {"));
    let tests = text.match_indices("#[cfg(test)]").map(|(at, _)| at).find(|&at| is_test_module(&text[at..]));
    let lines = text[..tests.unwrap_or(text.len())].lines().enumerate().map(|(at, line)| (at + 1, line));
    lines.filter(|(_, line)| !line.trim_start().starts_with("//"))
}

/// Whether `line` has `word` between characters that cannot be part of a name.
fn has_word(line: &str, word: &str) -> bool {
    let is_name = |c: char| c.is_alphanumeric() || c == '_';
    line.match_indices(word)
        .any(|(at, _)| !line[..at].ends_with(is_name) && !line[at + word.len()..].starts_with(is_name))
}

#[test]
fn pure_crates_have_no_clock_no_randomness_and_no_seeded_map() {
    const FORBIDDEN: [&str; 10] = [
        "Instant",
        "SystemTime",
        "RandomState",
        "DefaultHasher",
        "thread_rng",
        "getrandom",
        "TcpStream",
        "std::fs",
        "std::thread",
        "std::env",
    ];
    let mut checked = 0;
    let directories = PURE.iter().map(|name| crate_directory(name).join("src"));
    for directory in directories.chain(PURE_PARTS.map(|part| root().join(part))) {
        for path in files(&directory, "rs") {
            if MAY_ACT.contains(&shown(&path).as_ref()) {
                continue;
            }
            let text = read(&path);
            let hashbrown = text.contains("use hashbrown::");
            for (at, line) in code(&text) {
                checked += 1;
                if let Some(word) = FORBIDDEN.iter().find(|word| has_word(line, word)) {
                    panic!("{}:{at} has {word}: {line}", shown(&path));
                }
                let std_map = line.contains("std::collections") || !hashbrown;
                if std_map && (has_word(line, "HashMap") || has_word(line, "HashSet")) {
                    panic!("{}:{at} has std's hash map, whose order depends on a seed: {line}", shown(&path));
                }
            }
        }
    }
    assert!(checked > 5_000, "only {checked} lines found");
}

#[test]
fn crates_for_users_can_be_published_and_others_cannot() {
    let [published, kept] = crate_groups();
    for directory in std::fs::read_dir(published).unwrap().map(|entry| entry.unwrap().path()) {
        for file in ["README.md", "LICENSE-APACHE", "LICENSE-MIT"] {
            assert!(directory.join(file).exists(), "{} has no {file}", shown(&directory));
        }
        let manifest: Table = read(&directory.join("Cargo.toml")).parse().unwrap();
        let package = manifest["package"].as_table().unwrap();
        for key in ["description", "documentation", "license", "keywords", "categories", "include"] {
            assert!(package.contains_key(key), "{}/Cargo.toml has no {key}", shown(&directory));
        }
    }
    for directory in std::fs::read_dir(kept).unwrap().map(|entry| entry.unwrap().path()) {
        let manifest: Table = read(&directory.join("Cargo.toml")).parse().unwrap();
        let publish = manifest["package"].get("publish").and_then(toml::Value::as_bool);
        assert_eq!(publish, Some(false), "{}/Cargo.toml: publish", shown(&directory));
    }
}

#[test]
fn the_features_of_release_0_2_0_exist() {
    for name in ["types", "client", "tree", "engine"] {
        assert!(read_manifest(&crate_directory(name))["features"].get("planted").is_some(), "{name}");
    }
}

#[test]
fn only_replication_names_the_raft_library() {
    for manifest in manifests() {
        let names = |table: &Table| ["raft", "raft-proto"].iter().any(|raft| table.contains_key(*raft));
        let named = names(&manifest.dependencies) || names(&manifest.dev_dependencies);
        assert_eq!(named, manifest.name == "replication", "`{}` and raft", manifest.name);
    }
}

// --- references in documents and comments ---

/// The headings of a document, to which references lead.
fn headings(document: &str) -> String {
    let text = read(&root().join(document));
    let is_heading = |line: &&str| line.starts_with('#');
    text.lines()
        .filter(is_heading)
        .map(|line| line.trim_start_matches('#').trim())
        .collect::<Vec<_>>()
        .join("\n")
}

/// The comments of a file as one text, so that a reference may run over the end of a line.
fn comments(text: &str) -> String {
    let lines = text.lines().map(str::trim_start).filter(|line| line.starts_with("//"));
    lines.map(|line| line.trim_start_matches(['/', '!', ' '])).collect::<Vec<_>>().join(" ")
}

#[test]
fn sections_that_comments_name_exist() {
    let documents = [
        ("protocol", "docs/reference/protocol.md"),
        ("semantics", "docs/reference/semantics.md"),
        ("design", "ARCHITECTURE.md"),
    ];
    let mut found = 0;
    for (word, document) in documents {
        let headings = headings(document);
        for path in sources() {
            let comments = comments(&read(&path));
            let by_path = document.starts_with("docs/").then(|| format!("`{document}`, \""));
            for opening in std::iter::once(format!("{word}, \"")).chain(by_path) {
                for (at, _) in comments.match_indices(&opening) {
                    let rest = &comments[at + opening.len()..];
                    let section = rest.split('"').next().unwrap_or_default();
                    found += 1;
                    assert!(
                        headings.lines().any(|heading| heading.starts_with(section)),
                        "{} refers to \"{section}\", which {document} has not",
                        shown(&path)
                    );
                }
            }
        }
    }
    assert!(found > 20, "only {found} references found");
}

#[test]
fn invariants_that_comments_name_exist() {
    let invariants = read(&root().join("docs/internals/invariants.md"));
    let mut found = 0;
    for path in sources() {
        let comments = comments(&read(&path));
        for (at, opening) in comments.match_indices("invariant ") {
            let number: String =
                comments[at + opening.len()..].chars().take_while(char::is_ascii_alphanumeric).collect();
            if number.starts_with(|c: char| c.is_ascii_digit()) {
                found += 1;
                assert!(
                    invariants.contains(&format!("**{number}** ")),
                    "{} refers to invariant {number}, which does not exist",
                    shown(&path)
                );
            }
        }
    }
    assert!(found > 10, "only {found} references found");
}

fn anchor_of(heading: &str) -> String {
    heading
        .to_lowercase()
        .replace(' ', "-")
        .chars()
        .filter(|&c| c.is_alphanumeric() || "-_".contains(c))
        .collect()
}

#[test]
fn links_between_documents_resolve() {
    let mut documents = files(&root().join("docs"), "md");
    for name in ["README.md", "ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md"] {
        documents.push(root().join(name));
    }
    for document in documents {
        let text = read(&document);
        for (at, _) in text.match_indices("](") {
            let link = text[at + 2..].split(')').next().unwrap_or_default();
            if link.contains("://") {
                continue;
            }
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let path = if file.is_empty() { document.clone() } else { document.parent().unwrap().join(file) };
            let exists = path.exists()
                && (anchor.is_empty()
                    || headings(&shown(&path)).lines().any(|heading| anchor_of(heading) == anchor));
            assert!(exists, "{} links to {link}, which does not exist", shown(&document));
        }
    }
}

#[test]
fn documents_that_the_code_names_exist() {
    for path in sources() {
        let text = read(&path);
        for (at, opening) in text.match_indices("docs/") {
            let is_name = |c: &char| c.is_ascii_alphanumeric() || "-/_".contains(*c);
            let name: String = text[at + opening.len()..].chars().take_while(is_name).collect();
            let rest = &text[at + opening.len() + name.len()..];
            if rest.starts_with(".md") {
                let file = root().join("docs").join(format!("{name}.md"));
                assert!(file.exists(), "{} names docs/{name}.md, which does not exist", shown(&path));
            }
        }
    }
}

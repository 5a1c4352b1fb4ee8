//! Looks for the usual traces of a second parser for a type of value that `ostler-values` has one for.

use super::{code, files, read, root, shown};

/// Parts of a line that indicate a parser, and the module to use instead.
const TRACES: [(&str, &str); 8] = [
    ("eq_ignore_ascii_case(\"true\")", "boolean"),
    ("eq_ignore_ascii_case(\"false\")", "boolean"),
    ("\"true\" =>", "boolean"),
    ("parse::<bool>", "boolean"),
    ("\"k\" =>", "size"),
    ("parse_duration", "duration"),
    ("Iso8601::PARSING", "moment"),
    ("starts_with(['#', '!'])", "properties"),
];
/// Parses `reconfig` requests when they are applied. Its rules must stay as released, or members would diverge.
const REPLICATED: &str = "crates/tree/src/membership/request.rs";
/// The names of option values that are sizes or durations.
const AMOUNTS: [&str; 6] = ["BYTES", "BYTES,...", "MIB", "MS", "SECONDS", "DAYS"];

/// Returns the module whose work `line` repeats.
fn repeated(line: &str) -> Option<&'static str> {
    let is_amount = AMOUNTS.iter().any(|name| line.contains(&format!("value_name = \"{name}\"")));
    let is_number = line.contains("value_parser!(") || line.ends_with(")]") && !line.contains("value_parser");
    let trace = TRACES.iter().find(|(trace, _)| line.contains(trace));
    trace.map(|&(_, module)| module).or((is_amount && is_number).then_some("Unit"))
}

#[test]
fn each_type_of_value_has_one_parser() {
    for path in files(&root().join("crates"), "rs") {
        let name = shown(&path);
        if name.starts_with("crates/values/") || name.contains("tests") || name == REPLICATED {
            continue;
        }
        for (at, line) in code(&read(&path)) {
            assert_eq!(repeated(line), None, "{name}:{at} must use this item of ostler_values: {line}");
        }
    }
}

#[test]
fn second_parsers_are_detected() {
    for (line, expected) in [
        (r#"let is_on = value.eq_ignore_ascii_case("true");"#, Some("boolean")),
        (r#"#[arg(long, value_name = "SECONDS", default_value = "90")]"#, Some("Unit")),
        (r#"#[arg(long, value_name = "MS", value_parser = clap::value_parser!(u32))]"#, Some("Unit")),
        (r#"#[arg(long, value_name = "MS", value_parser = Unit::Milliseconds.within(1..=9))]"#, None),
    ] {
        assert_eq!(repeated(line), expected, "{line}");
    }
}

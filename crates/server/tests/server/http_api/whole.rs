//! The resources about the whole ensemble, and the documentation.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::support::{SUPER, World};

const DOCUMENTATION: &str = include_str!("../../../../../docs/reference/http-api.md");

/// The JSON that follows each request in the documentation.
fn examples() -> BTreeMap<&'static str, Value> {
    let mut examples = BTreeMap::new();
    for part in DOCUMENTATION.split("`GET /api/v1/").skip(1) {
        let name = part.split(['`', '?']).next().unwrap();
        // A file has no example.
        let json = part.split_once("```json").and_then(|(_, rest)| rest.split_once("```"));
        if let Some((json, _)) = json {
            examples.entry(name).or_insert_with(|| serde_json::from_str(json).unwrap());
        }
    }
    examples
}

/// Returns the documented fields that the response lacks. `null` and empty lists are not compared.
fn missing(documented: &Value, given: &Value, path: &str, found: &mut Vec<String>) {
    match (documented, given) {
        (Value::Object(documented), Value::Object(given)) => {
            for (name, value) in documented {
                match given.get(name) {
                    Some(given) => missing(value, given, &format!("{path}.{name}"), found),
                    None => found.push(format!("{path}.{name}")),
                }
            }
        }
        (Value::Array(documented), Value::Array(given)) => {
            if let (Some(documented), Some(given)) = (documented.first(), given.first()) {
                missing(documented, given, &format!("{path}[0]"), found);
            }
        }
        _ => {}
    }
}

#[test]
fn the_documentation_shows_what_servers_answer() {
    let world = World::new("");
    let create = json!({ "path": "/app", "text": "{\"debug\":true}" });
    assert_eq!(world.ask("POST", "znode", &[], &create).status, 201);
    let tenant = json!({ "name": "ci", "subtree": "/ci", "limits": { "znodes": 1, "writes_per_s": 1 } });
    assert_eq!(world.ask("POST", "tenants", &[SUPER], &tenant).status, 201);
    let examples = examples();
    // Fields that are not always present.
    let optional = [
        ".backup",
        ".health.problems[0].server",
        ".largest_subtrees.subtrees[0].bytes",
        ".sessions[0].identities",
        ".quota",
        ".next",
        ".change",
        ".last_change",
        ".members[0].line",
        ".version",
        ".memory.limit_bytes",
        ".memory.limit_source",
        ".replication.snapshot_index",
        ".replication.fsync_p99_ms",
    ];
    for (target, name) in [
        ("overview", "overview"),
        ("history", "history"),
        ("events", "events"),
        ("servers/1", "servers/1"),
        ("sessions?state=all", "sessions"),
        ("losses", "losses"),
        ("znode?path=/app", "znode"),
        ("znode/changes?path=/app", "znode/changes"),
        ("znode/children?path=/", "znode/children"),
        ("znode/lock?path=/app", "znode/lock"),
        ("znode/watchers?path=/app", "znode/watchers"),
        ("znode/subtree?path=/app", "znode/subtree"),
        ("search?text=app", "search"),
        ("hot", "hot"),
        ("load", "load"),
        ("members", "members"),
        ("tenants", "tenants"),
        ("whoami", "whoami"),
    ] {
        let answer = world.get(target, &[SUPER]);
        let mut found = Vec::new();
        missing(examples.get(name).expect(name), &answer, "", &mut found);
        found.retain(|field| !optional.contains(&&**field));
        assert_eq!(found, [""; 0], "{target} lacks documented fields: {answer:#}");
    }
}

#[test]
fn a_server_alone_is_an_ensemble_of_one() {
    let world = World::new("");
    let overview = world.get("overview", &[]);
    assert_eq!(overview["health"]["summary"], json!("Healthy: the server is up."), "{overview:#}");
    assert_eq!(overview["members"][0]["mode"], json!("standalone"));
    let members = world.get("members", &[SUPER]);
    assert_eq!(members["may_change"], json!(false));
    assert!(members["why_not"].as_str().unwrap().starts_with("The server is standalone"), "{members}");
    let hot = world.get("hot", &[SUPER]);
    assert_eq!(hot["largest_subtrees"]["subtrees"][0]["path"], json!("/"), "{hot}");
    for (target, status) in [("nothing", 404), ("overview/x", 404), ("overview?x=1", 400), ("login", 405)] {
        assert_eq!(world.refusal("GET", target, &[], &Value::Null).0, status, "{target}");
    }
    assert_eq!(world.ask("HEAD", "overview", &[], &Value::Null).body, b"");
}

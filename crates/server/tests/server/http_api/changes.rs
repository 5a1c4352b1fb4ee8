//! The change history over HTTP.

use serde_json::{Value, json};

use super::support::{SUPER, World};

fn create(world: &World, path: &str) {
    assert_eq!(world.ask("POST", "znode", &[], &json!({ "path": path })).status, 201);
}

/// Returns `KIND PATH` of each change.
fn listed(page: &Value) -> Vec<String> {
    let line =
        |change: &Value| format!("{} {}", change["kind"].as_str().unwrap(), change["path"].as_str().unwrap());
    page["changes"].as_array().unwrap().iter().map(line).collect()
}

#[test]
fn changes_are_listed_in_pages_for_those_who_may_read_them() {
    let world = World::new("");
    create(&world, "/a");
    let acl = json!([{ "scheme": "digest", "id": "anna:hash", "perms": "r" }]);
    assert_eq!(world.ask("POST", "znode", &[], &json!({ "path": "/a/secret", "acl": acl })).status, 201);
    assert_eq!(world.ask("DELETE", "znode", &[SUPER], &json!({ "path": "/a/secret" })).status, 200);

    assert_eq!(listed(&world.get("znode/changes?path=/a&scope=subtree", &[])), ["created /a"]);
    let target = "znode/changes?path=/a&scope=subtree&order=newest&limit=2";
    let first = world.get(target, &[SUPER]);
    assert_eq!(listed(&first), ["deleted /a/secret", "created /a/secret"]);
    let identities = first["changes"][0]["author"]["identities"].as_array().unwrap();
    assert!(identities.contains(&json!({ "scheme": "digest", "id": "super" })), "{first}");
    let second = world.get(&format!("{target}&after={}", first["next"].as_str().unwrap()), &[SUPER]);
    assert_eq!((listed(&second), &second["next"]), (vec!["created /a".to_owned()], &Value::Null));
}

#[test]
fn a_request_waits_for_the_next_change_of_its_path() {
    let world = World::new("");
    let empty = world.get("znode/changes?path=/a&wait_ms=1", &[]);
    assert_eq!(listed(&empty), [""; 0]);
    let target = format!("znode/changes?path=/a&wait_ms=30000&after={}", empty["next"].as_str().unwrap());
    std::thread::scope(|scope| {
        // More requests wait than the API has threads.
        let followers: Vec<_> = (0..10).map(|_| scope.spawn(|| world.get(&target, &[]))).collect();
        for path in ["/other", "/another", "/a"] {
            create(&world, path);
        }
        for follower in followers {
            assert_eq!(listed(&follower.join().unwrap()), ["created /a"]);
        }
    });
}

#[test]
fn a_request_that_the_history_cannot_answer_is_an_error() {
    let world = World::new("ostler.changeHistorySize=2K");
    for name in ["a", "b", "c"] {
        create(&world, &format!("/{}", name.repeat(1_000)));
    }
    let refusal = |world: &World, more| {
        world.refusal("GET", &format!("znode/changes?path=/&{more}"), &[], &Value::Null)
    };
    for (more, status, code) in [
        ("after=0x0", 410, "history_gap"),
        ("after=0x7fffffffffffffff", 409, "zxid_ahead"),
        ("after=0x5-1-1", 409, "foreign_cursor"),
        ("after=5", 400, "bad_request"),
        ("order=newest&wait_ms=5", 400, "bad_request"),
    ] {
        assert_eq!(refusal(&world, more), (status, code.to_owned()), "{more}");
    }
    assert_eq!(refusal(&World::new("ostler.changeHistorySize=0"), ""), (404, "history_disabled".to_owned()));
}

#[test]
fn authors_and_the_search_for_a_deletion_need_an_administrator() {
    let world = World::new("");
    create(&world, "/a");
    assert_eq!(world.ask("DELETE", "znode", &[], &json!({ "path": "/a" })).status, 200);
    let identities =
        |headers| world.get("znode/changes?path=/a", headers)["changes"][0]["author"]["identities"].clone();
    assert_eq!(
        (identities(&[]), identities(&[SUPER])),
        (json!([]), json!([{ "scheme": "ip", "id": "127.0.0.1" }]))
    );

    assert_eq!(world.refusal("GET", "znode/deletion?path=/a", &[], &Value::Null).0, 401);
    assert_eq!(world.refusal("GET", "znode/deletion?path=/", &[SUPER], &Value::Null).0, 400);
    let mut polls = std::iter::repeat_with(|| world.get("znode/deletion?path=/a", &[SUPER]));
    let answer = polls.find(|answer| answer["state"] != "searching").unwrap();
    assert_eq!(answer["deletion"]["source"], "memory", "{answer:#}");
    assert!(answer["restore_command"].as_str().unwrap().contains(" /a --from "), "{answer:#}");
}

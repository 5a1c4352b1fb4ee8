//! Znodes over HTTP.

use serde_json::{Value, json};

use super::support::{SUPER, World, encoded};

#[test]
fn names_are_only_text_whatever_they_are() {
    let world = World::new("");
    let names = ["<script>", "a b?c=d&e#f%2F+g", "...", "日本 é", "\"'\\", "x".repeat(300).as_str()]
        .map(str::to_owned);
    for name in &names {
        let path = format!("/{name}");
        let created = world.ask("POST", "znode", &[], &json!({ "path": path, "text": name }));
        assert_eq!((created.status, &created.json["path"]), (201, &json!(path)), "{created:?}");
        let znode = world.get(&format!("znode?path={}", encoded(&path)), &[]);
        assert_eq!((&znode["path"], &znode["data"]["text"]), (&json!(path), &json!(name)));
        let found = world.get(&format!("search?text={}&in=all", encoded(name)), &[]);
        assert_eq!(found["found"][0]["path"], json!(path), "{found}");
    }
    let mut expected = names.to_vec();
    expected.push("zookeeper".to_owned());
    expected.sort();
    let children = world.get("znode/children?path=/", &[]);
    let listed: Vec<&str> = children["children"]
        .as_array()
        .unwrap()
        .iter()
        .map(|child| child["name"].as_str().unwrap())
        .collect();
    assert_eq!(listed, expected);
    for name in &names {
        let deleted = world.ask("DELETE", "znode", &[], &json!({ "path": format!("/{name}") }));
        assert_eq!(deleted.json, json!({ "deleted": 1, "is_complete": true }));
    }
    for wrong in ["", "a", "/a/", "//", "/.", "/\u{1}"] {
        let target = format!("znode?path={}", encoded(wrong));
        assert_eq!(
            world.refusal("GET", &target, &[], &Value::Null),
            (400, "bad_request".to_owned()),
            "{wrong:?}"
        );
    }
}

#[test]
fn data_of_every_kind_and_length() {
    let world = World::new("");
    let create = |path: &str, more: Value| {
        let mut body = json!({ "path": path });
        body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let created = world.ask("POST", "znode", &[], &body);
        assert_eq!(created.status, 201, "{created:?}");
        created.json["path"].as_str().unwrap().to_owned()
    };
    let data = |path: &str| world.get(&format!("znode?path={path}"), &[])["data"].clone();
    create("/null", json!({}));
    create("/empty", json!({ "text": "" }));
    create("/binary", json!({ "base64": "/wA=" }));
    let long = "é".repeat(450_000);
    create("/long", json!({ "text": long }));
    assert_eq!(data("/null"), Value::Null);
    assert_eq!(data("/empty"), json!({ "bytes": 0, "text": "" }));
    assert_eq!(data("/binary"), json!({ "bytes": 2, "base64": "/wA=" }));
    let cut = data("/long");
    assert_eq!((&cut["bytes"], &cut["is_cut"]), (&json!(900_000), &json!(true)));
    assert_eq!(cut["text"].as_str().unwrap().len(), 65_536);
    assert_eq!(data("/long&most_bytes=1000000")["text"], json!(long));
    let file = world.ask("GET", "znode/data?path=/binary", &[], &Value::Null);
    assert_eq!(file.body, b"\xff\0");
    assert!(file.head.contains("content-disposition: attachment"), "{}", file.head);

    create("/box", json!({ "kind": "container" }));
    let numbered = create("/box/n-", json!({ "sequential": true }));
    assert_eq!(numbered, "/box/n-0000000000");
    create("/soon", json!({ "kind": "ttl", "ttl_ms": 600_000 }));
    assert_eq!(world.get("znode?path=/soon", &[])["ttl_ms"], json!(600_000));
    assert_eq!(world.get("znode?path=/box", &[])["kind"], json!("container"));

    let refused = |method: &str, body: Value| world.refusal(method, "znode", &[], &body);
    let too_long = "x".repeat(1_100_000);
    for (method, body, expected) in [
        ("POST", json!({ "path": "/null" }), (409, "node_exists")),
        ("POST", json!({ "path": "/no/where" }), (404, "no_node")),
        ("POST", json!({ "path": "/x", "colour": 1 }), (400, "bad_request")),
        ("POST", json!({ "path": "/x", "kind": "ttl" }), (400, "bad_request")),
        ("POST", json!({ "path": "/x", "base64": "?" }), (400, "bad_request")),
        ("POST", json!({ "path": "/x", "text": too_long }), (413, "too_large")),
        (
            "POST",
            json!({ "path": "/x", "acl": [{ "scheme": "x", "id": "y", "perms": "r" }] }),
            (400, "bad_request"),
        ),
        ("PUT", json!({ "path": "/gone", "text": "x" }), (404, "no_node")),
        ("PUT", json!({ "path": "/empty", "text": "x", "version": 7 }), (409, "bad_version")),
        ("PUT", json!({ "path": "/binary", "version": 0 }), (400, "bad_request")),
        ("DELETE", json!({ "path": "/box" }), (409, "not_empty")),
        ("DELETE", json!({ "path": "/", "recursive": true }), (400, "bad_request")),
        ("PATCH", json!({}), (405, "bad_method")),
    ] {
        let (status, code) = refused(method, body.clone());
        assert_eq!((status, &*code), expected, "{method} {:.80}", body.to_string());
    }
    let set = world.ask("PUT", "znode", &[], &json!({ "path": "/binary", "text": null }));
    assert_eq!((set.status, data("/binary")), (200, Value::Null));
    let set = world.ask("PUT", "znode", &[], &json!({ "path": "/empty", "text": "x", "version": 0 }));
    assert_eq!(set.json, json!({ "path": "/empty", "version": 1 }));
}

#[test]
fn many_children_come_in_pages_and_go_together() {
    let world = World::new("");
    let create = |path: &str| {
        let created = world.ask("POST", "znode", &[], &json!({ "path": path, "text": "12345" }));
        assert_eq!(created.status, 201, "{created:?}");
    };
    create("/q");
    (0..25).rev().for_each(|number| create(&format!("/q/item-{number:02}")));
    create("/q/other");
    create("/q/item-07/below");
    let (mut names, mut after) = (Vec::new(), String::new());
    loop {
        let page = world.get(&format!("znode/children?path=/q&prefix=item&limit=10&after={after}"), &[]);
        assert_eq!(page["total"], json!(25));
        let children = page["children"].as_array().unwrap();
        names.extend(children.iter().map(|child| child["name"].as_str().unwrap().to_owned()));
        match page["next"].as_str() {
            Some(next) => after = next.to_owned(),
            None => break,
        }
    }
    assert_eq!(names, (0..25).map(|number| format!("item-{number:02}")).collect::<Vec<_>>());

    let found = world.get("search?path=/q/item-07&text=E", &[]);
    let paths: Vec<&Value> = found["found"].as_array().unwrap().iter().map(|found| &found["path"]).collect();
    assert_eq!(paths, ["/q/item-07", "/q/item-07/below"], "{found}");

    let subtree = world.get("znode/subtree?path=/q", &[]);
    assert_eq!(
        (&subtree["znodes"], &subtree["bytes"], &subtree["is_complete"]),
        (&json!(28), &json!(140), &json!(true))
    );
    let deleted = world.ask("DELETE", "znode", &[], &json!({ "path": "/q", "recursive": true }));
    assert_eq!(deleted.json, json!({ "deleted": 28, "is_complete": true }));
    assert_eq!(world.refusal("GET", "znode?path=/q", &[], &Value::Null).1, "no_node");
}

#[test]
fn access_control_lists_decide() {
    let world = World::new("");
    let alice = ("Authorization", "digest alice:secret");
    let mine = json!({ "path": "/mine", "text": "x", "acl": [{ "scheme": "auth", "perms": "cdrwa" }] });
    assert_eq!(world.ask("POST", "znode", &[alice], &mine).status, 201);
    assert_eq!(world.refusal("GET", "znode?path=/mine", &[], &Value::Null), (401, "login_needed".to_owned()));
    let bob = ("Authorization", "digest bob:secret");
    assert_eq!(
        world.refusal("GET", "znode?path=/mine", &[bob], &Value::Null),
        (403, "not_allowed".to_owned())
    );
    let set = json!({ "path": "/mine", "text": "y" });
    assert_eq!(world.refusal("PUT", "znode", &[bob], &set), (403, "not_allowed".to_owned()));
    assert_eq!(world.get("search?text=mine", &[])["found"], json!([]));
    for who in [alice, SUPER] {
        let znode = world.get("znode?path=/mine", &[who]);
        assert_eq!(znode["may"], json!(["read", "write", "create", "delete", "admin"]));
        assert_eq!(znode["acl"][0]["scheme"], json!("digest"));
    }
    let readable = json!({ "path": "/mine", "version": 0, "acl": [{ "scheme": "world", "id": "anyone", "perms": "r" }] });
    let changed = world.ask("PUT", "znode/acl", &[alice], &readable);
    assert_eq!(changed.json, json!({ "path": "/mine", "version": 1 }), "{changed:?}");
    assert_eq!(world.get("znode?path=/mine", &[])["may"], json!(["read", "delete"]));
}

#[test]
fn a_change_applies_only_to_the_znodes_that_were_shown() {
    let world = World::new("");
    let create =
        |path: &str| assert_eq!(world.ask("POST", "znode", &[], &json!({ "path": path })).status, 201);
    let czxid = || world.get("znode?path=/a", &[])["stat"]["czxid"].clone();
    create("/a");
    let shown = czxid();
    world.ask("DELETE", "znode", &[], &json!({ "path": "/a" }));
    create("/a");
    let acl = json!([{ "scheme": "world", "id": "anyone", "perms": "cdrwa" }]);
    for (method, target, mut body) in [
        ("PUT", "znode", json!({ "path": "/a", "version": 0, "text": "x" })),
        ("PUT", "znode/acl", json!({ "path": "/a", "version": 0, "acl": acl })),
        ("DELETE", "znode", json!({ "path": "/a" })),
    ] {
        body["czxid"] = shown.clone();
        assert_eq!(world.refusal(method, target, &[], &body), (409, "bad_version".to_owned()));
        body["czxid"] = czxid();
        assert_eq!(world.ask(method, target, &[], &body).status, 200, "{method} {target}");
    }

    ["/a", "/a/old"].into_iter().for_each(create);
    let preview = || json!({ "path": "/a", "recursive": true, "zxid": world.get("znode/subtree?path=/a", &[])["zxid"] });
    let shown = preview();
    create("/a/old/new");
    assert_eq!(world.refusal("DELETE", "znode", &[], &shown), (409, "subtree_changed".to_owned()));
    assert_eq!(world.ask("DELETE", "znode", &[], &preview()).json["deleted"], 3);
}

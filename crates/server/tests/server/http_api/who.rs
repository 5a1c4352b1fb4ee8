//! Tests authentication and authorization over HTTP.

use ostler_testkit::wait::wait_for;
use serde_json::{Value, json};

use super::support::{SUPER, World};

fn cookie(head: &str) -> String {
    let line = head.lines().find_map(|line| line.strip_prefix("set-cookie: ")).expect("a cookie");
    assert!(line.contains("; httponly; samesite=strict"), "{line}");
    line.split(';').next().unwrap().to_owned()
}

#[test]
fn a_page_logs_in_and_out() {
    let world = World::new("");
    let stranger = world.get("whoami", &[]);
    assert_eq!((&stranger["is_logged_in"], &stranger["may"]["sessions"]), (&json!(false), &json!(false)));
    assert_eq!(stranger["identities"], json!([{ "scheme": "ip", "id": "127.0.0.1" }]));
    assert_eq!(world.refusal("GET", "sessions", &[], &Value::Null), (401, "login_needed".to_owned()));

    let login = world.ask("POST", "login", &[], &json!({ "user": "super", "password": "secret" }));
    assert_eq!((login.status, &login.json["is_super"]), (200, &json!(true)), "{login:?}");
    assert!(!String::from_utf8(login.body).unwrap().contains("lK75"), "no hash is shown");
    let cookie = cookie(&login.head);
    let with_cookie = [("Cookie", &*cookie)];
    assert_eq!(world.get("whoami", &with_cookie)["may"]["end_sessions"], json!(true));
    world.get("sessions", &with_cookie);
    let logout = world.ask("POST", "logout", &with_cookie, &Value::Null);
    assert_eq!(logout.json["is_logged_in"], json!(false));
    assert_eq!(world.refusal("GET", "sessions", &with_cookie, &Value::Null).0, 401);
}

#[test]
fn a_wrong_password_is_reported_and_rate_limited() {
    let world = World::new("");
    let login = |user: &str, password: &str| {
        world.ask("POST", "login", &[], &json!({ "user": user, "password": password }))
    };
    // Digest login accepts any user that the server has no password for.
    assert_eq!(login("new", "x").status, 200);
    let fail = || {
        let refused = login("super", "wrong");
        assert_eq!((refused.status, &refused.json["error"]["code"]), (401, &json!("login_failed")));
    };
    for number in 0..2 {
        fail();
        // Successful logins of other users do not reset the count of failed attempts.
        assert_eq!(login(&format!("new{number}"), "x").status, 200);
    }
    let third = std::time::Instant::now();
    fail();
    wait_for("the end of the first delay", || login("new2", "x").status == 200);
    assert!(third.elapsed().as_secs() >= 1);
    // The second delay is twice as long, which leaves time for the remaining requests.
    fail();
    assert_eq!(login("new3", "x").status, 429);
    let refused = login("super", "secret");
    assert_eq!((refused.status, &refused.json["error"]["code"]), (429, &json!("too_many")));
    assert!(refused.head.contains("retry-after: "), "{}", refused.head);
    assert_eq!(world.refusal("GET", "overview", &[SUPER], &Value::Null).0, 429, "also with a header");
    world.get("overview", &[]);
}

#[test]
fn pages_of_other_sites_do_nothing() {
    let world = World::new("ostler.admins=ip:127.0.0.1");
    let host = world.http.to_string();
    world.get("sessions", &[]);
    let create = json!({ "path": "/x" }).to_string();
    let json = ("Content-Type", "application/json");
    // A cross-site form, a cross-site script, DNS rebinding, and a proxy.
    for (headers, status) in [
        (&[("Host", &*host), ("Content-Type", "text/plain")][..], 415),
        (&[("Host", &*host)], 415),
        (&[("Host", &*host), json, ("Origin", "http://evil.example")], 403),
        (&[("Host", &*host), json, ("Sec-Fetch-Site", "cross-site")], 403),
        (&[("Host", "evil.example"), json, ("Origin", "http://evil.example")], 401),
        (&[("Host", &*host), json, ("X-Forwarded-For", "127.0.0.1")], 401),
    ] {
        let reply = world.send("POST", "znode", headers, &create);
        assert_eq!(reply.status, status, "{headers:?} {reply:?}");
    }
    for target in ["sessions", "znode?path=/", "hot"] {
        let reply = world.send("GET", target, &[("Host", "evil.example")], "");
        assert_eq!(reply.status, 401, "{target}");
    }
    // An unknown user's login grants no access; a verified one does.
    let of = |credentials| [("Host", "console.example"), ("Authorization", credentials)];
    assert_eq!(world.send("GET", "znode?path=/", &of("digest any:body"), "").status, 403);
    assert_eq!(world.send("GET", "znode?path=/", &of("digest super:secret"), "").status, 200);
    assert_eq!(world.send("GET", "overview", &[("Host", "evil.example")], "").status, 200);
}

#[test]
fn where_clients_must_log_in_so_must_pages() {
    let world = World::new("enforce.auth.enabled=true\nenforce.auth.schemes=digest");
    for (method, target, body) in [
        ("GET", "znode?path=/", Value::Null),
        ("GET", "znode/children?path=/", Value::Null),
        ("POST", "znode", json!({ "path": "/x" })),
    ] {
        assert_eq!(
            world.refusal(method, target, &[], &body),
            (401, "login_needed".to_owned()),
            "{method} {target}"
        );
    }
    world.get("overview", &[]);
    world.get("znode?path=/", &[SUPER]);
    assert_eq!(world.ask("POST", "znode", &[SUPER], &json!({ "path": "/x" })).status, 201);
}

#[test]
fn jaas_users_log_in_and_failures_are_audited() {
    let dir = tempfile::tempdir().unwrap();
    let [jaas, audit] = ["jaas.conf", "audit.log"].map(|name| dir.path().join(name));
    let users =
        "Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_bob=\"secret\"; };";
    std::fs::write(&jaas, users).unwrap();
    let world = World::new(&format!(
        "ostler.jaasFile={}\nostler.admins=sasl:bob\naudit.enable=true\nostler.audit.file={}",
        jaas.display(),
        audit.display()
    ));
    assert_eq!(world.get("whoami", &[])["logins"], json!(["digest", "sasl"]));
    let bob = ("Authorization", "sasl bob:secret");
    let acl = json!([{ "scheme": "sasl", "id": "bob", "perms": "cdrwa" }]);
    let create = json!({ "path": "/his", "text": "x", "acl": acl });
    assert_eq!(world.ask("POST", "znode", &[bob], &create).status, 201);
    assert_eq!(world.get("znode?path=/his", &[bob])["data"]["text"], json!("x"));
    world.get("sessions", &[bob]);
    let other = ("Authorization", "digest bob:secret");
    assert_eq!(world.refusal("GET", "znode?path=/his", &[other], &Value::Null).0, 403);

    // The console does not need to specify a scheme.
    let login =
        |password: &str| world.ask("POST", "login", &[], &json!({ "user": "bob", "password": password }));
    let page = login("secret");
    let identities = json!([{ "scheme": "ip", "id": "127.0.0.1" }, { "scheme": "sasl", "id": "bob" }]);
    assert_eq!(page.json["identities"], identities, "{page:?}");
    world.get("znode?path=/his", &[("Cookie", &cookie(&page.head))]);

    // A name from the JAAS file cannot be claimed as a new `digest` user.
    assert_eq!(login("guess").json["error"]["code"], json!("login_failed"));
    let unknown = ("Authorization", "sasl eve:secret");
    assert_eq!(world.refusal("GET", "whoami", &[unknown], &Value::Null).1, "login_failed");
    wait_for("both failures in the audit log", || {
        let text = std::fs::read_to_string(&audit).unwrap();
        let has =
            |reason: &str| text.lines().any(|line| line.contains("operation=login") && line.contains(reason));
        has("over HTTP: wrong password for user \"bob\"") && has("over HTTP: user \"eve\" not found")
    });
}

#[test]
fn a_request_through_a_proxy_has_no_address_identity() {
    let world = World::new("");
    let bob = ("Authorization", "digest bob:secret");
    let own = json!({ "path": "/bob", "acl": [{ "scheme": "auth", "perms": "r" }] });
    let closed = json!({ "path": "/closed", "acl": [{ "scheme": "ip", "id": "0.0.0.0", "perms": "cdrwa" }] });
    for create in [own, closed] {
        assert_eq!(world.ask("POST", "znode", &[bob], &create).status, 201);
    }
    let proxied = [bob, ("Via", "1.1 proxy")];
    assert_eq!(world.get("whoami", &proxied)["identities"], json!([{ "scheme": "digest", "id": "bob" }]));
    assert_eq!(world.ask("POST", "znode", &proxied, &json!({ "path": "/open" })).status, 201);
    assert_eq!(world.refusal("GET", "znode?path=/closed", &proxied, &Value::Null).0, 403);
    assert_eq!(world.refusal("PUT", "znode", &proxied, &json!({ "path": "/closed", "text": "x" })).0, 403);
}

#[test]
fn search_and_quotas_show_only_what_a_client_could_read() {
    let world = World::new("");
    let closed = json!([{ "scheme": "world", "id": "anyone", "perms": "c" }]);
    for create in [
        json!({ "path": "/closed", "acl": closed }),
        json!({ "path": "/closed/open" }),
        json!({ "path": "/closed/open/needle" }),
        json!({ "path": "/zookeeper/quota/closed" }),
        json!({ "path": "/zookeeper/quota/closed/zookeeper_limits", "text": "count=9,bytes=-1", "acl": closed }),
        json!({ "path": "/zookeeper/quota/closed/zookeeper_stats", "text": "count=0,bytes=0" }),
    ] {
        assert_eq!(world.ask("POST", "znode", &[], &create).status, 201, "{create}");
    }
    let found = |target, more| world.get(target, more)["found"].as_array().unwrap().len();
    assert_eq!(found("search?text=needle", &[]), 0);
    assert_eq!(found("search?text=needle", &[SUPER]), 1);
    assert_eq!(
        found("search?text=needle&path=/closed/open", &[]),
        1,
        "a client can list a path that it knows"
    );
    assert_eq!(world.get("znode?path=/closed/open", &[])["quota"], Value::Null);
    assert_eq!(world.get("znode?path=/closed/open", &[SUPER])["quota"]["count_limit"], json!(9));
}

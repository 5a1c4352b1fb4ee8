//! `ostler tenant`, on the local socket and on the HTTP port.

use std::process::Output;

use serde_json::{Value, json};

use crate::ensemble::Ensemble;
use crate::history::form;
use crate::local_socket::{failed, succeeded};
use crate::server::{run, text, wait_for};

fn ostler(line: &str) -> Output {
    run(&line.split(' ').collect::<Vec<_>>())
}

fn tenant(ensemble: &Ensemble, id: u8, line: &str) -> Output {
    ostler(&format!("tenant {line} --server {}", ensemble.address(id)))
}

fn tenants(output: Output) -> Vec<Value> {
    serde_json::from_str::<Value>(&succeeded(output)).unwrap()["tenants"].as_array().unwrap().clone()
}

#[test]
fn limits_hold_on_all_servers_and_after_a_restart_until_the_tenant_is_removed() {
    let (mut ensemble, _http) = form(3, &[], "");
    let address = ensemble.address(3);
    let shell = |line: &str| ostler(&format!("shell {address} {line}"));
    for line in ["create /app 12345", "create /app/a", "setquota -B 2048 /app"] {
        succeeded(shell(line));
    }
    wait_for("the feature level of tenants", || {
        tenant(&ensemble, 1, "add app /app --weight 3").status.success()
    });
    let lowered = tenant(&ensemble, 2, "set app --max-znodes 1");
    assert!(
        text(&lowered.stderr).contains("warning: app: Above the limit on znodes: 2 of 1."),
        "{lowered:?}"
    );
    let table = succeeded(lowered).split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(table.contains("app /app 3 2/1 5B/2KiB"), "{table}");

    (1..=3).for_each(|id| ensemble.kill(id));
    (1..=3).for_each(|id| ensemble.start(id));
    (1..=3).for_each(|id| ensemble.wait_for_mode(id, &["leader", "follower"]));
    assert!(failed(shell("delquota /app")).contains("Insufficient permission"));
    assert!(succeeded(shell("listquota /app")).contains("countHardLimit=1"));
    assert!(succeeded(shell("ls -R /")).contains("/zookeeper/tenants/app"));
    assert!(failed(shell("create /app/b")).contains("Quota"));
    assert_eq!(
        tenants(tenant(&ensemble, 3, "list --json"))[0]["limits"],
        json!({ "znodes": 1, "bytes": 2048 })
    );

    succeeded(tenant(&ensemble, 1, "remove app"));
    succeeded(shell("create /app/b"));
    assert_eq!(succeeded(shell("get /app")).trim(), "12345");
    assert_eq!(succeeded(shell("getAllChildrenNumber /zookeeper")).trim(), "2");
}

#[test]
fn a_refusal_is_counted_once_on_the_server_of_its_client() {
    let (ensemble, _http) = form(3, &[], "");
    wait_for("the feature level of tenants", || {
        tenant(&ensemble, 1, "add app /app --max-znodes 1").status.success()
    });
    let follower = ensemble.leader(&[1, 2, 3]) % 3 + 1;
    let create = |path: &str| ostler(&format!("shell {} create {path}", ensemble.address(follower)));
    succeeded(create("/app"));
    assert!(failed(create("/app/a")).contains("Quota"));
    let metric = "zk_app_quota_exceeded_error_per_namespace";
    wait_for("the count", || ensemble.word(follower, "mntr").contains(&format!("{metric}\t1\n")));
    assert_eq!((1..=3).filter(|&id| ensemble.word(id, "mntr").contains(metric)).count(), 1);
}

#[test]
fn refusals_name_their_cause_and_change_nothing() {
    let (ensemble, _http) = form(1, &[], "");
    let added = tenant(&ensemble, 1, "add app /x/app --network 10.0.0.0/8");
    assert!(text(&added.stderr).contains("/x/app does not exist"), "{added:?}");
    let before = tenants(tenant(&ensemble, 1, "list --json"));
    for (line, expected) in [
        ("add app /b", "Tenant app already exists"),
        ("add b /x", "overlaps /x/app of tenant app. Choose another subtree"),
        ("add b /b --network 10.0.0.1/8", "already belongs to tenant app"),
        ("add b b", "Invalid subtree"),
        ("add b/c /b", "Invalid name"),
        ("set app --max-znodes 5 --weight 0", "1 to 100"),
        ("set app --max-bytes 18446744073709551615", "Invalid limit"),
        ("set app --identity sasl:a\nweight=9", "Invalid identity"),
        ("set app", "nothing to change"),
        ("set b --weight 2", "Tenant b not found"),
        ("remove b", "Tenant b not found"),
    ] {
        let error = failed(tenant(&ensemble, 1, line));
        assert!(error.contains(expected), "{line}: {error}");
    }
    assert_eq!(tenants(tenant(&ensemble, 1, "list --json")), before);
}

#[test]
fn over_http_the_super_user_changes_and_administrators_list() {
    let (ensemble, http) = form(1, &[1], "ostler.admins=ip:127.0.0.1");
    // The first server is down.
    let servers = format!("{},127.0.0.1:{}", ensemble.spare_address(1), http[0]);
    let as_admin = |line: &str| ostler(&format!("tenant {line} --server {servers}"));
    let as_super = |line: &str| as_admin(&format!("{line} --auth-file {}", ensemble.auth_file().display()));
    let add = "add app /app --max-watches 5 --max-sessions 6 --network ::1 --identity digest:u:smGaoVKd/cQkjm7b88GyorAUz20=";
    wait_for("the HTTP port", || as_admin("list").status.success());
    assert!(failed(as_admin(add)).contains("only the super user"));
    succeeded(as_super(add));
    succeeded(as_super("set app --max-watches none --max-writes-per-second 7 --network none"));
    let app = &tenants(as_admin("list --json"))[0];
    let expected = json!([{ "sessions": 6, "writes_per_s": 7 }, ["digest:u:x"], []]);
    assert_eq!(json!([app["limits"], app["identities"], app["networks"]]), expected);
}

#[test]
fn tenants_are_added_concurrently_and_listed_beyond_one_page() {
    let (ensemble, _http) = form(1, &[], "");
    let address = ensemble.address(1);
    std::thread::scope(|scope| {
        for thread in 0..4 {
            scope.spawn(move || {
                for n in 0..126 {
                    succeeded(ostler(&format!("tenant add {n}-{thread} /t/{n}/{thread} {address}")));
                }
            });
        }
    });
    assert_eq!(tenants(tenant(&ensemble, 1, "list --json")).len(), 504);
}

#[test]
fn tenants_add_a_bounded_number_of_quota_metrics() {
    let (ensemble, _http) = form(1, &[], "");
    let address = ensemble.address(1);
    for line in ["create /z", "setquota -n 5 /z"] {
        succeeded(ostler(&format!("shell {address} {line}")));
    }
    for number in 0..102 {
        succeeded(tenant(&ensemble, 1, &format!("add t{number} /t{number}")));
    }
    let metrics = ensemble.word(1, "mntr");
    assert_eq!(metrics.matches("_quota_count_limit_per_namespace").count(), 101);
    assert!(metrics.contains("zk_z_quota_count_limit_per_namespace\t5"));
}

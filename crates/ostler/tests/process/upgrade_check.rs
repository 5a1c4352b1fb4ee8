//! `ostler upgrade-check` during restarts, failures and membership changes.

use serde_json::Value;

use crate::ensemble::Ensemble;
use crate::server::{run, text, wait_for};

/// Returns the exit status and report for the first of `servers`, with a generous timeout.
pub fn check(servers: &str, more: &[&str]) -> (i32, Value) {
    ask(servers, &[&["--timeout", "20000"], more].concat())
}

fn ask(servers: &str, more: &[&str]) -> (i32, Value) {
    let output = run(&[&["upgrade-check", "--json", servers], more].concat());
    let answer = serde_json::from_slice(&output.stdout);
    (output.status.code().unwrap(), answer.unwrap_or_else(|_| panic!("{}", text(&output.stderr))))
}

pub fn reasons(answer: &Value) -> String {
    answer["reasons"].as_array().unwrap().iter().map(|reason| reason["text"].as_str().unwrap()).collect()
}

#[test]
fn servers_are_restarted_one_after_the_other_when_the_check_allows_it() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], "");
    for id in [1, 2, 3] {
        let (status, answer) = check(&ensemble.address(id).to_string(), &["--wait", "60"]);
        assert_eq!((status, &answer["safe"], &answer["id"]), (0, &true.into(), &id.into()), "{answer:#}");
        ensemble.stop(id);
        // The next one has to wait for this one.
        let next = ensemble.address(id % 3 + 1).to_string();
        let (status, answer) = check(&next, &[]);
        assert_eq!((status, &answer["safe"]), (1, &false.into()), "{answer:#}");
        assert!(reasons(&answer).contains(&format!("Server {id} is unreachable.")), "{answer:#}");
        // A server that is already down is safe to stop.
        let (status, answer) = check(&format!("{},{next}", ensemble.address(id)), &["--wait", "60"]);
        assert_eq!((status, &answer["id"]), (0, &id.into()), "{answer:#}");
        ensemble.start(id);
    }
}

#[test]
fn no_server_is_stopped_while_the_members_change() {
    let mut ensemble = Ensemble::new(6);
    ensemble.form(&[1, 2, 3], "");
    let first = ensemble.address(1).to_string();
    ensemble.configure(4, &[1, 2, 3, 4].map(|id| (id, "participant")), "");
    ensemble.start_to_join(4);
    ensemble.signal(4, rustix::process::Signal::STOP);
    std::thread::scope(|scope| {
        // Server 4 has just been heard, and the new quorum needs it: the change waits for it for half a minute.
        let change = scope.spawn(|| {
            let [four, five, six] = [4, 5, 6].map(|id| ensemble.member(id, "participant"));
            ensemble.reconfig(1, &["--add", &four, "--add", &five, "--add", &six])
        });
        wait_for("the change", || {
            let (status, answer) = check(&first, &[]);
            status == 1 && reasons(&answer).contains("A membership change is in progress.")
        });
        ensemble.signal(4, rustix::process::Signal::CONT);
        // The outcome of the change does not matter.
        drop(change.join().unwrap());
    });
}

#[test]
fn a_server_of_unknown_membership_gets_no_verdict() {
    let (status, answer) = ask("127.0.0.1:1", &["--timeout", "200"]);
    assert_eq!(status, 1);
    assert!(reasons(&answer).contains("cannot read the ensemble membership"), "{answer:#}");
    assert_eq!(
        answer["reasons"][0]["remedy"],
        "List other members after this server: HOST:PORT,HOST:PORT,..."
    );
}

//! The session timeout as its client sees it (invariant 8e).

use ostler_model::timeout::{AnsweredIsNotExpired, Rules, Timeout};
use ostler_model::{Report, search};

fn search_with(rules: Rules) -> Report<AnsweredIsNotExpired> {
    let report = search(&Timeout(rules), 2_000_000);
    println!("{report}");
    report
}

#[test]
fn no_session_expires_within_its_timeout_of_an_answered_request() {
    search_with(Rules::ALL).assert_holds();
}

#[test]
fn a_new_leader_may_not_know_of_an_answered_ping() {
    search_with(Rules { election_restarts_timeout: false, ..Rules::ALL }).assert_breaks(AnsweredIsNotExpired);
}

#[test]
fn any_server_may_answer_under_the_lease_of_an_earlier_leader() {
    search_with(Rules { election_adds_lease: false, ..Rules::ALL }).assert_breaks(AnsweredIsNotExpired);
}

#[test]
fn the_previous_server_may_answer_after_an_abandoned_resume() {
    search_with(Rules { move_adds_lease: false, ..Rules::ALL }).assert_breaks(AnsweredIsNotExpired);
}

#[test]
fn a_request_may_arrive_between_the_proposal_of_an_expiry_and_its_commit() {
    search_with(Rules { late_request_closes: false, ..Rules::ALL }).assert_breaks(AnsweredIsNotExpired);
}

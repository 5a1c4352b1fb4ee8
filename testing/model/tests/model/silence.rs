//! Silence across elections (invariant 8e).

use ostler_model::silence::{Property, Rules, Silence};
use ostler_model::{Report, search};

fn search_with(rules: Rules) -> Report<Property> {
    let report = search(&Silence(rules), 2_000_000);
    println!("{report}");
    report
}

#[test]
fn a_session_expires_neither_early_nor_late() {
    search_with(Rules::ALL).assert_holds();
}

#[test]
fn leaders_that_start_afresh_keep_a_dead_session_for_ever() {
    search_with(Rules { owner_reports_silence: false, ..Rules::ALL })
        .assert_breaks(Property::CreditIsBounded);
    search_with(Rules { counts_from_last_lease: false, ..Rules::ALL })
        .assert_breaks(Property::CreditIsBounded);
}

#[test]
fn a_leader_does_not_know_of_all_earlier_leases() {
    search_with(Rules { asks_a_majority: false, ..Rules::ALL }).assert_breaks(Property::HeardIsNotExpired);
}

#[test]
fn restarts_keep_a_dead_session_for_ever_unless_its_silence_is_shared() {
    search_with(Rules { shares_silence: false, ..Rules::ALL }).assert_breaks(Property::CreditIsBounded);
}

#[test]
fn the_silence_of_a_connected_session_may_end_unnoticed() {
    search_with(Rules { waits_for_disconnect: false, ..Rules::ALL })
        .assert_breaks(Property::HeardIsNotExpired);
}

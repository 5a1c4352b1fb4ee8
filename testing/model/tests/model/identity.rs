//! The right to contact others, vote and serve (invariant 4e).

use ostler_model::identity::{Copies, Property, Rules};
use ostler_model::{Report, search};

fn search_with(rules: Rules) -> Report<Property> {
    let report = search(&Copies { rules, operations: 4 }, 5_000_000);
    println!("{report}");
    report
}

#[test]
fn copies_restores_and_rollbacks_leave_one_leader() {
    search_with(Rules::ALL).assert_holds();
}

#[test]
fn each_rule_is_needed() {
    for (rules, property) in [
        (Rules { file_leads_there: false, ..Rules::ALL }, Property::Isolated),
        (Rules { address_identifies: false, ..Rules::ALL }, Property::OneLeader),
        (Rules { needs_majority: false, ..Rules::ALL }, Property::OneLeader),
        (Rules { newer_is_conflict: false, ..Rules::ALL }, Property::Yields),
        (Rules { other_is_conflict: false, ..Rules::ALL }, Property::Yields),
        (Rules { conflict_is_stored: false, ..Rules::ALL }, Property::Yields),
    ] {
        search_with(rules).assert_breaks(property);
    }
}

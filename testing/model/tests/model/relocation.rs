//! A copy stores its own addresses before it serves (invariant 4e).

use ostler_model::identity::relocation::{Property, Relocations, Rules};
use ostler_model::{Report, search};

fn search_with(rules: Rules) -> Report<Property> {
    let report = search(&Relocations { rules }, 5_000_000);
    println!("{report}");
    report
}

#[test]
fn a_copy_keeps_away_from_its_original_and_that_of_a_majority_serves() {
    search_with(Rules::ALL).assert_holds();
}

#[test]
fn each_rule_is_needed() {
    for (rules, property) in [
        (Rules { dials_need_trust: false, ..Rules::ALL }, Property::DialsOwnSite),
        (Rules { rewrites_need_trust: false, ..Rules::ALL }, Property::WritesOwnSite),
        (Rules { record_has_lines: false, ..Rules::ALL }, Property::DialsOwnSite),
        (Rules { record_has_relocation: false, ..Rules::ALL }, Property::DialsOwnSite),
        (Rules { callers_need_membership: false, ..Rules::ALL }, Property::DialsOwnSite),
        (Rules { links_are_mutual: false, ..Rules::ALL }, Property::NotMixed),
        (Rules { relocates: false, ..Rules::ALL }, Property::ServesOwnSite),
        (Rules { stores_only_links: false, ..Rules::ALL }, Property::DialsOwnSite),
    ] {
        search_with(rules).assert_breaks(property);
    }
    search_with(Rules { completes_lines: false, ..Rules::ALL }).assert_hangs();
}

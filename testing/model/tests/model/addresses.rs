//! Copies and moves leave one ensemble at each set of addresses (invariant 4e).

use ostler_model::identity::copy::{self, Copied};
use ostler_model::identity::moved::{self, Moved};
use ostler_model::search;

const MAX_STATES: usize = 5_000_000;

#[test]
fn a_copy_keeps_away_from_its_original_and_serves_with_the_right_lines() {
    search(&Copied { rules: copy::Rules::ALL }, MAX_STATES).assert_holds();
}

#[test]
fn a_copy_needs_each_rule() {
    use copy::{Property, Rules};
    for (rules, property) in [
        (Rules { starts_from_file: false, ..Rules::ALL }, Property::DialsOwnSite),
        (Rules { links_are_mutual: false, ..Rules::ALL }, Property::NotMixed),
        (Rules { stores_first: false, ..Rules::ALL }, Property::ServesOwnSite),
        (Rules { follows_serving_leader: false, ..Rules::ALL }, Property::DialsOwnSite),
        (Rules { links_confirm: false, ..Rules::ALL }, Property::ServesOwnSite),
        (Rules { hides_absent: false, ..Rules::ALL }, Property::ServesOwnSite),
    ] {
        search(&Copied { rules }, MAX_STATES).assert_breaks(property);
    }
    search(&Copied { rules: Rules { completes_lines: false, ..Rules::ALL } }, MAX_STATES).assert_hangs();
}

#[test]
fn a_move_is_not_undone_and_its_old_disk_finds_no_majority() {
    for are_files_writable in [true, false] {
        search(&Moved { rules: moved::Rules::ALL, are_files_writable }, MAX_STATES).assert_holds();
    }
}

#[test]
fn a_move_needs_each_rule() {
    use moved::{Property, Rules};
    for (rules, are_files_writable, property) in [
        (Rules { waits_for_files: false, ..Rules::ALL }, true, Property::NotUndone),
        (Rules { refuses_after_move: false, ..Rules::ALL }, false, Property::OneMajority),
        (Rules { refuses_during_move: false, ..Rules::ALL }, false, Property::OneMajority),
        // With three servers, this rule and the last one each suffice. With five, a server may have missed the whole change.
        (
            Rules { skips_moved_member: false, refuses_during_move: false, ..Rules::ALL },
            true,
            Property::OneMajority,
        ),
    ] {
        search(&Moved { rules, are_files_writable }, MAX_STATES).assert_breaks(property);
    }
}

//! Applying entries ahead of the local disk (invariants 1 and 1a).

use ostler_model::lagging_disk::{LaggingDisk, Property, Rules};
use ostler_model::{Report, search};

const WRITES: LaggingDisk =
    LaggingDisk { rules: Rules::ALL, replaces_a_voter: false, power_cuts: 2, terms: 3 };
const RECONFIG: LaggingDisk = LaggingDisk { replaces_a_voter: true, power_cuts: 1, terms: 2, ..WRITES };

fn search_with(rules: Rules, model: LaggingDisk) -> Report<Property> {
    let report = search(&LaggingDisk { rules, ..model }, 3_000_000);
    println!("{report}");
    report
}

#[test]
fn power_cuts_lose_nothing_that_was_applied() {
    search_with(Rules::ALL, WRITES).assert_holds();
}

#[test]
fn membership_changes_may_be_applied_ahead_of_the_disk() {
    search_with(Rules::ALL, RECONFIG).assert_holds();
}

#[test]
fn receipts_must_not_count_for_a_commit() {
    search_with(Rules { commit_counts_disks: false, ..Rules::ALL }, WRITES)
        .assert_breaks(Property::AppliedSurvives);
}

#[test]
fn a_restart_must_not_undo_two_membership_changes_in_the_log() {
    search_with(Rules { changes_imply_commit: false, ..Rules::ALL }, RECONFIG)
        .assert_breaks(Property::AppliedSurvives);
}

#[test]
fn a_snapshot_can_be_ahead_of_the_log() {
    search_with(Rules { snapshot_may_lead_log: false, ..Rules::ALL }, WRITES)
        .assert_breaks(Property::Recovers);
}

#[test]
fn a_server_can_restart_behind_what_it_has_served() {
    search_with(Rules { serves_after_contact: false, ..Rules::ALL }, WRITES)
        .assert_breaks(Property::NeverGoesBack);
}

#[test]
fn the_disk_can_hold_replaced_entries_below_the_applied_index() {
    search_with(Rules { backup_waits_for_disk: false, ..Rules::ALL }, WRITES)
        .assert_breaks(Property::BackupIsCommitted);
}

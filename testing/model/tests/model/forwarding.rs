//! Write forwarding (invariants 5 and 6): all properties hold with all rules, and each rule is necessary.

use ostler_model::forwarding::{AtSnapshot, Bounds, Forwarding, Property, Rules, SequenceCheck};
use ostler_model::{Report, search};

/// Maximum number of states per test.
const LIMIT: usize = 3_000_000;

const NO_FAULTS: Bounds = Bounds::NO_FAULTS;
/// The client loses one connection and opens another.
const RECONNECT: Bounds = Bounds { connections: 2, connection_losses: 1, ..Bounds::NO_FAULTS };

fn search_with(rules: Rules, bounds: Bounds) -> Report<Property> {
    let report = search(&Forwarding { rules, bounds }, LIMIT);
    println!("{report}");
    report
}

// --- all rules ---

fn holds(bounds: Bounds) {
    search_with(Rules::ALL, bounds).assert_holds();
}

#[test]
fn two_leader_changes() {
    holds(Bounds { leader_changes: 2, ..NO_FAULTS });
}

#[test]
fn three_writes_while_the_leader_changes_and_drops() {
    holds(Bounds { writes: 3, leader_changes: 1, drops: 1, ..NO_FAULTS });
}

#[test]
fn three_writes_over_a_broken_link() {
    holds(Bounds { writes: 3, broken_links: 1, drops: 1, ..NO_FAULTS });
}

#[test]
fn a_close_while_everything_breaks_once() {
    holds(Bounds { closes: true, leader_changes: 1, broken_links: 1, drops: 1, ..NO_FAULTS });
}

#[test]
fn a_reconnect_while_the_leader_changes() {
    holds(Bounds { leader_changes: 1, ..RECONNECT });
}

#[test]
fn a_reconnect_over_a_broken_link() {
    holds(Bounds { broken_links: 1, ..RECONNECT });
}

#[test]
fn a_reconnect_while_the_session_is_being_expired() {
    holds(Bounds { expiries: 1, ..RECONNECT });
}

#[test]
fn two_reconnects() {
    holds(Bounds { connections: 3, connection_losses: 2, ..NO_FAULTS });
}

#[test]
fn snapshots_and_crashes() {
    holds(Bounds { connections: 3, snapshots: 1, crashes: 1, broken_links: 1, ..NO_FAULTS });
}

#[test]
fn a_crash_while_the_leader_changes() {
    holds(Bounds { connections: 2, crashes: 1, leader_changes: 1, ..NO_FAULTS });
}

#[test]
fn writes_behind_the_connect_request_on_half_open_connections() {
    holds(Bounds { writes_before_connected: true, connections: 3, connection_losses: 2, ..NO_FAULTS });
}

#[test]
fn a_refused_write_before_others() {
    holds(Bounds { writes: 3, first_is_refused: true, leader_changes: 1, ..NO_FAULTS });
}

#[test]
fn an_addauth_between_writes() {
    holds(Bounds { adds_auth: true, leader_changes: 1, drops: 1, ..NO_FAULTS });
}

#[test]
fn a_lost_connection_costs_at_most_one_reconnect_more() {
    holds(Bounds { writes: 1, connections: 4, connection_losses: 2, ..NO_FAULTS });
    holds(Bounds { writes: 1, connections: 4, leader_changes: 1, ..RECONNECT });
}

// --- one rule less ---

fn breaks(rules: Rules, bounds: Bounds, property: Property) {
    search_with(rules, bounds).assert_breaks(property);
}

fn hangs(rules: Rules, bounds: Bounds) {
    search_with(rules, bounds).assert_hangs();
}

#[test]
fn taking_any_larger_sequence_skips_writes() {
    let rules = Rules { sequence_check: SequenceCheck::AnyLarger, ..Rules::ALL };
    breaks(rules, Bounds { drops: 1, ..NO_FAULTS }, Property::NoWriteSkipped);
    breaks(rules, Bounds { leader_changes: 1, ..NO_FAULTS }, Property::NoWriteSkipped);
}

#[test]
fn ignoring_the_sequence_applies_writes_twice() {
    let rules = Rules { sequence_check: SequenceCheck::Everything, ..Rules::ALL };
    breaks(rules, Bounds { writes: 1, leader_changes: 1, ..NO_FAULTS }, Property::ExactlyOnce);
}

#[test]
fn a_write_without_its_generation_is_taken_for_one_of_another_connection() {
    let rules = Rules { write_names_generation: false, ..Rules::ALL };
    breaks(rules, RECONNECT, Property::OwnersWritesOnly);
}

#[test]
fn applying_uncommitted_entries_loses_acknowledged_writes() {
    let rules = Rules { applies_only_committed: false, ..Rules::ALL };
    breaks(rules, NO_FAULTS, Property::AcknowledgedStays);
}

#[test]
fn an_attach_without_a_generation_throws_its_own_client_out() {
    let rules = Rules { attach_names_generation: false, ..Rules::ALL };
    breaks(rules, Bounds { leader_changes: 1, ..RECONNECT }, Property::NotClosedByOwnAttach);
    breaks(rules, Bounds { broken_links: 1, ..RECONNECT }, Property::NotClosedByOwnAttach);
}

#[test]
fn an_expiry_without_a_generation_kills_a_reconnected_session() {
    let rules = Rules { expire_names_generation: false, ..Rules::ALL };
    breaks(rules, Bounds { expiries: 1, ..RECONNECT }, Property::NoWrongKill);
}

#[test]
fn a_create_outside_a_lane_revives_a_closed_session() {
    let rules = Rules { create_in_lane: false, ..Rules::ALL };
    breaks(
        rules,
        Bounds { writes: 1, closes: true, leader_changes: 1, ..NO_FAULTS },
        Property::DeadStaysDead,
    );
}

#[test]
fn a_connect_request_handled_late_lets_an_old_write_overtake() {
    let rules = Rules { late_connect_requests_are_discarded: false, ..Rules::ALL };
    let bounds =
        Bounds { writes_before_connected: true, connections: 3, connection_losses: 2, ..Bounds::NO_FAULTS };
    breaks(rules, bounds, Property::FifoOrder);
}

#[test]
fn without_forwarding_again_clients_hang() {
    let bounds = Bounds { leader_changes: 1, ..NO_FAULTS };
    hangs(Rules { leader_change_reforwards: false, ..Rules::ALL }, bounds);
    let bounds = Bounds { broken_links: 1, ..NO_FAULTS };
    hangs(Rules { broken_link_reforwards: false, ..Rules::ALL }, bounds);
    let bounds = Bounds { drops: 1, ..NO_FAULTS };
    hangs(Rules { refusal_reforwards: false, ..Rules::ALL }, bounds);
}

#[test]
fn a_silent_drop_leaves_a_client_hanging() {
    hangs(Rules { drops_are_refusals: false, ..Rules::ALL }, Bounds { drops: 1, ..NO_FAULTS });
}

#[test]
fn forwarding_the_newest_first_leaves_a_client_hanging() {
    hangs(Rules { oldest_first: false, ..Rules::ALL }, Bounds { leader_changes: 1, ..NO_FAULTS });
}

#[test]
fn a_number_given_to_a_refused_write_leaves_later_ones_hanging() {
    hangs(
        Rules { refused_before_numbered: false, ..Rules::ALL },
        Bounds { first_is_refused: true, ..NO_FAULTS },
    );
}

#[test]
fn identities_read_again_are_not_those_of_the_write() {
    let rules = Rules { identities_are_captured: false, ..Rules::ALL };
    let bounds = Bounds { adds_auth: true, leader_changes: 1, ..NO_FAULTS };
    breaks(rules, bounds, Property::SenderIdentities);
}

#[test]
fn waiting_across_a_snapshot_hangs() {
    let rules = Rules { at_snapshot: AtSnapshot::KeepWaiting, ..Rules::ALL };
    hangs(rules, Bounds { writes: 1, snapshots: 1, ..NO_FAULTS });
    // With a second write, a reply arrives but matches the wrong request.
    breaks(rules, Bounds { snapshots: 1, ..NO_FAULTS }, Property::RepliesInOrder);
}

#[test]
fn answering_across_a_snapshot_is_guessing() {
    let rules = Rules { at_snapshot: AtSnapshot::AnswerIfSeen, ..Rules::ALL };
    breaks(rules, Bounds { snapshots: 1, ..NO_FAULTS }, Property::KnownOutcomesOnly);
}

#[test]
fn checking_the_zxid_before_the_attach_rejects_valid_clients() {
    let rules = Rules { zxid_checked_after_attach: false, ..Rules::ALL };
    breaks(rules, RECONNECT, Property::NotWronglyRejected);
}

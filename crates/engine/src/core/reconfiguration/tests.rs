//! Transcripts of membership changes. Node 1 leads, and each of its proposals is applied at once.

use ostler_replication::{Nodes, Step as NodeStep};
use ostler_tree::{Member, State};
use ostler_types::Term;
use ostler_types::member::ServerSpec;

use super::*;
use crate::core::peers::tests::linked;
use crate::peer::VERSION;

const START: MonoTime = MonoTime(1_000);

fn lines(servers: &[u8]) -> ServerLines {
    servers.iter().map(|&id| (id.into(), ServerSpec::parse(&format!("h{id}:1:2")).unwrap())).collect()
}

/// Returns the actions of the first minute in an ensemble of servers 1 to 3, each with its second. Servers 1 and 2 have the `edited` lines.
fn transcript(edited: &[u8], connect: impl Fn(&mut Peers)) -> Vec<String> {
    transcript_after(&[], edited, connect)
}

/// The same after the actions of an `earlier` leader.
fn transcript_after(earlier: &[Action], edited: &[u8], connect: impl Fn(&mut Peers)) -> Vec<String> {
    let member = |(node, (id, spec))| (id, Member { node: Some(NodeId(node)), spec });
    let members = (1..).zip(lines(&[1, 2, 3])).map(member).collect();
    let mut state = State::bootstrapped(7, members, (1..=3).map(NodeId).collect(), 1);
    // The first entry gives the membership its version.
    apply(&Action::Propose(Command::Configure(Settings::default())), &mut state);
    earlier.iter().for_each(|action| _ = apply(action, &mut state));
    let (settings, mut peers) = (&crate::core::tests::settings(), linked(3));
    connect(&mut peers);
    let (mut reconfiguration, mut edits) = (Reconfiguration::new(START), EditedLines::default());
    let mut expansion = ExpansionProgress::new(START);
    expansion.try_complete();
    (1..=2).for_each(|node| edits.record(NodeId(node), lines(edited), START));
    let mut transcript = Vec::new();
    for now in (0..1_200).map(|check| START + CHECK_INTERVAL_MS * check) {
        let last = state.applied_index();
        assert!(reconfiguration.take_due(last, now));
        let matched = peers.links_up().map(|(node, _)| (node, last)).collect();
        let (logged, members) = (state.settings(), state.membership());
        let inputs =
            Inputs { settings, logged, members, peers: &peers, expansion: &expansion, last, matched, now };
        for action in reconfiguration.check(&inputs, &mut edits) {
            transcript.push(format!("{} {}", now.since(START).get() / 1_000, apply(&action, &mut state)));
            if matches!(action, Action::TransferTo(_) | Action::TransferToListed(_)) {
                return transcript;
            }
        }
        let Membership { voters, learners, .. } = state.membership().clone();
        peers.set_nodes(Nodes { voters: Vec::from_iter(voters), learners: Vec::from_iter(learners) });
    }
    transcript
}

fn apply(action: &Action, state: &mut State) -> String {
    state.begin_entry(Term(2), LogIndex(state.applied_index().0 + 1), 1);
    match action {
        Action::Propose(command) => {
            state.apply(command, None);
            format!("{command:?}").chars().take_while(char::is_ascii_alphabetic).collect()
        }
        &Action::Change(MembershipEntry { step, node, ref context }) => {
            let change = match step {
                NodeStep::AddVoter => MembershipChange::AddVoter { node },
                NodeStep::AddLearner => MembershipChange::AddLearner { node },
                NodeStep::Remove => MembershipChange::Remove { node },
            };
            state.apply_membership(change, crate::parse_membership_context(context));
            format!("{step:?} {}", node.0)
        }
        Action::TransferTo(node) => format!("TransferTo {}", node.0),
        Action::TransferToReach(..) => "TransferToReach".to_owned(),
        Action::TransferToListed(_) => "TransferToListed".to_owned(),
    }
}

#[test]
fn a_new_server_learns_before_it_votes_and_votes_before_another_leaves() {
    let steps = transcript(&[1, 2, 4], |peers| peers.link_up(NodeId(4), 4.into(), VERSION, START));
    assert_eq!(
        steps,
        [
            "0 Configure",
            "0 FollowLines",
            "0 AddLearner 4",
            "0 AddVoter 4",
            "0 AddLearner 3",
            "0 FinishReconfig",
            "0 Remove 3"
        ]
    );
}

#[test]
fn a_server_that_was_seen_running_is_awaited_for_five_seconds() {
    // The announcement expires after four.
    let steps = transcript(&[1, 2, 3, 4], |peers| peers.announce_unauthenticated(4.into(), MonoTime::ZERO));
    assert_eq!(steps, ["0 Configure", "0 FollowLines", "5 FinishReconfig"]);
}

#[test]
fn a_new_member_that_has_not_answered_at_its_line_is_stored_without_an_address() {
    let member = |(node, (id, spec))| (id, Member { node: Some(NodeId(node)), spec });
    let members = (1..).zip(lines(&[1, 2, 3])).map(member).collect();
    let state = State::bootstrapped(7, members, (1..=3).map(NodeId).collect(), 1);
    let mut expected = lines(&[1, 2, 3, 4]);
    let book = crate::address_book::AddressBook::new(1.into(), expected.clone(), Default::default());
    let settings = &CoreSettings {
        address_book: Some(std::sync::Arc::new(book.into())),
        ..crate::core::tests::settings()
    };
    // It calls, perhaps from elsewhere.
    let mut peers = linked(3);
    peers.announce_unauthenticated(4.into(), START);
    let (mut edits, mut expansion) = (EditedLines::default(), ExpansionProgress::new(START));
    expansion.try_complete();
    (1..=2).for_each(|node| edits.record(NodeId(node), expected.clone(), START));
    let (logged, members, last, matched) =
        (state.settings(), state.membership(), LogIndex(1), BTreeMap::new());
    let inputs =
        Inputs { settings, logged, members, peers: &peers, expansion: &expansion, last, matched, now: START };
    expected.entry(4.into()).and_modify(|line| *line = placeholder(4.into(), line.role));
    let follow = Command::FollowLines { version: members.version, lines: expected };
    assert_eq!(follow_edits(&inputs, &mut edits).last(), Some(&Action::Propose(follow)));
}

#[test]
fn an_edit_does_not_begin_without_a_majority_of_its_voters() {
    assert_eq!(transcript(&[1, 2, 4, 5], |_| {}), [""; 0]);
}

#[test]
fn a_new_disk_replaces_only_one_that_has_been_absent_for_five_seconds() {
    let new_disk = |peers: &mut Peers| peers.link_up(NodeId(30), 3.into(), VERSION, START);
    assert_eq!(transcript(&[1, 2, 3], new_disk), [""; 0]);
    let steps = transcript(&[1, 2, 3], |peers| {
        peers.link_down(NodeId(3), true, START);
        new_disk(peers);
    });
    assert_eq!(
        steps,
        ["5 BeginReplace", "5 Remove 3", "5 AddLearner 30", "5 AddVoter 30", "5 FinishReconfig"]
    );
}

fn begin_replace() -> Action {
    Action::Propose(Command::BeginReplace { server: Slot(3), node: NodeId(30) })
}

#[test]
fn a_replacement_that_an_earlier_leader_has_logged_spares_a_disk_that_is_back() {
    assert_eq!(transcript_after(&[begin_replace()], &[1, 2, 3], |_| {}), ["0 AbandonReconfig"]);
    let steps =
        transcript_after(&[begin_replace()], &[1, 2, 3], |peers| peers.link_down(NodeId(3), true, START));
    assert_eq!(steps[0], "5 Remove 3");
}

#[test]
fn a_disk_gets_its_vote_back_if_its_replacement_never_arrives() {
    let change = |change| Action::Change(to_entry(change, Some(Slot(3))));
    let earlier = [
        begin_replace(),
        change(MembershipChange::Remove { node: NodeId(3) }),
        change(MembershipChange::AddLearner { node: NodeId(30) }),
    ];
    let alone = transcript_after(&earlier, &[1, 2, 3], |peers| peers.link_down(NodeId(2), true, START));
    assert_eq!(alone.last().unwrap(), "5 FinishReconfig", "a learner costs no vote: {alone:?}");
    assert_eq!(
        transcript_after(&earlier, &[1, 2, 3], |_| {}),
        [
            "30 AbandonReconfig",
            "30 BeginReplace",
            "30 Remove 30",
            "30 AddLearner 3",
            "30 AddVoter 3",
            "30 FinishReconfig"
        ]
    );
}

#[test]
fn the_next_step_waits_until_the_previous_one_is_applied_or_times_out() {
    for (applied, waits_ms) in [(8, 0), (7, 2_000)] {
        let mut reconfiguration = Reconfiguration::new(START);
        reconfiguration.proposed(LogIndex(7), START);
        let due = (0..5_000).find(|&ms| reconfiguration.take_due(LogIndex(applied), START + Millis(ms)));
        assert_eq!(due, Some(waits_ms));
    }
}

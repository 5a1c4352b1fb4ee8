//! Tests of replication to lagging followers, and of the entries retained for them.

use super::*;

/// Returns three voters, with the first as leader. Node 3 has missed `missed` one-byte entries.
fn with_one_behind(settings: impl Fn(Settings) -> Settings, missed: usize) -> Vec<Replicator> {
    let new =
        |id| Replicator::new(settings(Settings::new(NodeId(id))), Recovered::default(), &of(&[1, 2, 3]));
    let mut nodes: Vec<Replicator> = (1..=3).map(|id| new(id).unwrap()).collect();
    nodes[0].campaign();
    exchange(&mut nodes);
    (0..missed).for_each(|_| _ = write(&mut nodes[0]));
    exchange(&mut nodes[..2]);
    nodes
}

/// Lets the leader probe node 3. Returns the offered snapshots, none of which is delivered.
fn offered(nodes: &mut [Replicator]) -> Vec<SnapshotOffer> {
    let mut offered = Vec::new();
    nodes[0].send_heartbeats();
    exchange_through(nodes, None, |message| {
        offered.extend(PeerMessage(message.clone()).snapshot());
        !message.has_snapshot()
    });
    offered
}

/// Like `offered`, but returns only the indexes.
fn offers(nodes: &mut [Replicator]) -> Vec<u64> {
    offered(nodes).iter().map(|offer| offer.index.0).collect()
}

fn snapshot_at(index: u64) -> SnapshotOffer {
    let Nodes { voters, learners } = of(&[1, 2, 3]);
    SnapshotOffer { index: LogIndex(index), term: Term(1), voters, learners, ticket: Bytes::new() }
}

fn keeping(keep_bytes: usize) -> impl Fn(Settings) -> Settings {
    move |settings| Settings { keep_bytes, ..settings }
}

/// Returns the number of applied entries that a node has in memory.
fn kept(node: &Replicator) -> u64 {
    node.committed().0 + 1 - node.node.store().first()
}

#[test]
fn a_node_that_is_a_little_behind_gets_all_it_lacks_in_one_message() {
    let mut nodes = with_one_behind(|settings| settings, 5);
    let mut sent = Vec::new();
    nodes[0].send_heartbeats();
    exchange_through(&mut nodes, None, |message| {
        sent.extend((!message.entries.is_empty()).then_some(message.entries.len()));
        true
    });
    assert_eq!(sent, [5]);
    assert_eq!(nodes[2].committed(), nodes[0].committed());
}

#[test]
fn commit_notice_carries_more_entries_to_a_lagging_node() {
    let mut nodes = with_one_behind(|settings| Settings { message_bytes: 1, ..settings }, 0);
    write(&mut nodes[0]);
    outgoing_messages(&mut nodes[0])
        .into_iter()
        .for_each(|message| nodes[message.to().0 as usize - 1].receive(message).unwrap());
    // Each message holds one entry.
    let (_, LogIndex(first)) = nodes[0].propose(vec![Bytes::from_static(b"x"); 2]).unwrap();
    outgoing_messages(&mut nodes[1]).into_iter().for_each(|response| nodes[0].receive(response).unwrap());
    let to_third = outgoing_messages(&mut nodes[0]).into_iter().filter(|message| message.to() == NodeId(3));
    let sent: Vec<u64> = to_third.flat_map(|message| message.0.entries).map(|entry| entry.index).collect();
    assert_eq!(sent, [first, first + 1]);
}

#[test]
fn a_node_that_does_not_answer_is_sent_sixty_four_messages_or_one_more_if_it_cannot_be_reached() {
    for (is_unreachable, most) in [(false, 64), (true, 2)] {
        let mut leader = led_by_first(2).remove(0);
        write(&mut leader);
        if is_unreachable {
            leader.unreachable(NodeId(2));
        }
        (0..100).for_each(|_| _ = write(&mut leader));
        assert_eq!(outgoing_messages(&mut leader).len(), most);
    }
}

#[test]
fn a_node_that_is_far_behind_is_offered_the_newest_snapshot_again_when_it_has_failed() {
    let mut nodes = with_one_behind(keeping(2), 20);
    assert_eq!(nodes[0].wanted_snapshot(), None);
    assert_eq!(offers(&mut nodes), []);
    assert_eq!(nodes[0].wanted_snapshot(), Some(LogIndex(11)), "the log after it is short enough");
    for index in [11, 12, 10] {
        nodes[0].offer_snapshot(snapshot_at(index));
    }
    assert_eq!(offers(&mut nodes), [12]);
    assert_eq!(offers(&mut nodes), [], "the download is in progress");
    nodes[0].snapshot_failed(NodeId(3));
    assert_eq!(offers(&mut nodes), [12]);
    assert_eq!(nodes[0].take_log_reads(), []);
}

#[test]
fn a_snapshot_that_was_written_again_is_offered_with_its_new_ticket() {
    let mut nodes = with_one_behind(keeping(2), 20);
    for ticket in ["old", "new"] {
        nodes[0].offer_snapshot(SnapshotOffer { ticket: ticket.into(), ..snapshot_at(20) });
    }
    let tickets: Vec<Bytes> = offered(&mut nodes).into_iter().map(|offer| offer.ticket).collect();
    assert_eq!(tickets, ["new"]);
}

#[test]
fn a_node_alone_keeps_no_applied_entries() {
    let mut alone = led_by_first(1);
    write(&mut alone[0]);
    exchange(&mut alone);
    assert_eq!(kept(&alone[0]), 0);
}

/// Writes `count` entries one at a time, and applies them on the first two nodes.
fn write_without_third(nodes: &mut [Replicator], count: usize) {
    for _ in 0..count {
        write(&mut nodes[0]);
        exchange(&mut nodes[..2]);
    }
}

/// Performs the leader's pending read, on a log whose entries all have term 1. Returns its first index.
fn read_log(leader: &mut Replicator) -> Option<u64> {
    let [read] = leader.take_log_reads()[..] else { return None };
    let entry =
        |index| LogEntry { term: Term(1), index: LogIndex(index), data: "x".into(), ..LogEntry::default() };
    let entries = (read.first.0..=read.committed.0.0).take(read.max_bytes).map(entry).collect();
    leader.log_read(read, LogReadOutcome::Entries { previous_term: Term(1), entries });
    Some(read.first.0)
}

/// Performs reads and delivers messages until neither is left. Returns the first index of each read.
fn serve(nodes: &mut [Replicator]) -> Vec<u64> {
    assert_eq!(offers(nodes), []);
    let mut reads = Vec::new();
    while let Some(first) = read_log(&mut nodes[0]) {
        reads.push(first);
        exchange(nodes);
    }
    reads
}

/// Returns nodes of which the third has been offered the snapshot at index 20. Each message holds one entry.
fn with_one_fetching() -> Vec<Replicator> {
    let mut nodes = with_one_behind(|settings| Settings { keep_bytes: 2, message_bytes: 1, ..settings }, 20);
    nodes[0].offer_snapshot(snapshot_at(20));
    assert_eq!(offers(&mut nodes), [20]);
    nodes
}

/// Lets node 3 install the snapshot at index 20. Returns its response.
fn install(nodes: &mut [Replicator]) -> PeerMessage {
    let mut offer = bare(MessageType::MsgSnapshot, 1, 3, 1);
    offer.set_snapshot(message::snapshot(&snapshot_at(20)));
    nodes[2].receive(PeerMessage(offer)).unwrap();
    outgoing_messages(&mut nodes[2]).remove(0)
}

/// Like `serve`, with a report of the applied index after each round. Returns whether node 3 has caught up.
fn serve_with_reports(nodes: &mut [Replicator], rounds: usize) -> bool {
    for _ in 0..rounds {
        let applied = nodes[2].committed();
        nodes[0].has_applied(NodeId(3), applied);
        serve(nodes);
    }
    nodes[2].committed() == nodes[0].committed()
}

#[test]
fn the_log_on_disk_is_sent_if_it_is_smaller_than_the_state() {
    let mut nodes = with_one_behind(keeping(2), 0);
    nodes[0].set_state_bytes(100);
    write_without_third(&mut nodes, 50);
    assert_eq!(serve(&mut nodes), [2]);
    assert_eq!(nodes[2].committed(), LogIndex(51));
    assert_eq!((nodes[0].wanted_snapshot(), nodes[0].log_needed_after()), (None, None));
}

#[test]
fn one_snapshot_suffices_however_much_is_written_during_its_transfer() {
    for is_acknowledged in [true, false] {
        let mut nodes = with_one_fetching();
        write_without_third(&mut nodes, 200);
        nodes[0].offer_snapshot(snapshot_at(200));
        assert_eq!((kept(&nodes[0]), nodes[0].log_needed_after()), (2, Some(LogIndex(20))));
        let response = install(&mut nodes);
        if is_acknowledged {
            nodes[0].receive(response).unwrap();
        } else {
            // The node has restarted from the snapshot.
            nodes[0].snapshot_failed(NodeId(3));
            serve(&mut nodes);
        }
        assert!(serve_with_reports(&mut nodes, 200));
        assert_eq!(nodes[0].log_needed_after(), None);
    }
}

#[test]
fn entries_from_the_disk_are_sent_only_a_window_ahead_of_the_applied_index() {
    let mut nodes = with_one_fetching();
    write_without_third(&mut nodes, 50);
    let response = install(&mut nodes);
    nodes[0].receive(response).unwrap();
    assert_eq!(serve(&mut nodes), [21]);
    assert_eq!(serve(&mut nodes), []);
    // After the probe, one entry with its overhead fills a window of 32 bytes.
    assert_eq!((nodes[2].last().0, nodes[0].log_needed_after()), (LogIndex(22), Some(LogIndex(22))));
    nodes[0].has_applied(NodeId(3), LogIndex(22));
    exchange(&mut nodes);
    assert_eq!(nodes[2].last().0, LogIndex(23));

    // The next append is lost, and the window is full.
    nodes[0].has_applied(NodeId(3), LogIndex(23));
    exchange(&mut nodes[..2]);
    assert_eq!(serve(&mut nodes), [24]);
    assert_eq!(nodes[2].last().0, LogIndex(25));
}

#[test]
fn a_node_that_is_slower_than_the_writes_gets_another_snapshot_when_its_lag_has_doubled() {
    let mut nodes = with_one_fetching();
    write_without_third(&mut nodes, 50);
    let response = install(&mut nodes);
    nodes[0].receive(response).unwrap();
    serve(&mut nodes);
    write_without_third(&mut nodes, 50);
    assert_eq!(nodes[0].wanted_snapshot(), None);
    write_without_third(&mut nodes, 20);
    assert!(nodes[0].wanted_snapshot() > Some(LogIndex(100)));
}

#[test]
fn a_failed_read_leads_to_a_snapshot_beyond_the_defect() {
    for (outcome, wanted) in [(LogReadOutcome::Purged, 2), (LogReadOutcome::Unreadable, 4)] {
        let mut nodes = with_one_behind(keeping(2), 5);
        assert_eq!(offers(&mut nodes), []);
        let [read] = nodes[0].take_log_reads()[..] else { panic!("one read at a time") };
        assert_eq!((read.first, read.committed), (LogIndex(2), (LogIndex(4), Term(1))));
        nodes[0].log_read(read, outcome);
        nodes[0].offer_snapshot(snapshot_at(wanted - 1));
        assert_eq!(offers(&mut nodes), []);
        nodes[0].offer_snapshot(snapshot_at(wanted));
        assert_eq!(offers(&mut nodes), [wanted]);
    }
}

#[test]
fn a_deposed_leader_sends_nothing_that_it_has_read() {
    let mut nodes = with_one_behind(keeping(2), 5);
    assert_eq!(offers(&mut nodes), []);
    nodes[0].receive(PeerMessage(bare(MsgHeartbeat, 2, 1, 2))).unwrap();
    assert_eq!(read_log(&mut nodes[0]), Some(2));
    assert!(outgoing_messages(&mut nodes[0]).iter().all(|message| message.to() == NodeId(2)));
    assert_eq!(nodes[0].log_needed_after(), None);
}

#[test]
fn a_divergent_tail_is_replaced_with_one_read() {
    let log = |terms: &[(u64, u64)], commit| {
        let terms = terms.iter().flat_map(|&(term, count)| (0..count).map(move |_| Term(term)));
        let entry = |(term, index)| LogEntry {
            term,
            index: LogIndex(index),
            data: "x".into(),
            ..LogEntry::default()
        };
        let hard_state = HardState { term: 2, vote: NodeId::NONE, commit };
        Recovered { hard_state, entries: terms.zip(1..).map(entry).collect(), ..Recovered::default() }
    };
    let (agreed, divergent) = (log(&[(1, 5), (2, 45)], 50), log(&[(1, 30)], 5));
    let new =
        |(id, log)| Replicator::new(keeping(2)(Settings::new(NodeId(id))), log, &of(&[1, 2, 3])).unwrap();
    let mut nodes = [(1, agreed.clone()), (2, agreed.clone()), (3, divergent)].map(new);
    nodes[0].set_state_bytes(100);
    exchange(&mut nodes);
    nodes[0].campaign();
    exchange(&mut nodes);
    let [read] = nodes[0].take_log_reads()[..] else { panic!("one read at a time") };
    assert_eq!(read.first, LogIndex(6));
    let entries = agreed.entries[5..].to_vec();
    nodes[0].log_read(read, LogReadOutcome::Entries { previous_term: Term(1), entries });
    exchange(&mut nodes);
    assert_eq!(nodes[2].last(), nodes[0].last());
}

/// Returns whether the leader keeps its log for node 3 after `ticks` ticks, during which `heard` nodes are reachable.
fn is_kept_after(nodes: &mut [Replicator], ticks: usize, heard: usize) -> bool {
    for _ in 0..ticks {
        nodes[0].tick();
        exchange(&mut nodes[..heard]);
    }
    nodes[0].log_needed_after().is_some()
}

#[test]
fn the_log_is_kept_for_a_silent_node_as_long_as_its_restart_may_take() {
    let mut nodes = with_one_behind(keeping(2), 20);
    assert_eq!(offers(&mut nodes), []);
    nodes[0].set_state_bytes(10 << 20);
    assert!(is_kept_after(&mut nodes, 300, 3));
    assert!(is_kept_after(&mut nodes, 210, 2));
    assert!(!is_kept_after(&mut nodes, 1, 2));
}

#[test]
fn the_log_is_kept_during_a_fetch_unless_the_node_is_silent() {
    let mut nodes = with_one_fetching();
    assert!(is_kept_after(&mut nodes, 200, 2));
    assert!(!is_kept_after(&mut nodes, 1, 2));
    assert!(is_kept_after(&mut nodes, 300, 3));
}

#[test]
fn a_node_that_returns_with_an_unacknowledged_snapshot_continues_after_it() {
    let mut nodes = with_one_fetching();
    nodes[0].set_state_bytes(1_000);
    write_without_third(&mut nodes, 5);
    install(&mut nodes);
    nodes[0].snapshot_failed(NodeId(3));
    assert!(!is_kept_after(&mut nodes, 201, 2));
    nodes[0].take_log_reads().into_iter().for_each(|read| nodes[0].log_read(read, LogReadOutcome::Purged));
    assert_eq!(serve(&mut nodes), [21]);
    assert!(nodes[2].is_behind() && serve_with_reports(&mut nodes, 10) && !nodes[2].is_behind());
}

#[test]
fn a_snapshot_is_taken_unless_the_log_has_passed_it() {
    let mut node = with_one_behind(keeping(2), 5).remove(1);
    let mut takes = |index, asked| {
        let mut offer = bare(MessageType::MsgSnapshot, 1, 2, 1);
        offer.set_snapshot(message::snapshot(&snapshot_at(index)));
        node.receive(PeerMessage(offer)).unwrap();
        node.has_accepted_snapshot(LogIndex(asked))
    };
    assert!(!takes(4, 4));
    assert!(takes(9, 9));
    assert!(!takes(8, 8));
}

#[test]
fn nodes_are_listed_by_their_ids_and_only_a_leader_knows_their_progress() {
    let ids: Vec<u64> = (1..=12).collect();
    let nodes = Nodes { voters: node_ids(&ids[..6]), learners: node_ids(&ids[6..]) };
    let mut voters: Vec<Replicator> = ids[..6].iter().map(|&id| fresh(id, &nodes)).collect();
    voters[0].campaign();
    exchange(&mut voters);
    assert_eq!(voters[0].membership(), nodes);
    let others: Vec<NodeId> = voters[0].progress().iter().map(|peer| peer.node).collect();
    assert_eq!(others, node_ids(&ids[1..]));
    assert_eq!(voters[1].progress(), []);
}

#[test]
fn an_empty_node_is_never_sent_the_first_entry() {
    let entry = |index| LogEntry { term: Term(1), index: LogIndex(index), ..LogEntry::default() };
    let change = MembershipEntry { step: Step::AddLearner, node: NodeId(2), context: Bytes::new() };
    let added = LogEntry { kind: EntryKind::Membership, data: change.encode(), ..entry(2) };
    let hard_state = HardState { term: 1, vote: NodeId(1), commit: 2 };
    let on_disk = Recovered { applied: (0, 0), hard_state, entries: vec![entry(1), added.clone(), entry(3)] };
    let mut first = Replicator::new(Settings::new(NodeId(1)), on_disk, &alone()).unwrap();
    let round = first.poll().unwrap();
    first.persisted(round.number);
    // The core reports only the last of the entries that it applies together.
    first.apply_membership(&added).unwrap();
    first.applied(added.index);
    first.campaign();
    let mut nodes = [first, fresh(2, &Nodes::default())];
    exchange(&mut nodes);
    nodes[0].send_heartbeats();
    exchange(&mut nodes);
    assert_eq!(nodes[1].last_index(), LogIndex(0));
    assert!(nodes[0].wanted_snapshot().is_some());
}

#[test]
fn an_entry_is_not_durable_while_a_waiting_round_replaces_it() {
    let mut node = fresh(2, &of(&[1, 2, 3, 4, 5]));
    let rounds = [(1, 1, &[1][..]), (3, 2, &[2]), (1, 3, &[1, 3])].map(|(from, term, terms)| {
        let entries = (1..).zip(terms).map(|(index, &term)| Entry { index, term, ..Entry::default() });
        let entries = entries.collect::<Vec<_>>().into();
        node.receive(PeerMessage(Message { entries, ..bare(MsgAppend, from, 2, term) })).unwrap();
        node.poll().unwrap().number
    });
    let durable = rounds.map(|round| {
        node.persisted(round);
        node.durable().0
    });
    assert_eq!(durable, [0, 0, 2]);
}

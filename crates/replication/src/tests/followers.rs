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
fn a_node_that_does_not_answer_is_sent_sixty_four_messages_or_one_if_it_cannot_be_reached() {
    for (is_unreachable, most) in [(false, 64), (true, 1)] {
        let mut leader = led_by_first(2).remove(0);
        if is_unreachable {
            leader.unreachable(NodeId(2));
        }
        (0..100).for_each(|_| _ = write(&mut leader));
        assert_eq!(outgoing_messages(&mut leader).len(), most);
    }
}

#[test]
fn a_node_that_is_far_behind_is_offered_the_newest_snapshot_again_when_it_has_failed() {
    let mut nodes = with_one_behind(keeping(2), 5);
    assert_eq!(nodes[0].wanted_snapshot(), None);
    assert_eq!(offers(&mut nodes), []);
    assert_eq!(nodes[0].wanted_snapshot(), Some(LogIndex(4)), "the entries after it are still there");
    for index in [4, 5, 3] {
        nodes[0].offer_snapshot(snapshot_at(index));
    }
    assert_eq!(offers(&mut nodes), [5]);
    assert_eq!(offers(&mut nodes), [], "the download is in progress");
    nodes[0].snapshot_failed(NodeId(3));
    assert_eq!(offers(&mut nodes), [5]);
}

#[test]
fn a_snapshot_that_was_written_again_is_offered_with_its_new_ticket() {
    let mut nodes = with_one_behind(keeping(2), 5);
    for ticket in ["old", "new"] {
        nodes[0].offer_snapshot(SnapshotOffer { ticket: ticket.into(), ..snapshot_at(5) });
    }
    let tickets: Vec<Bytes> = offered(&mut nodes).into_iter().map(|offer| offer.ticket).collect();
    assert_eq!(tickets, ["new"]);
}

#[test]
fn more_is_kept_while_a_node_fetches_a_snapshot_and_nothing_by_a_node_alone() {
    let mut nodes = with_one_behind(keeping(2), 5);
    assert_eq!(kept(&nodes[0]), 2);
    nodes[0].offer_snapshot(snapshot_at(5));
    assert_eq!(offers(&mut nodes), [5]);
    (0..40).for_each(|_| _ = write(&mut nodes[0]));
    exchange(&mut nodes[..2]);
    assert_eq!((kept(&nodes[0]), kept(&nodes[1])), (32, 2));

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

#[test]
fn entries_appended_during_a_snapshot_are_kept_for_the_waiting_node() {
    let mut nodes = with_one_behind(keeping(2), 5);
    assert_eq!(offers(&mut nodes), []);
    write_without_third(&mut nodes, 10);
    nodes[0].offer_snapshot(snapshot_at(6));
    assert_eq!(offers(&mut nodes), [6]);
}

/// Returns the number of entries that the leader retains after one more write and `ticks` ticks, during which `heard`
/// nodes are reachable.
fn kept_after(nodes: &mut [Replicator], ticks: usize, heard: usize) -> u64 {
    write_without_third(nodes, 1);
    for _ in 0..ticks {
        nodes[0].tick();
        exchange(&mut nodes[..heard]);
    }
    kept(&nodes[0])
}

#[test]
fn nothing_is_kept_for_a_node_that_waits_for_a_snapshot_and_falls_silent() {
    let mut nodes = with_one_behind(keeping(2), 5);
    assert_eq!(offers(&mut nodes), []);
    assert_eq!(kept_after(&mut nodes, 300, 3), 3);
    assert_eq!(kept_after(&mut nodes, 200, 2), 4);
    assert_eq!(kept_after(&mut nodes, 1, 2), 2);
}

#[test]
fn entries_are_kept_for_a_silent_node_until_its_fetch_is_given_up() {
    let mut nodes = with_one_behind(keeping(2), 5);
    nodes[0].offer_snapshot(snapshot_at(5));
    assert_eq!(offers(&mut nodes), [5]);
    nodes[0].tick();
    assert_eq!(kept_after(&mut nodes, 300, 2), 3);
    nodes[0].snapshot_failed(NodeId(3));
    assert_eq!(kept_after(&mut nodes, 0, 2), 2);
}

#[test]
fn entries_behind_a_snapshot_are_kept_until_its_receiver_has_them() {
    let mut nodes = with_one_behind(keeping(2), 5);
    nodes[0].offer_snapshot(snapshot_at(6));
    assert_eq!(offers(&mut nodes), [6]);
    write_without_third(&mut nodes, 10);
    let mut offer = bare(MessageType::MsgSnapshot, 1, 3, 1);
    offer.set_snapshot(message::snapshot(&snapshot_at(6)));
    nodes[2].receive(PeerMessage(offer)).unwrap();
    outgoing_messages(&mut nodes[2]).into_iter().for_each(|response| nodes[0].receive(response).unwrap());
    write_without_third(&mut nodes, 10);
    assert_eq!(kept(&nodes[0]), 20, "none that the snapshot has");

    assert_eq!(offers(&mut nodes), []);
    assert_eq!(nodes[2].committed(), nodes[0].committed());
    write_without_third(&mut nodes, 10);
    assert_eq!(kept(&nodes[0]), 2);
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

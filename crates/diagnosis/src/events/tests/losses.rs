//! Groups of lost sessions and their recovery, in a model of the tree.

use super::super::journal::KEPT;
use super::super::loss_group::singular;
use super::*;
use crate::Cause;
use crate::cause::Culprit;

#[derive(Default)]
struct World {
    journal: Journal,
    now_ms: i64,
    zxid: i64,
    /// Ephemerals by parent and name.
    tree: BTreeMap<String, BTreeMap<String, Ephemeral>>,
    /// Number of further children of every parent.
    persistent: u32,
    losses: Vec<LostSession>,
}

impl World {
    fn create(&mut self, parent: &str, prefix: &str, numbers: std::ops::Range<u32>) {
        for name in numbers.map(|number| format!("{prefix}{number}")) {
            self.zxid += 1;
            let znode = Ephemeral::new(&name, self.zxid, self.now_ms);
            self.tree.entry(parent.to_owned()).or_default().insert(name, znode);
        }
    }

    fn loss(&mut self, address: &str) -> LostSession {
        self.zxid += 1;
        LostSession {
            session: format!("{:#x}", self.zxid),
            zxid: self.zxid,
            at_ms: self.now_ms,
            last_heard_ms: self.now_ms - 4_000,
            cause: Cause::ClientSilent,
            culprit: None,
            host_answers: None,
            server: 1,
            address: address.parse().ok(),
            timeout_ms: 4_000,
            ephemerals: 0,
            parents: Vec::new(),
            paths: Vec::new(),
        }
    }

    fn add(&mut self, loss: LostSession) {
        self.journal.add_losses(std::slice::from_ref(&loss));
        self.losses.push(loss);
    }

    /// Expires the owners of these znodes.
    fn lose(&mut self, parent: &str, prefix: &str, numbers: std::ops::Range<u32>) {
        for name in numbers.map(|number| format!("{prefix}{number}")) {
            let siblings = self.tree.get_mut(parent).unwrap();
            let parents = vec![(parent.to_owned(), 1, siblings.len() as u32 + self.persistent)];
            siblings.remove(&name).unwrap();
            let loss = LostSession {
                ephemerals: 1,
                parents,
                paths: vec![format!("{}/{name}", parent.trim_end_matches('/'))],
                ..self.loss("10.1.7.4")
            };
            self.add(loss);
        }
    }

    fn wait(&mut self, seconds: i64) {
        self.now_ms += seconds * 1_000;
        for path in self.journal.awaited_parents() {
            let ephemerals: Vec<Ephemeral> = self.tree[&path].values().copied().collect();
            let listing = Listing {
                zxid: self.zxid,
                children: ephemerals.len() as u32 + self.persistent,
                ephemerals: Some(ephemerals),
            };
            self.journal.count_znodes(&path, &listing);
        }
        self.journal.settle_losses(self.now_ms);
    }

    #[track_caller]
    fn expect(&self, expected: &[(RecoveryState, &str)]) {
        let events: Vec<LossEvent> = self.journal.losses().collect();
        let found: Vec<_> =
            events.iter().map(|event| (event.recovery.state, &*event.recovery.text)).collect();
        assert_eq!(found, expected);
    }

    fn sizes(&self) -> Vec<usize> {
        self.journal.losses().map(|event| event.group.sessions).collect()
    }
}

use RecoveryState::{NotRecovered, Partial, Recovered, Unknown};

const CLIENT: Client = Client {
    address: std::net::IpAddr::V4(std::net::Ipv4Addr::new(10, 1, 7, 4)),
    timeout_ms: 4_000,
    has_ephemerals: false,
};

/// 20 clients have been lost and are back under new names. 40 others were lost 10 s later, and are not.
fn returned_and_killed() -> World {
    let mut world = World::default();
    world.create("/curator", "a", 0..20);
    world.create("/workers", "w", 0..40);
    world.wait(60);
    world.lose("/curator", "a", 0..20);
    world.wait(10);
    world.lose("/workers", "w", 0..40);
    world.wait(10);
    world.create("/curator", "b", 0..20);
    world.wait(10);
    world
}

pub(super) fn two_incidents() -> Journal {
    let mut world = returned_and_killed();
    let loss = world.loss("10.1.7.4");
    world.add(loss);
    world.journal
}

/// Calls everything that changes groups.
pub(super) fn exercise(journal: &mut Journal) {
    let mut world =
        World { journal: std::mem::take(journal), now_ms: 71_000, zxid: 1_000, ..World::default() };
    world.create("/curator", "a", 0..3);
    world.create("/workers", "w", 0..3);
    world.lose("/workers", "w", 0..1);
    world.journal.count_clients(&[(100_000, CLIENT)], 100_000);
    world.wait(10);
    *journal = world.journal;
}

#[test]
fn clients_that_return_and_clients_that_do_not_are_separate_events() {
    let mut world = returned_and_killed();
    let expected = [
        (Recovered, "/curator lost 20 of 20 members; 20 are back."),
        (NotRecovered, "/workers lost 40 of 40 members; none is back."),
    ];
    world.expect(&expected);
    let events: Vec<LossEvent> = world.journal.losses().collect();
    let outcome =
        |event: &LossEvent| (event.group.returned, event.group.is_over, event.recovery.recovered_ms);
    assert_eq!(events.iter().map(outcome).collect::<Vec<_>>(), [(20, true, Some(80_000)), (0, false, None)]);
    assert!(events[1].group.summary.starts_with("40 sessions from 10.1.7.4 were lost: "));

    // Neither a later loss nor the passing of time changes an event.
    world.lose("/curator", "b", 0..20);
    world.wait(48 * 3_600);
    world.create("/workers", "w", 0..40);
    world.wait(10);
    assert_eq!(world.journal.losses().take(2).collect::<Vec<_>>(), events);
}

#[test]
fn a_new_znode_counts_for_one_event_and_no_more_return_than_were_lost() {
    let mut world = World::default();
    world.create("/s", "w", 0..150);
    world.wait(60);
    world.lose("/s", "w", 0..50);
    world.wait(60);
    world.lose("/s", "w", 50..150);
    world.wait(1);
    // The names show that these belong to the earlier event.
    world.create("/s", "w", 0..10);
    world.create("/s", "x", 0..98);
    world.wait(10);
    world.wait(10);
    world.expect(&[
        (Partial, "/s lost 50 of 150 members; 10 are back."),
        (Partial, "/s lost 100 of 100 members; 98 are back."),
    ]);
    world.create("/s", "y", 0..500);
    world.wait(10);
    world.expect(&[
        (Recovered, "/s lost 50 of 150 members; 50 are back."),
        (Recovered, "/s lost 100 of 100 members; 100 are back."),
    ]);
}

#[test]
fn only_ephemerals_are_members() {
    let mut world = World { persistent: 3, ..World::default() };
    world.create("/", "controller", 0..1);
    world.wait(60);
    world.lose("/", "controller", 0..1);
    world.expect(&[(NotRecovered, "/ lost 1 member.")]);
    world.wait(1);
    world.expect(&[(NotRecovered, "/ lost 1 of 1 member; none is back.")]);
    world.create("/", "controller", 0..1);
    world.wait(10);
    world.expect(&[(Recovered, "/ lost 1 of 1 member; 1 is back.")]);
}

#[test]
fn members_that_return_and_fail_again_are_not_counted_twice() {
    let storms = |pause| {
        let mut world = World::default();
        world.create("/s", "w", 0..6);
        world.wait(60);
        world.lose("/s", "w", 0..5);
        world.create("/s", "w", 10..14);
        world.wait(pause);
        world.lose("/s", "w", 10..14);
        world.wait(1);
        world
    };
    storms(10).expect(&[
        (Partial, "/s lost 5 of 6 members; 4 are back."),
        (NotRecovered, "/s lost 4 of 5 members; none is back."),
    ]);
    storms(3).expect(&[(Partial, "/s lost 9 members while others joined; 4 are back.")]);
}

#[test]
fn new_members_of_another_application_are_not_returns() {
    let mut world = World::default();
    world.create("/s", "web-", 0..6);
    world.create("/s", "db-", 6..12);
    world.wait(60);
    world.lose("/s", "web-", 0..6);
    world.create("/s", "db-", 12..18);
    world.wait(10);
    let text = "/s lost 6 of 12 members; none is back, but 6 joined under names like those of the surviving members.";
    world.expect(&[(Unknown, text)]);
    world.create("/s", "web-", 18..24);
    world.wait(10);
    world.expect(&[(Recovered, "/s lost 6 of 12 members; 6 are back.")]);
}

#[test]
fn any_number_of_early_members_is_mentioned_unless_the_sessions_were_killed() {
    let outcome = |joined, cause| {
        let mut world = World { now_ms: 60_000, ..World::default() };
        world.create("/s", "w", 0..joined);
        let loss = LostSession {
            cause,
            ephemerals: 2,
            parents: vec![("/s".into(), 2, 2 + joined)],
            ..world.loss("")
        };
        world.add(loss);
        world.wait(10);
        let recovery = world.journal.losses().next().unwrap().recovery;
        (recovery.state, recovery.text.contains(&format!("but {joined} joined shortly before")))
    };
    assert_eq!(outcome(1, Cause::ClientGone), (NotRecovered, true));
    assert_eq!(outcome(3, Cause::ClientGone), (Unknown, true));
    assert_eq!(outcome(3, Cause::KilledByOperator), (NotRecovered, false));
}

#[test]
fn survivors_that_register_again_are_not_returns() {
    let mut world = World::default();
    world.create("/s", "w", 0..10);
    world.wait(60);
    world.lose("/s", "w", 0..5);
    for number in 5..10 {
        world.tree.get_mut("/s").unwrap().remove(&format!("w{number}"));
        world.wait(1);
        world.create("/s", "x", number..number + 1);
        world.wait(1);
    }
    world.expect(&[(NotRecovered, "/s lost 5 of 10 members; none is back.")]);
}

#[test]
fn the_outcome_is_unknown_if_replacements_came_first_or_the_parent_is_huge() {
    let mut world = World::default();
    world.create("/s", "w", 0..5);
    world.wait(60);
    world.create("/s", "x", 0..5);
    world.wait(3);
    world.lose("/s", "w", 0..5);
    world.wait(10);
    let early = "/s lost 5 of 10 members; none is back, but 5 joined shortly before the loss, possibly from restarted clients.";
    world.expect(&[(Unknown, early)]);

    let mut world = World::default();
    world.create("/s", "w", 0..1);
    world.lose("/s", "w", 0..1);
    world.journal.count_znodes("/s", &Listing { zxid: world.zxid, children: 1_000_000, ephemerals: None });
    world.expect(&[(Unknown, "/s lost 1 of 1 member; it has too many children to follow.")]);
}

#[test]
fn clients_without_ephemerals_are_matched_one_for_one() {
    let mut world = World { now_ms: 60_000, ..World::default() };
    for _ in 0..2 {
        let loss = world.loss("10.1.7.4");
        world.add(loss);
    }
    let others = [Client { timeout_ms: 9_000, ..CLIENT }, Client { has_ephemerals: true, ..CLIENT }];
    world.journal.count_clients(&[(59_000, CLIENT), (61_000, others[0]), (61_000, others[1])], 62_000);
    world.wait(10);
    world.expect(&[(
        Unknown,
        "It is unknown whether the 2 clients are back: no similar sessions have appeared.",
    )]);
    for _ in 0..2 {
        world.journal.count_clients(&[(65_000, CLIENT)], 67_000);
        world.expect(&[(
            Partial,
            "Judging by similar sessions from the same addresses, 1 of 2 clients is back.",
        )]);
    }
    world.journal.count_clients(&[(68_000, CLIENT), (68_000, CLIENT)], 69_000);
    world.wait(1);
    world.expect(&[(
        Recovered,
        "Judging by similar sessions from the same addresses, 2 of 2 clients are back.",
    )]);
}

#[test]
fn a_storm_is_one_small_event_that_single_losses_do_not_evict() {
    let mut world = World::default();
    for number in 0..10_000 {
        world.now_ms += if number % 2_000 == 0 { 10_000 } else { 1 };
        let parents = vec![(format!("/jobs/{number}"), 1, 1)];
        let address = format!("10.1.{}.{}", number % 40, number % 251);
        let loss = LostSession { ephemerals: 1, parents, ..world.loss(&address) };
        world.add(loss);
    }
    assert_eq!(world.sizes(), [10_000]);
    assert!(serde_json::to_vec(&world.journal.since(0)).unwrap().len() < 32 << 10);
    for _ in 0..2 * KEPT {
        world.now_ms += 60_000;
        let loss = world.loss("10.9.9.9");
        world.add(loss);
    }
    let events = timeline(&world.journal, world.now_ms);
    assert_eq!(events.len(), KEPT + 1);
    assert!(
        events[KEPT].summary.starts_with("10000 sessions from 10.1.0.0/16 were lost: "),
        "{:?}",
        events[KEPT]
    );
}

#[test]
fn a_public_loss_has_its_cause_and_recovery_but_nothing_about_its_clients() {
    let events = timeline(&two_incidents(), 1 << 41).into_iter().map(Event::without_clients);
    let mut found = Vec::new();
    for event in events {
        let json = serde_json::to_string(&event).unwrap();
        assert!(
            ["10.1.", "0x", "/curator", "/workers"].iter().all(|private| !json.contains(private)),
            "{json}"
        );
        let LossEvent { group, recovery, is_redacted, .. } = event.loss.unwrap();
        assert!(is_redacted && group.summary == event.summary);
        let lost =
            event.summary.strip_suffix(": heartbeats stopped (client pause or network fault).").unwrap();
        found.push((recovery.state, format!("{lost}. {}", recovery.text)));
    }
    let expected = [
        (
            Unknown,
            "1 session was lost. It is unknown whether the client is back: no similar session has appeared.",
        ),
        (NotRecovered, "40 sessions were lost. 40 ephemeral znodes were deleted; none is back."),
        (Recovered, "20 sessions were lost. 20 ephemeral znodes were deleted; 20 are back."),
    ];
    assert_eq!(found, expected.map(|(state, text)| (state, text.to_owned())));
}

#[test]
fn causes_subnets_and_failed_servers_separate_incidents() {
    let sizes = |cause, later: fn(LostSession) -> LostSession| {
        let mut world = World::default();
        for number in 0..6 {
            let loss = LostSession { cause, ..world.loss("10.1.7.4") };
            world.add(if number < 5 { loss } else { later(LostSession { at_ms: 20_000, ..loss }) });
        }
        world.sizes()
    };
    let elsewhere = |loss| LostSession { address: "10.2.0.1".parse().ok(), ..loss };
    assert_eq!(sizes(Cause::ClientGone, |loss| LostSession { server: 2, ..loss }), [6]);
    assert_eq!(sizes(Cause::ClientGone, |loss| LostSession { cause: Cause::ClientSilent, ..loss }), [5, 1]);
    assert_eq!(sizes(Cause::ClientGone, elsewhere), [5, 1]);
    assert_eq!(sizes(Cause::ServerStopped, elsewhere), [6]);
    assert_eq!(sizes(Cause::ServerStopped, |loss| LostSession { server: 2, ..loss }), [5, 1]);
}

#[test]
fn a_new_leader_continues_the_groups_from_any_older_copy() {
    for seed in 0..50 {
        let (mut world, mut random) = (World::default(), Random::new(seed));
        let mut copies = Vec::new();
        for _ in 0..60 {
            world.now_ms += [0, 100, 5_000, 40_000][random.below(4)];
            let cause = [Cause::ClientGone, Cause::ClientSilent][random.below(2)];
            let parents = vec![(format!("/p{}", random.below(3)), 1, 9)];
            let loss = LostSession { cause, ephemerals: 1, parents, ..world.loss("10.1.7.4") };
            world.add(loss);
            copies.push(world.journal.since(0));
        }
        let mut successor = Journal::default();
        successor.merge(encoded(&copies[random.below(60)]));
        successor.add_losses(&world.losses);
        successor.merge(encoded(&copies[random.below(60)]));
        assert!(successor.losses().eq(world.journal.losses()), "seed {seed}");
        assert_eq!(world.sizes().iter().sum::<usize>(), 60);
    }
}

#[test]
fn a_single_session_is_described_in_the_singular() {
    use Cause::*;
    for cause in [
        KilledByOperator,
        ReplacedByRestart,
        ClientSilent,
        ClientGone,
        ClientLate,
        ClientMisbehaved,
        ServerStalled,
        ServerStopped,
        ServerCutOff,
        ServerUnreachable,
        ServerOverloaded,
        SlowHandshake,
        ReplyTooLarge,
        Cause::Unknown,
    ] {
        let clause = singular(cause.clause(&[1]));
        let is_plural = |word| ["they", "their", "them", "clients", "were"].contains(&word);
        assert!(!clause.split([' ', ',']).any(is_plural), "{clause}");
    }
}

#[test]
fn the_sessions_of_a_failed_proxy_are_a_group_of_their_own() {
    let mut world = World::default();
    for culprit in [
        Some(Culprit::ProxySilent),
        None,
        Some(Culprit::ProxySilent),
        Some(Culprit::Outage { for_ms: 23_000 }),
    ] {
        let loss = LostSession { culprit, ..world.loss("10.1.7.4") };
        world.add(loss);
    }
    let mut copy = Journal::default();
    copy.merge(encoded(&world.journal.since(0)));
    let summaries: Vec<String> =
        copy.losses().map(|loss| loss_event(loss).without_clients().summary).collect();
    assert_eq!(
        summaries,
        [
            "2 sessions were lost: their proxy stopped responding (a pause, or a fault of its host or network).",
            "1 session was lost: heartbeats stopped (client pause or network fault).",
            "1 session was lost: the servers were down or had no quorum for 23 s, and its client did not resume it afterwards.",
        ]
    );
}

#[test]
fn a_late_verdict_reaches_the_event_and_its_copies() {
    let (mut world, mut copy, mut groups) = (World::default(), Journal::default(), Vec::new());
    let losses =
        [Some(false), None].map(|host_answers| LostSession { host_answers, ..world.loss("10.1.7.4") });
    world.journal.add_losses_with(&losses, |_, group| groups.push(group));
    copy.merge(world.journal.since(0));
    let changes = world.journal.changes();
    groups.into_iter().for_each(|group| world.journal.add_verdict(group, Some(true)));
    copy.merge(world.journal.since(changes));
    let summary = copy.losses().next().unwrap().group.summary;
    assert!(
        summary.ends_with("(process paused or blocked for 1, host or network unreachable for 1)."),
        "{summary}"
    );
}

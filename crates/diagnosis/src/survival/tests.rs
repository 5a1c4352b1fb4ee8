use super::*;
use crate::health::{Name, Notes, note};

/// A model of Raft's rules. Sets of voters are bit masks.
struct Model {
    voters: usize,
    /// For each voter, those that it reaches, including itself.
    reaches: Vec<u32>,
}

impl Model {
    fn has_quorum(&self, voter: usize, among: u32) -> bool {
        2 * (self.reaches[voter] & among).count_ones() as usize > self.voters
    }

    /// Whether a leader is elected for every order of the logs. The voter with the longest log wins if it reaches a quorum.
    /// Otherwise it votes for no other.
    fn always_elects(&self, among: u32) -> bool {
        let mut longest = (0..self.voters).filter(|voter| among >> voter & 1 == 1);
        among != 0 && longest.all(|it| self.has_quorum(it, among) || self.always_elects(among & !(1 << it)))
    }

    /// Voter 0 is the current leader.
    fn commits(&self, among: u32) -> bool {
        among & 1 == 1 && self.has_quorum(0, among) || self.always_elects(among)
    }
}

#[test]
fn every_answer_holds_for_all_links_faults_and_logs_of_up_to_five_voters() {
    for voters in 1..=5 {
        let pairs: Vec<(usize, usize)> = (0..voters).flat_map(|b| (0..b).map(move |a| (a, b))).collect();
        let all = (1u32 << voters) - 1;
        for broken in 0..1u32 << pairs.len() {
            let mut model = Model { voters, reaches: vec![all; voters] };
            let mut linked = Survival::new((0..voters as i64).map(|id| (id, None)), Some(0));
            for (_, &(a, b)) in pairs.iter().enumerate().filter(|(at, _)| broken >> at & 1 == 1) {
                model.reaches[a] &= !(1 << b);
                model.reaches[b] &= !(1 << a);
                linked.break_link(b as i64, a as i64);
            }
            let commits: Vec<bool> = (0..=all).map(|among| model.commits(among)).collect();
            for fit in 0..=all {
                let mut survival = linked.clone();
                let faulty = (0..voters as i64).filter(|id| fit >> id & 1 == 0);
                faulty.for_each(|id| survival.add_fault(id, Fault::Lagging));
                for stopped in 0..voters {
                    let expected = commits[(fit & !(1 << stopped)) as usize];
                    assert_eq!(survival.can_stop(stopped as i64), expected, "{stopped} of {survival:?}");
                }
                let tolerated = survival.tolerated_failures() as u32;
                for failed in (1..=all).filter(|failed| failed.count_ones() <= tolerated) {
                    assert!(commits[(fit & !failed) as usize], "{failed:b} of {survival:?}");
                }
                assert!(broken != 0 || survival.counting() == fit.count_ones() as usize, "{survival:?}");
            }
        }
    }
}

fn star() -> Survival {
    let mut star = Survival::new((1..=5).map(|id| (id, None)), Some(5));
    (1..=4).for_each(|one| (1..=4).for_each(|other| star.break_link(one, other)));
    star
}

#[test]
fn only_faults_of_serving_voters_are_a_weakness() {
    assert_eq!(
        star().weakness().unwrap().to_string(),
        "the ensemble tolerates no failure, because there is no link between servers 1 and 2, 1 and 3, 1 and 4, 2 and 3, \
         2 and 4, 3 and 4; check the network and the firewalls between these servers"
    );
    let mut five = Survival::new((1..=5).map(|id| (id, None)), Some(5));
    five.add_fault(1, Fault::Lagging);
    let weakness = five.weakness().unwrap().to_string();
    assert!(weakness.starts_with("the ensemble tolerates 1 failure, because server 1 has not"), "{weakness}");
    let mut down = Survival::new([(1, None), (2, None), (3, Some(Fault::Unreachable))], Some(1));
    down.break_link(2, 3);
    assert_eq!((down.weakness(), down.tolerated_failures()), (None, 0));
}

#[test]
fn a_report_round_trips_through_srvr() {
    let mut survival = Survival::new([(-7, None), (2, Some(Fault::Lagging)), (3, None)], None);
    survival.break_link(3, -7);
    let report = MemberReport { cluster: u64::MAX, server: 2, durable_zxid: 0x1_0000_0005, survival };
    let lines = report.to_string();
    assert!(lines.ends_with("Durable: 0x100000005\nVoters: -7, 2 lagging, 3; no link -7/3\n"), "{lines}");
    assert_eq!(MemberReport::read(&format!("Mode: leader\n{lines}Warning: odd\n")).as_ref(), Some(&report));
    assert_eq!(report.lagging_zxid(), Some(0x1_0000_0005));
    let later = MemberReport::read(&lines.replace("lagging", "melting")).unwrap();
    assert_eq!(later.survival.fault(2), Some(Fault::NotServing));
    assert_eq!(MemberReport::read("Mode: leader\n"), None);
}

#[test]
fn the_reports_of_all_members_are_combined() {
    let of = |lines: [&str; 3]| {
        let answers = [1, 2, 3].map(|id| {
            let answer = format!("Cluster: 0x1\nServer id: {id}\nDurable: 0x1\n{}\n", lines[id as usize - 1]);
            let (service, notes) = (Service::Full { leads: id == 1 }, Notes::default());
            let server = Server { name: Name::Number(id), votes: true, service, zxid: None, notes };
            (id, server, note::from_lines(&answer), MemberReport::read(&answer))
        });
        let members = answers.each_ref().map(|(id, server, notes, report)| MemberState {
            id: *id,
            server,
            notes,
            report: report.as_ref(),
        });
        let survival = Survival::of_members(&members);
        [1, 2, 3].map(|id| survival.can_stop(id))
    };
    let well = "Voters: 1, 2, 3";
    assert_eq!(of([well; 3]), [true; 3]);
    assert_eq!(of(["Voters: 1, 2, 3 lagging", well, ""]), [false, false, true]);
    assert_eq!(of(["", "Voters: 1, 2, 3 unreachable", ""]), [false, true, true]);
    assert_eq!(of(["", "", "Voters: 1, 2"]), [false, false, true], "it has no vote yet");
    let old = |figure: &str| {
        format!("Warning: the disk of server 3 is slow (a log write takes {figure}); check it")
    };
    assert_eq!(of(["", "", &old("1.9 s")]), [false, false, true]);
    assert_eq!(of(["", "", &old("250 ms")]), [true; 3]);
}

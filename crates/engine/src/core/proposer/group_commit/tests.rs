//! Clients and a disk in virtual time.

mod distant;

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::*;
use crate::codec::batch::Batch;

const FSYNC_US: u64 = 2_000;
const TICK_US: u64 = 10;
const RUN_US: u64 = 2_000_000;

#[derive(Default)]
struct Run {
    group: GroupCommit,
    batch: BatchBuilder,
    now: u64,
    arrivals: BinaryHeap<Reverse<u64>>,
    /// End time and number of commands of each round in flight.
    rounds: VecDeque<(u64, u64)>,
    /// Results of the last call of `run`.
    answered: u64,
    held_us: u64,
}

impl Run {
    fn send(&mut self, delays_us: impl IntoIterator<Item = u64>) {
        let now = self.now;
        self.arrivals.extend(delays_us.into_iter().map(|delay| Reverse(now + delay)));
    }

    /// `react` gets the number of commands that a round has answered, and returns the delays of new commands.
    fn run(&mut self, mut react: impl FnMut(u64) -> Vec<u64>) {
        (self.answered, self.held_us) = (0, 0);
        for _ in 0..RUN_US / TICK_US {
            self.now += TICK_US;
            let now = self.now;
            if let Some((_, commands)) = self.rounds.pop_front_if(|&mut (end, _)| end <= now) {
                self.answered += commands;
                self.send(react(commands));
            }
            while self.arrivals.peek().is_some_and(|&Reverse(at)| at <= now) {
                self.arrivals.pop();
                self.batch.append(&[0, 0, 0, 1, 0]);
            }
            self.group.set_time(now);
            if self.group.is_due(self.rounds.len(), &self.batch) && !self.batch.is_empty() {
                let entries = self.batch.take(usize::MAX, 0, None);
                let commands = entries.iter().map(|entry| u64::from(Batch::parse(entry).unwrap().left()));
                let start = self.rounds.back().map_or(now, |&(end, _)| end);
                self.rounds.push_back((start + FSYNC_US, commands.sum()));
                self.group.proposed(&self.batch);
            }
            if let Some(until) = self.group.holds_until() {
                assert!(self.rounds.is_empty() && (now + 1..now + FSYNC_US).contains(&until));
                self.held_us += TICK_US;
            }
        }
    }

    /// Returns the mean time from one command of a client to its next.
    fn cycle_us(&self, clients: u64) -> u64 {
        RUN_US * clients / self.answered
    }
}

/// The delays of clients that return between 100 and 400 microseconds after their replies.
fn returning(clients: u64) -> Vec<u64> {
    (1..=clients).map(|client| 100 + 300 * client / clients).collect()
}

fn random(state: &mut u64, bound: u64) -> u64 {
    *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    (*state >> 33) % bound
}

#[test]
fn clients_that_wait_for_their_replies_share_each_fsync() {
    for clients in [2, 16, 256] {
        let mut run = Run::default();
        run.send(returning(clients));
        run.run(returning);
        assert!(run.cycle_us(clients) < FSYNC_US + 500, "{clients}: {}", run.cycle_us(clients));
    }
}

#[test]
fn a_varying_number_of_writes_shares_each_fsync() {
    // One request in ten of a session with 256 in flight is a write. Its reads are answered with the write before.
    let (mut run, mut seed) = (Run::default(), 1);
    let mut released = VecDeque::from([128, 128]);
    run.send([0, 500]);
    let mut requests = 0;
    run.run(|writes| {
        let free: u64 = released.drain(..writes as usize).sum();
        requests += free;
        let before = released.len();
        for request in 0..free {
            match released.back_mut() {
                Some(last) if request > 0 && random(&mut seed, 10) > 0 => *last += 1,
                _ => released.push_back(1),
            }
        }
        returning((released.len() - before) as u64)
    });
    assert!(RUN_US * 256 / requests < FSYNC_US + 800, "{}", RUN_US * 256 / requests);
}

#[test]
fn a_client_that_waits_for_a_whole_burst_needs_one_fsync_for_it() {
    let (mut run, mut open) = (Run::default(), 10);
    run.send(returning(10));
    run.run(|answered| {
        open -= answered;
        if open > 0 {
            return Vec::new();
        }
        open = 10;
        returning(10)
    });
    assert!(run.cycle_us(10) < FSYNC_US + 500, "{}", run.cycle_us(10));
}

#[test]
fn a_lone_client_never_waits() {
    let mut run = Run::default();
    run.send([0]);
    run.run(returning);
    assert_eq!(run.held_us, 0);
}

#[test]
fn commands_that_arrive_at_their_own_pace_do_not_wait() {
    for per_second in [100, 500, 2_000, 10_000, 100_000] {
        let (mut run, mut seed) = (Run::default(), per_second);
        run.send((0..per_second * RUN_US / 1_000_000).map(|_| random(&mut seed, RUN_US)));
        run.run(|_| Vec::new());
        assert_eq!(run.held_us, 0, "{per_second}");
    }
}

#[test]
fn the_waiting_ends_soon_after_the_load_has_changed() {
    let mut run = Run::default();
    run.send(returning(16));
    run.run(returning);
    assert!(run.held_us > 0);
    run.send((0..RUN_US).step_by(125));
    run.run(|_| Vec::new());
    assert!(run.held_us < 16 * FSYNC_US, "{}", run.held_us);
}

#[test]
fn urgent_commands_do_not_wait() {
    let mut run = Run::default();
    run.send(returning(16));
    run.run(returning);
    run.group.set_time(run.rounds[0].0);
    run.batch.append(&[0, 0, 0, 1, 0]);
    assert!(!run.group.is_due(0, &run.batch));
    run.batch.mark_urgent();
    assert!(run.group.is_due(0, &run.batch));
}

//! Simulated applications ("programs") that use `ostler-client` and the lock of `ostler-recipes`. Both crates run
//! unchanged, with the simulator's sockets and clock.
//!
//! Each program is a process with its own tokio runtime, whose clock advances only during the program's iterations. The
//! program reports the client's responses and events as [`Note`]s to the checkers in `promises`. For faults and sockets
//! a program is another client, numbered after those of [`client`](crate::client).

mod program_log;
mod system;
mod tasks;
mod wire;

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

pub(crate) use program_log::{Answer, Note, ProgramRequest, Wait};
use tasks::Settings;
pub(crate) use tasks::holder::token;
pub(crate) use tasks::{FENCED_AT_SERVERS, ROOT};

use crate::world::{Event, World};
use crate::{Clock, Micros, Plant, Promise, Random, Scenario};
use program_log::ProgramLog;
use system::System;
use wire::Wire;

/// Session timeouts of programs. The first are short, so that sessions expire in a short run.
const TIMEOUTS_MS: [u64; 3] = [3_000, 4_000, 8_000];
/// Range of the pause between two iterations of a program without input.
const PAUSE_US: (Micros, Micros) = (10_000, 60_000);
/// Interval at which the client polls its clock, because timers do not count the time a machine was suspended.
const POLL_US: Micros = 1_000_000;
/// Range of the delay between input and the wakeup of a process.
const WAKE_US: (Micros, Micros) = (10, 300);

#[derive(Debug)]
pub(crate) struct Program {
    random: Random,
    clock: Clock,
    /// `None` while the process is down.
    process: Option<Process>,
    processes: u32,
    /// Number and time of the current timer event. Older events are ignored.
    turn: u64,
    next: Micros,
    /// Set if input was delayed by a stall and is delivered in the next iteration.
    was_stalled: bool,
    /// Set if the machine has been suspended or is about to be.
    sleeps: bool,
    /// Time by which the client must have polled its clock.
    aware: Micros,
}

impl Program {
    /// Returns the restart time, if the process is down.
    pub(crate) fn returns_at(&self) -> Option<Micros> {
        self.process.is_none().then_some(self.next)
    }
}

#[derive(Debug)]
struct Process {
    runtime: Runtime,
    system: System,
    program_log: ProgramLog,
    /// The process's connections.
    wires: BTreeMap<u64, Wire>,
    /// Start time of the process.
    since: Micros,
    /// Total time for which the machine was suspended. Tokio's timers were paused meanwhile.
    slept: Micros,
    /// Uptime according to tokio's clock, in milliseconds.
    shown_ms: u64,
}

impl Program {
    pub(crate) fn new(random: &mut Random, plant: Option<Plant>) -> Program {
        let mut clock = Clock::new(random);
        if plant == Some(Plant::SlowClientClocks) {
            clock.speed_up(50);
        }
        Program {
            clock,
            random: Random::new(random.number()),
            process: None,
            processes: 0,
            turn: 0,
            next: 0,
            was_stalled: false,
            sleeps: false,
            aware: 0,
        }
    }

    fn timeout(number: usize, scenario: Scenario) -> Duration {
        let shortest = u64::from(scenario.shortest_timeout_ms());
        Duration::from_millis(TIMEOUTS_MS[number % TIMEOUTS_MS.len()].max(shortest))
    }
}

impl World {
    /// Returns the program index of a client, if it is a program.
    pub(crate) fn program_of(&self, client: usize) -> Option<usize> {
        client.checked_sub(self.clients.len())
    }

    /// Schedules an iteration of a program, unless an earlier one is scheduled.
    pub(crate) fn program_at(&mut self, program: usize, at: Micros) {
        let state = &mut self.programs[program];
        if state.next > self.now && state.next <= at {
            return;
        }
        state.turn += 1;
        state.next = at;
        let number = state.turn;
        self.at_time(at, Event::ProgramTurn { program, number });
    }

    fn begin_process(&mut self, program: usize) {
        let number = self.clients.len() + program;
        let servers = (0..self.servers.len()).map(system::address).collect();
        let now = self.now;
        let state = &mut self.programs[program];
        state.processes += 1;
        let system = System::default();
        let program_log = ProgramLog::new(number, state.processes, state.random.number());
        let asks = match self.options.plant {
            None | Some(Plant::Several(_)) => state.random.chance(50),
            // No random number is drawn, so that the recorded seeds of the other bugs stay valid.
            Some(plant) => plant == Plant::Inside(crate::Planted::AppliedSentAgain),
        };
        let settings = Settings {
            number,
            servers,
            session_timeout: Program::timeout(program, self.options.scenario),
            has_successors: program % 3 != 1,
            asks,
            max_request_bytes: self.max_frame,
        };
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("the runtime needs no system resources");
        runtime.spawn(tasks::run(settings, system.clone(), program_log.clone()));
        let wires = BTreeMap::new();
        state.process =
            Some(Process { runtime, system, program_log, wires, since: now, slept: 0, shown_ms: 0 });
        self.note(format_args!("c{number} begins"));
    }

    pub(crate) fn program_turn(&mut self, program: usize, number: u64) {
        if self.programs[program].turn != number {
            return;
        }
        let client = self.clients.len() + program;
        let until = self.stalled_until(client);
        if until > self.now {
            self.programs[program].was_stalled = true;
            self.programs[program].next = until;
            return self.at_time(until, Event::ProgramTurn { program, number });
        }
        if self.programs[program].process.is_none() {
            self.begin_process(program);
        }
        if std::mem::take(&mut self.programs[program].was_stalled) {
            let state = &mut self.programs[program];
            state.aware = self.now + if std::mem::take(&mut state.sleeps) { POLL_US } else { 0 };
            let process = state.process.as_ref().expect("the process is running");
            for socket in process.wires.values().map(|wire| wire.socket).collect::<Vec<_>>() {
                self.arrives_at_client(socket);
            }
        }
        self.run_process(program);
        self.carry(program);
        self.check_notes(program);
        self.drill_program(program);
        let pause = self.programs[program].random.between(PAUSE_US.0, PAUSE_US.1);
        self.program_at(program, self.now + pause);
    }

    /// After the faults have ended, lets a program exercise the checkers that have not checked anything yet.
    fn drill_program(&mut self, program: usize) {
        let wants = [Promise::ClientExpiry, Promise::Continuity].map(|promise| self.wants_drill(promise));
        // Only the first program is used; it has successor sessions enabled.
        if program > 0 || !self.is_calm || self.is_quiet || wants == [false; 2] {
            return;
        }
        self.drilled.extend([Promise::ClientExpiry, Promise::Continuity].map(|promise| (promise, self.now)));
        let length = 2 * Micros::from(TIMEOUTS_MS[program] as u32) * 1_000;
        let client = self.clients.len() + program;
        self.note(format_args!("c{client} stalls for {} ms", length / 1_000));
        self.stall(client, length);
    }

    /// Runs the program's tasks until all are blocked.
    fn run_process(&mut self, program: usize) {
        let (now, is_quiet) = (self.now, self.is_quiet);
        let state = &mut self.programs[program];
        let shown = Duration::from_millis(state.clock.now(now).get());
        // Sometimes the socket accepts only part of the written data.
        let room = if state.random.chance(10) { state.random.between(1, 200) as usize } else { 1 << 20 };
        let process = state.process.as_mut().expect("the process is running");
        process.program_log.be_quiet(is_quiet);
        process.system.begin_turn(shown, room);
        // Tokio advances its paused clock when all tasks are idle, so the step must be positive.
        let passed_ms = (now - process.since).saturating_sub(process.slept) / 1_000;
        let until_ms = passed_ms.max(process.shown_ms + 1);
        let pause = Duration::from_millis(until_ms - process.shown_ms);
        process.runtime.block_on(async { tokio::time::sleep(pause).await });
        process.shown_ms = until_ms;
    }

    /// Terminates a program's process and restarts it at `back`. If its machine dies too, the servers are not notified.
    pub(crate) fn end_program(&mut self, program: usize, back: Micros, is_process_only: bool) {
        let state = &mut self.programs[program];
        state.was_stalled = false;
        if let Some(process) = state.process.take() {
            let sockets = process.wires.values().map(|wire| wire.socket);
            for socket in sockets.filter(|&socket| self.sockets[socket].at_client).collect::<Vec<_>>() {
                if is_process_only { self.client_closes(socket) } else { self.client_vanishes(socket) }
            }
        }
        self.promises.forget_program(self.clients.len() + program);
        self.programs[program].next = 0;
        self.program_at(program, back);
    }

    /// Suspends a program's machine and its timers for `length`. Overlap with an existing stall is not counted twice.
    pub(crate) fn program_sleeps(&mut self, program: usize, length: Micros) {
        let stalled = self.stalled_until(self.clients.len() + program).saturating_sub(self.now);
        let length = length.saturating_sub(stalled);
        if let Some(process) = &mut self.programs[program].process {
            process.slept += length;
            self.programs[program].sleeps = true;
        }
    }

    /// Returns whether a program has a session and no pending requests.
    pub(crate) fn program_is_settled(&self, program: usize) -> bool {
        let client = self.clients.len() + program;
        let process = self.programs[program].process.as_ref();
        process.is_some_and(|process| process.program_log.is_idle())
            && self.stalled_until(client) <= self.now
            && self.promises.client_states.is_connected(client)
    }

    /// Returns a program's established or pending connection.
    pub(crate) fn program_socket(&self, program: usize) -> Option<usize> {
        let process = self.programs[program].process.as_ref()?;
        process.wires.values().next_back().map(|wire| wire.socket)
    }
}

//! Programs on `ostler-client` and on the lock of `ostler-recipes`. Both crates are unchanged; sockets and clock are
//! the simulator's.
//!
//! Each program is a process with a tokio runtime of its own, whose time stands still between its turns and is moved on
//! in them. The program reports the client's answers and events as [`Note`]s to the judges of `promises`. For faults
//! and sockets a program is one more client, behind those of [`client`](crate::client).

mod desk;
mod system;
mod tasks;
mod wire;

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

pub(crate) use desk::{Answer, Asked, Note, Wait};
use tasks::Settings;
pub(crate) use tasks::holder::token;
pub(crate) use tasks::{FENCED_AT_SERVERS, ROOT};

use crate::world::{Event, World};
use crate::{Clock, Micros, Plant, Promise, Random, Scenario};
use desk::Desk;
use system::System;
use wire::Wire;

/// Session timeouts of programs. The first are short, so that sessions expire in a short run.
const TIMEOUTS_MS: [u64; 3] = [3_000, 4_000, 8_000];
/// Pause between two turns of a program that nothing arrives for.
const PAUSE_US: (Micros, Micros) = (10_000, 60_000);
/// Timers do not know that a machine has slept, so the client looks at its clock this often.
const LOOK_US: Micros = 1_000_000;
/// A process runs so soon after something has arrived for it.
const WAKE_US: (Micros, Micros) = (10, 300);

#[derive(Debug)]
pub(crate) struct Program {
    random: Random,
    clock: Clock,
    /// Absent while it is dead.
    process: Option<Process>,
    processes: u32,
    /// The one turn that counts, and when it is.
    turn: u64,
    next: Micros,
    /// Something has been kept from it, and is there at its next turn.
    was_stalled: bool,
    /// Its machine has slept, or is about to.
    sleeps: bool,
    /// By then it has had the time to look at its clock.
    aware: Micros,
}

impl Program {
    /// When it begins again, if it has ended.
    pub(crate) fn returns_at(&self) -> Option<Micros> {
        self.process.is_none().then_some(self.next)
    }
}

#[derive(Debug)]
struct Process {
    runtime: Runtime,
    system: System,
    desk: Desk,
    /// Its connections.
    wires: BTreeMap<u64, Wire>,
    /// When it began.
    since: Micros,
    /// Time that its machine has slept. Tokio's timers stood still for as long.
    slept: Micros,
    /// What tokio takes for the time since it began, in milliseconds.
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
    /// Which program a client is, if it is none of the stock ones.
    pub(crate) fn program_of(&self, client: usize) -> Option<usize> {
        client.checked_sub(self.clients.len())
    }

    /// Has a program run at this time, if it would not before.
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
        let desk = Desk::new(number, state.processes, state.random.number());
        let asks = match self.options.plant {
            None | Some(Plant::Several(_)) => state.random.chance(50),
            // Nothing is drawn, so that the seeds stay good which are known to show other bugs.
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
        let runtime = runtime.expect("it needs nothing of the machine");
        runtime.spawn(tasks::run(settings, system.clone(), desk.clone()));
        let wires = BTreeMap::new();
        state.process = Some(Process { runtime, system, desk, wires, since: now, slept: 0, shown_ms: 0 });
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
            state.aware = self.now + if std::mem::take(&mut state.sleeps) { LOOK_US } else { 0 };
            let process = state.process.as_ref().expect("it lives");
            for socket in process.wires.values().map(|wire| wire.socket).collect::<Vec<_>>() {
                self.arrives_at_client(socket);
            }
        }
        self.run_process(program);
        self.carry(program);
        self.judge_notes(program);
        self.drill_program(program);
        let pause = self.programs[program].random.between(PAUSE_US.0, PAUSE_US.1);
        self.program_at(program, self.now + pause);
    }

    /// In the calm after the faults, programs give work to judges that had none before.
    fn drill_program(&mut self, program: usize) {
        let wants = [Promise::ClientExpiry, Promise::Continuity].map(|promise| self.wants_drill(promise));
        // The first has successors.
        if program > 0 || !self.is_calm || self.is_quiet || wants == [false; 2] {
            return;
        }
        self.drilled.extend([Promise::ClientExpiry, Promise::Continuity].map(|promise| (promise, self.now)));
        let length = 2 * Micros::from(TIMEOUTS_MS[program] as u32) * 1_000;
        let client = self.clients.len() + program;
        self.note(format_args!("c{client} stalls for {} ms", length / 1_000));
        self.stall(client, length);
    }

    /// Lets its tasks run until all of them wait.
    fn run_process(&mut self, program: usize) {
        let (now, is_quiet) = (self.now, self.is_quiet);
        let state = &mut self.programs[program];
        let shown = Duration::from_millis(state.clock.now(now));
        // Sometimes the machine takes only a part of the written data.
        let room = if state.random.chance(10) { state.random.between(1, 200) as usize } else { 1 << 20 };
        let process = state.process.as_mut().expect("it lives");
        process.desk.be_quiet(is_quiet);
        process.system.begin_turn(shown, room);
        // Tokio moves its clock when nothing is left to do, so it has to move by something.
        let passed_ms = (now - process.since).saturating_sub(process.slept) / 1_000;
        let until_ms = passed_ms.max(process.shown_ms + 1);
        let pause = Duration::from_millis(until_ms - process.shown_ms);
        process.runtime.block_on(async { tokio::time::sleep(pause).await });
        process.shown_ms = until_ms;
    }

    /// A program's process ends, and starts again at `back`. If its machine ends too, the servers are not told.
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

    /// A program's machine sleeps for so long, and its timers stand still. Time in which the program was stalled
    /// already does not count twice.
    pub(crate) fn program_sleeps(&mut self, program: usize, length: Micros) {
        let stalled = self.stalled_until(self.clients.len() + program).saturating_sub(self.now);
        let length = length.saturating_sub(stalled);
        if let Some(process) = &mut self.programs[program].process {
            process.slept += length;
            self.programs[program].sleeps = true;
        }
    }

    /// Whether a program has its session and waits for nothing.
    pub(crate) fn program_is_settled(&self, program: usize) -> bool {
        let client = self.clients.len() + program;
        let process = self.programs[program].process.as_ref();
        process.is_some_and(|process| process.desk.is_idle())
            && self.stalled_until(client) <= self.now
            && self.promises.client_states.is_connected(client)
    }

    /// A connection that a program has, or asks for.
    pub(crate) fn program_socket(&self, program: usize) -> Option<usize> {
        let process = self.programs[program].process.as_ref()?;
        process.wires.values().next_back().map(|wire| wire.socket)
    }
}

//! Start, stop and crash of server processes. Recovery and bootstrap are in `bootstrap.rs`.

use ostler_engine::CoreError;
use ostler_node::{Recovered, Rejoin};
use ostler_tree::Settings;

use crate::Scenario;
use crate::faults::{Fault, Trigger};
use crate::promises::CheckResult;
use crate::world::{Event, World};

impl World {
    /// Starts a server's process, which has only its disk.
    pub(crate) fn begin_server(&mut self, server: usize) {
        let machine = &mut self.servers[server];
        machine.incarnation += 1;
        machine.started = self.now;
        // In this scenario the surviving servers must keep their clients, and installing a snapshot would disconnect
        // them. The same holds for a flood, and for probes. A torn change needs a follower that catches up from the log.
        machine.remembers_log =
            matches!(self.options.scenario, Scenario::LeaderChanges | Scenario::TornChanges)
                || self.options.greedy > 0
                || self.options.has_probes();
        (machine.paused_until, machine.dies_after, machine.is_powered) = (0, None, true);
        self.promises.expiry.resumes(server, self.now);
        self.links_of_past(server);
    }

    /// Completes the start of a process with the data recovered from its disk.
    pub(crate) fn run(&mut self, server: usize, data: Recovered) {
        self.note(format_args!("s{} starts", server + 1));
        // A starting server has no contact with the leader until its links are up.
        self.trouble(self.now);
        let (frontends, now) = (self.options.frontends, self.now);
        let is_open = self.faults.mix.reconfigures();
        let seed = self.options.seed;
        let replicated = Settings {
            reconfig_enabled: is_open,
            skip_acl: is_open,
            extended_types_enabled: true,
            enforce_quota: !seed.is_multiple_of(3),
            digest_enabled: !seed.is_multiple_of(5),
            container_max_never_used_ms: if seed.is_multiple_of(4) { 3_000 } else { 0 },
            feature_level: Settings::NEWEST_LEVEL,
            ..Settings::default()
        };
        let bytes = (self.max_frame, self.links.queue_bytes);
        let sizes = (frontends, self.options.servers);
        let machine = &mut self.servers[server];
        let incarnation = machine.incarnation;
        machine.damaged = machine.damaged.filter(|&node| node == machine.node);
        let started = machine.run(data, sizes, replicated, bytes, &mut self.random, now);
        if let Err(why) = started {
            return self.does_not_start(server, &why);
        }
        if machine.follows_lines && machine.disk.crashed() {
            return self.disk_failed(server, "recording its lines");
        }
        self.promises.diagnosis.set_drained(server, machine.is_drained, now);
        self.promises.lines.started(machine.node.0, &machine.lines);
        let result = self.check_recovered_data(server);
        self.check(result);
        self.servers[server].has_corrupt_snapshot = false;
        let process = self.servers[server].process.as_mut().expect("just started");
        process.next_turn.plan(now);
        self.at(0, Event::CoreTurn { server, incarnation });
        for frontend in 0..frontends {
            self.wake_frontend(server, frontend);
        }
        self.dial_all(server);
        self.trigger(server, Trigger::Start);
    }

    /// Checks at a start that the disk holds everything the server has acknowledged, unless the disk was replaced.
    fn check_recovered_data(&mut self, server: usize) -> CheckResult {
        let machine = &self.servers[server];
        let checkers = &mut self.promises;
        checkers.lease.restarted(server);
        if machine.is_suspect {
            checkers.votes.forget(machine.node.0);
            checkers.durable.forget(machine.node.0);
        }
        let process = machine.process.as_ref().expect("just started");
        let (term, vote, snapshot) = process.started_on;
        checkers.votes.restarted(machine.node.0, term, vote)?;
        checkers.durable.restarted(machine.node.0, snapshot, &process.mirror)
    }

    pub(crate) fn does_not_start(&mut self, server: usize, why: &str) {
        self.note(format_args!("s{} does not start: {why}", server + 1));
        let machine = &self.servers[server];
        if machine.disk.crashed() {
            self.rare("starts that were interrupted");
            self.crash(server);
        } else if machine.is_suspect || machine.has_corrupt_snapshot {
            self.rare("damaged disks refused at start");
            self.plan_wipe(server);
        } else if machine.may_fail {
            self.rare("starts that met a disk's error");
            self.at(1_000_000, Event::Fault(Fault::Start { server }));
        } else {
            self.fail(format!("server {} does not start: {why}", server + 1));
        }
    }

    /// Schedules the replacement of the server's disk by an operator.
    pub(crate) fn plan_wipe(&mut self, server: usize) {
        self.faults.unverified_disk = None;
        let soon = self.random.between(200_000, 4_000_000);
        self.trouble(self.now + soon);
        let node = self.servers[server].node;
        self.at(soon, Event::Fault(Fault::Wipe { server, node }));
    }

    /// Checks that only one ensemble ever has a leader that writes.
    pub(crate) fn check_single_cluster(&mut self, server: usize) {
        let cluster = self.servers[server].cluster;
        if *self.writing.get_or_insert(cluster) != cluster {
            self.fail("two ensembles accept writes".to_owned());
        }
    }

    /// Handles a fatal error of the core.
    pub(crate) fn core_stopped(&mut self, server: usize, error: &CoreError) {
        let is_expected = self.servers[server].is_suspect && matches!(error, CoreError::History(_));
        if !is_expected {
            return self.fail(format!("server {} has stopped: {error}", self.servers[server].id));
        }
        self.rare("lost logs noticed");
        if let Some(why) = Rejoin::stopped(error) {
            return self.discard_data(server, &why);
        }
        self.note(format_args!("s{} stops: {error}", server + 1));
        self.die(server, false);
        self.plan_wipe(server);
    }

    /// Handles an unrecoverable disk error.
    pub(crate) fn disk_failed(&mut self, server: usize, why: &str) {
        if self.servers[server].disk.crashed() {
            self.note(format_args!("s{} is in the middle of {why}", server + 1));
            return self.crash(server);
        }
        if !self.servers[server].may_fail {
            return self.fail(format!("server {} has stopped: {why}", self.servers[server].id));
        }
        self.note(format_args!("s{} stops: {why}", server + 1));
        self.rare("servers stopped by a disk's error");
        self.die(server, false);
        let down = self.random.between(50_000, 3_000_000);
        self.trouble(self.now + down);
        self.at(down, Event::Fault(Fault::Start { server }));
    }

    /// Crashes the process, and possibly its machine, and schedules a restart.
    pub(crate) fn crash(&mut self, server: usize) {
        let loses_power = self.random.chance(50);
        self.crash_as(server, loses_power);
    }

    pub(crate) fn crash_as(&mut self, server: usize, loses_power: bool) {
        self.die(server, loses_power);
        let down = if self.random.chance(70) {
            self.random.between(50_000, 2_000_000)
        } else {
            self.random.between(2_000_000, 12_000_000)
        };
        let down = self.faults.lasting(down);
        self.trouble(self.now + down);
        self.at(down, Event::Fault(Fault::Start { server }));
    }

    /// Kills the process.
    pub(crate) fn die(&mut self, server: usize, loses_power: bool) {
        let machine = &mut self.servers[server];
        machine.is_powered &= !loses_power;
        machine.discovering = None;
        let process = machine.process.take();
        let last_zxid = process.as_ref().map(|process| process.state.read().last_zxid().0);
        if let Some(mut process) = process {
            machine.incarnation += 1;
            self.outcome.crashes += 1;
            self.promises.diagnosis.died(server, self.now);
            let power = if loses_power { ", and its machine loses power" } else { "" };
            self.note(format_args!("s{} dies{power}", server + 1));
            self.record_step(Some(server), "dies");
            self.rare_of(&process.core.status());
            // The disk may have been in the middle of an operation.
            if process.is_writing && self.random.chance(60) {
                let operation = self.random.below(3);
                self.servers[server].disk.fail_at(operation, ostler_storage::Fault::Crash);
                // The process is dead in any case, so the result does not matter.
                let _ = process.rounds.write(&mut process.log);
            }
        }
        let machine = &mut self.servers[server];
        if loses_power {
            machine.disk.power_cut(self.random.number());
        } else {
            machine.disk.kill();
        }
        // A full disk is still full at the next start.
        machine.may_fail = machine.disk.is_limited();
        if let Some(zxid) = last_zxid {
            self.links_of_dead(server, loses_power);
            self.sockets_of_dead(server, loses_power, zxid);
        }
    }
}

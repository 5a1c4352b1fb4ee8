//! Generates the plan of a seed. The plan does not depend on the options of the run.

mod addresses;

use std::collections::BTreeSet;

use clap::ValueEnum;
use fastrand::Rng;

use super::members::{HOSTS, Members, list, spare};
use super::plan::Plan;
use super::step::{Change, Damage, Renewal, Switch};
use crate::plans::plan::name;

const STEPS: std::ops::RangeInclusive<usize> = 10..=30;
/// From this seed on, the first ten of every forty are about files and certificates, the third ten about TLS and SASL settings, and the last
/// ten about a copy that lives on.
const FIRST_MAINTENANCE_SEED: u64 = 200;
/// These seeds have address steps, and so do five of every forty after them.
const ADDRESS_SEEDS: std::ops::Range<u64> = 100..FIRST_MAINTENANCE_SEED;

pub fn plan(seed: u64) -> Plan {
    let mut generator =
        Generator { rng: Rng::with_seed(seed), steps: Vec::new(), members: Members::default() };
    // Short plans are more frequent, because they cover more beginnings in the same time.
    let length = generator.rng.usize(STEPS).min(generator.rng.usize(STEPS));
    if ADDRESS_SEEDS.contains(&seed) || (seed >= FIRST_MAINTENANCE_SEED && (15..20).contains(&(seed % 40))) {
        generator.address_steps(length);
        return generator.finish();
    }
    if seed >= FIRST_MAINTENANCE_SEED && seed % 40 >= 30 {
        generator.life_of_a_copy(length);
        return generator.finish();
    }
    if seed >= FIRST_MAINTENANCE_SEED && seed % 40 >= 20 {
        generator.switches();
        return generator.finish();
    }
    let is_maintenance = seed >= FIRST_MAINTENANCE_SEED && seed % 40 < 10;
    if is_maintenance {
        generator.begin_maintenance();
    } else {
        generator.begin();
    }
    // In quarters. The other episodes need some seeds of their own, because those with copies have many steps.
    let share_of_copies = generator.pick([0, 2, 3, 3]);
    let length = length.max(generator.steps.len() + 1);
    while generator.steps.len() < length {
        if is_maintenance && generator.rng.u8(..5) > 0 {
            generator.maintenance_episode();
        } else if generator.rng.u8(..4) < share_of_copies {
            generator.copy_episode();
        } else {
            generator.episode();
        }
    }
    generator.finish()
}

struct Generator {
    rng: Rng,
    steps: Vec<String>,
    /// The members that the operator intends after the steps so far.
    members: Members,
}

impl Generator {
    fn finish(mut self) -> Plan {
        self.steps.truncate(*STEPS.end());
        self.steps.join(";").parse().expect("the generator writes valid steps")
    }

    fn push(&mut self, step: impl Into<String>) {
        self.steps.push(step.into());
    }

    fn pick<T>(&mut self, choices: impl IntoIterator<Item = T>) -> T {
        let mut choices: Vec<T> = choices.into_iter().collect();
        choices.swap_remove(self.rng.usize(..choices.len()))
    }

    fn shuffled(&mut self, mut ids: Vec<u8>) -> Vec<u8> {
        self.rng.shuffle(&mut ids);
        ids
    }

    fn written(&mut self) -> &'static str {
        self.pick(["", "", " written"])
    }

    fn begin(&mut self) {
        self.members = Members::of_voters(1..=self.pick([1, 3, 3, 3, 3, 5]));
        let form = format!("form {}", self.members);
        for (setup, one_in) in [("reconfig", 2), ("secret-file", 3), ("scripts", 4)] {
            if self.rng.u8(..one_in) == 0 {
                self.push(format!("with {setup}"));
            }
        }
        // Nothing stops a host that is rolled back together with its one-line file.
        if self.members.tolerance() > 0 && self.rng.u8(..3) == 0 {
            self.file_setups();
        }
        match self.rng.u8(..12) {
            0..=4 => {
                for host in 1..=HOSTS {
                    if self.rng.u8(..4) < if self.members.contains(host) { 3 } else { 1 } {
                        let written = self.written();
                        self.push(format!("standalone {host}{written}"));
                    }
                }
                self.push(form);
            }
            5 | 6 => {
                self.push("install old");
                self.push(form);
                self.upgrade();
            }
            7 => {
                self.push("install zookeeper");
                self.push(form);
                self.maybe_fault();
                self.push("take-over");
            }
            _ => self.push(form),
        }
    }

    /// Copies a majority of the disks, and then changes the copy and its original in turn.
    fn life_of_a_copy(&mut self, length: usize) {
        for (setup, in_three) in [("reconfig", 2), ("secret-file", 2), ("store", 1)] {
            if self.rng.u8(..3) < in_three {
                self.push(format!("with {setup}"));
            }
        }
        self.file_setups();
        let mut lab = Members::of_voters(1..=self.pick([3, 3, 3, 5]));
        let (mut on, spared) = (self.shuffled(lab.ids()), self.rng.usize(..=lab.tolerance()));
        on.truncate(on.len() - spared);
        self.members = lab.clone();
        self.steps.extend([format!("form {lab}"), format!("lab {lab} copy {}", list(&on))]);
        while self.steps.len() < length {
            let (one, other) = (self.pick(lab.voters()), self.pick(self.members.voters()));
            match self.rng.u8(..12) {
                0..=2 => {
                    lab = self.successor_of(&lab);
                    self.push(format!("in-lab members {lab}"));
                }
                3 | 4 => self.push(format!("reboot {}", spare(one))),
                5..=8 => {
                    let step = self.pick(["wipe", "move-leader", "mistake", "mistake"]);
                    self.push(format!("in-lab {step} {one}"));
                }
                9 => self.push(format!("mistake {other} lab")),
                10 => self.push(format!("wipe {other}")),
                _ => self.change_members(),
            }
        }
    }

    /// Begins with settings that work, and toggles a few at random. Each takes a rolling restart, so the plan is short.
    fn switches(&mut self) {
        let groups = [
            ("secure-port", 3),
            ("optional-certificates", 2),
            ("logins", 3),
            ("logins quorum-sasl learner-sasl server-sasl", 2),
            ("quorum-tls", 2),
            ("unification", 2),
            (self.pick(["tls12", "tls13", "rsa-suites"]), 2),
            (self.pick(["quorum-tls12", "quorum-tls13", "quorum-rsa-suites"]), 2),
        ];
        let chosen = groups.into_iter().filter(|&(_, in_four)| self.rng.u8(..4) < in_four);
        let presets = BTreeSet::from_iter(chosen.flat_map(|(names, _)| names.split(' ')));
        self.steps.extend(presets.iter().map(|name| format!("preset {name}")));
        self.push("form 1,2,3");
        let length = (self.steps.len() + 4).max(*STEPS.start());
        while self.steps.len() < length {
            let (sasl, tls) = (
                ["quorum-sasl", "learner-sasl", "server-sasl"],
                ["unification", "quorum-tls", "unification"],
            );
            let mut names = match self.rng.u8(..8) {
                0 => sasl.map(str::to_owned).to_vec(),
                1 => tls.map(str::to_owned).to_vec(),
                _ => vec![name(self.pick(Switch::value_variants()))],
            };
            if presets.contains("server-sasl") {
                names.reverse();
            }
            self.steps.extend(names.iter().map(|name| format!("switch {name}")));
        }
    }

    fn begin_maintenance(&mut self) {
        let members = self.pick(["1,2,3", "1,2,3,4o", "1,2,3,4o", "1,2,3,4,5"]);
        self.members = members.parse().expect("the members are valid");
        for (setup, in_eight) in [("tls", 7), ("secret-file", 5), ("reconfig", 3), ("scripts", 2)] {
            if self.rng.u8(..8) < in_eight {
                self.push(format!("with {setup}"));
            }
        }
        self.push(format!("form {members}"));
    }

    /// Adds a planned change, or a defect with questions to `upgrade-check`.
    fn maintenance_episode(&mut self) {
        let ids = self.shuffled(self.members.ids());
        let mut one = ids[0];
        match self.rng.u8(..12) {
            0..=3 => {
                let damage = self.pick(Damage::value_variants());
                self.push(format!("damage {one} {}", name(damage)));
            }
            4..=6 => {
                let on = &ids[..self.pick([1, 2, ids.len()])];
                let renewal = self.pick(Renewal::value_variants());
                self.push(format!("renew {} {}", list(on), name(renewal)));
                self.push("reset-links");
            }
            7 | 8 => {
                one = self.pick(self.members.voters());
                let cuts_observers = ids.len() > self.members.voters().len() && self.rng.bool();
                self.push(format!("move-leader {one}"));
                self.push(if cuts_observers { "filter observers" } else { "filter large-packets" });
            }
            9 => {
                self.push(format!("rotate-ca {one}"));
                return self.push("reset-links");
            }
            _ => {
                let change = self.pick(Change::value_variants());
                return self.push(format!("roll {}", name(change)));
            }
        }
        self.push(format!("try upgrade-check {one}"));
        if self.rng.bool() {
            self.push(format!("try upgrade-check {}", ids[1]));
        }
        if self.rng.u8(..4) > 0 {
            self.push("repair");
        }
    }

    /// Upgrades all members. The old release gets no steps that it is known to get wrong.
    fn upgrade(&mut self) {
        let order = self.shuffled(self.members.ids());
        self.push("settle");
        if order.len() == 1 && self.rng.bool() {
            self.members = Members::of_voters(1..=3);
            let on = self.pick(["1", "2,1"]);
            self.push(format!("edit 1,2,3 on {on}"));
        }
        for host in order {
            self.maybe_fault();
            self.push(format!("upgrade {host}"));
        }
    }

    /// Adds a few related steps.
    fn episode(&mut self) {
        if self.members.tolerance() == 0 && self.rng.u8(..3) > 0 {
            return self.change_members();
        }
        let ids = self.shuffled(self.members.ids());
        let (one, other) = (ids[0], ids[ids.len() - 1]);
        match self.rng.u8(..40) {
            0..=5 => {
                let fault = self.pick(["stalled-disk", "stalled-disk", "stalled-disk", "pause", "outage"]);
                self.push("settle");
                self.push(format!("fault {one} {fault}:for=1s"));
                self.try_stop(other);
            }
            6..=8 => {
                self.maybe_fault();
                self.try_stop(one);
            }
            9..=18 => self.change_members(),
            19..=21 => {
                let mistake = self.pick(["port", "missing", "extra"]);
                for host in ids.into_iter().take(self.pick([1, 1, 2])) {
                    self.push(format!("mistake {host} {mistake}"));
                }
            }
            22..=29 => {
                self.maybe_fault();
                self.damage(one, other);
                if self.rng.bool() {
                    self.try_stop(other);
                }
            }
            30..=32 => {
                self.push("backup");
                self.maybe_fault();
                self.push(format!("restore {one}"));
            }
            33 => {
                self.maybe_fault();
                self.push("export");
                self.push("take-over");
            }
            _ => {
                self.maybe_fault();
                let step = self.pick(["restart", "move-leader"]);
                self.push(format!("{step} {one}"));
            }
        }
    }

    /// Adds a step that makes a copy or a second cluster, and the faults that follow it.
    fn copy_episode(&mut self) {
        let voters = self.shuffled(self.members.voters());
        let one = voters[0];
        let (minority, majority) = voters.split_at(self.members.tolerance());
        let some = &voters[..self.pick([1, 2, voters.len(), voters.len()]).min(voters.len())];
        match self.rng.u8(..if minority.is_empty() { 6 } else { 18 }) {
            0..=3 => {
                let all = self.members.clone();
                let three = Members::of_voters((1..=3).chain([one]));
                let alone = Members::of_voters([one]);
                let (lab, on) = self.pick([
                    (&alone, &voters[..1]),
                    (&three, &voters[..1]),
                    (&all, some),
                    (&all, &voters),
                ]);
                let source = if self.rng.bool() { "copy" } else { self.source() };
                self.push(format!("lab {lab} {source} {}", list(on)));
                let target = self.pick([one, spare(one)]);
                self.aftermath(vec![target], spare(one));
            }
            4 | 5 => {
                self.push(format!("save-disk {one}"));
                if minority.is_empty() || self.rng.bool() {
                    self.change_members();
                } else {
                    self.episode();
                }
                self.push(format!("roll-back {one}"));
                self.aftermath(vec![one], one);
            }
            6..=8 => {
                // Each side of the partition has a majority, if the clone counts.
                let side = voters[..majority.len()].to_vec();
                let (leader, address) = (self.pick(side.clone()), self.pick(["", " readdressed"]));
                self.push(format!("move-leader {leader}"));
                self.push(format!("clone {one}{address}"));
                self.aftermath(side, spare(one));
            }
            9 | 10 => {
                self.push(format!("reuse {one}"));
                let side = self.pick([vec![one], (1..=HOSTS).collect()]);
                self.aftermath(side, one);
            }
            11 => {
                self.push(format!("move {one}"));
                self.aftermath(voters[..majority.len()].to_vec(), spare(one));
            }
            12..=15 => {
                let source = self.source();
                // `recover` declares that the others are lost, so it may serve without having met them.
                if source == "restore" && self.rng.u8(..3) == 0 {
                    self.push(format!("partition {one} for 6s"));
                }
                self.push(format!("{source} {}", list(some)));
                let last = some[some.len() - 1];
                self.aftermath(vec![last], last);
            }
            _ => {
                let source = self.source();
                let (on, beside) =
                    self.pick([(minority, majority), (minority, majority), (majority, minority)]);
                let on = &on[..self.rng.usize(1..=on.len())];
                self.push(format!("{source} {} beside {}", list(on), list(beside)));
                self.aftermath(on.to_vec(), on[0]);
            }
        }
    }

    /// Returns a command that makes a new cluster, after taking a backup if it needs one.
    fn source(&mut self) -> &'static str {
        if self.rng.u8(..5) < 2 {
            return "recover";
        }
        self.push("backup");
        "restore"
    }

    /// Adds a partition, which mostly cuts off `side`, and a reboot during or after it.
    fn aftermath(&mut self, mut side: Vec<u8>, copy: u8) {
        if self.rng.u8(..4) == 0 {
            side.extend((1..=spare(HOSTS)).filter(|_| self.rng.u8(..3) == 0));
        }
        side.sort_unstable();
        side.dedup();
        // The long ones outlast the servers' timeouts of 5 s, and an election after them.
        let lasts = self.pick([3_000, 8_000, 12_000]);
        self.push(format!("partition {} for {lasts}ms", list(&side)));
        let (copy, member) = (copy.to_string(), self.pick(self.members.ids()).to_string());
        let victim = self.pick([&copy, &copy, &member, "all"]);
        let mut steps = [format!("reboot {victim}"), "await-faults".to_owned()];
        self.rng.shuffle(&mut steps);
        self.steps.extend(steps);
        if self.rng.u8(..4) == 0 {
            self.push("remove-copies");
        }
    }

    fn try_stop(&mut self, host: u8) {
        let adviser = self.pick(["upgrade-check", "upgrade-check", "drain", "status", "mntr"]);
        self.push(format!("try {adviser} {host}"));
    }

    fn damage(&mut self, host: u8, other: u8) {
        match self.rng.u8(..7) {
            0 | 1 => self.push(format!("wipe {host}")),
            2 => self.push(format!("copy {other} to {host}")),
            3 => {
                self.push(format!("save-directory {host}"));
                self.maybe_fault();
                self.push(format!("restore-directory {host}"));
            }
            _ => {
                let written = self.written();
                self.push(format!("reinstall {host}{written}"));
            }
        }
    }

    fn change_members(&mut self) {
        let next = self.successor_of(&self.members.clone());
        self.maybe_fault();
        if self.rng.u8(..3) == 0 {
            self.push(format!("reconfig {next}"));
        } else {
            let mut on = self.shuffled(next.ids());
            on.truncate(self.rng.usize(1..=on.len() + 2));
            self.push(format!("edit {next} on {}", list(&on)));
            if next.can_become(&self.members) && self.rng.u8(..3) == 0 {
                if on.len() > next.0.len() / 2 && self.rng.u8(..3) > 0 {
                    self.push("await-edit");
                }
                self.maybe_fault();
                return self.push("undo-edit");
            }
        }
        self.members = next;
    }

    fn successor_of(&mut self, before: &Members) -> Members {
        loop {
            let hosts = self.shuffled((1..=HOSTS).collect());
            let (voters, observers) = self.pick([(3, 0), (3, 0), (3, 1), (3, 2), (4, 0), (5, 0), (5, 0)]);
            let members = hosts.into_iter().take(voters + observers).enumerate();
            let next = Members(members.map(|(at, id)| (id, at < voters)).collect());
            if next != *before && before.can_become(&next) {
                return next;
            }
        }
    }

    /// Adds a fault that starts before or during the next step, two times out of three.
    fn maybe_fault(&mut self) {
        if self.rng.u8(..3) == 0 {
            return;
        }
        let host = self.pick(self.members.ids()).to_string();
        let victim = self.pick([&host, &host, &host, "leader", "leader", "all"]);
        let fault = self.pick([
            "down:",
            "down:",
            "down:",
            "pause:",
            "stalled-disk:",
            "slow-disk:sync=200ms,",
            "outage:",
            "link:rtt=80ms,loss=2%,",
        ]);
        let (at, lasts) = (self.pick([0, 0, 1, 2, 4, 8, 12]) * 100, self.rng.u32(2..=25) * 100);
        self.push(format!("fault {victim} {fault}at={at}ms,for={lasts}ms"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_give_repeatable_plans_with_every_kind_of_step() {
        let mut kinds = BTreeSet::new();
        for seed in 0..400 {
            let steps = plan(seed);
            assert!(STEPS.contains(&steps.steps().len()), "{steps}");
            assert_eq!(steps.to_string(), plan(seed).to_string());
            kinds.extend(
                steps.steps().iter().map(|step| step.to_string().split(' ').next().unwrap().to_owned()),
            );
        }
        assert_eq!(kinds.len(), 57, "{kinds:?}");
    }
}

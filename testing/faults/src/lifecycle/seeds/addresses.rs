//! Generates plans of address steps: a copy beside its original, or a move to other hosts.

use super::Generator;
use crate::lifecycle::members::{HOSTS, Members, counterpart, list, spare};

impl Generator {
    pub fn address_steps(&mut self, length: usize) {
        for (setup, in_three) in [("reconfig", 2), ("secret-file", 2), ("store", 1)] {
            if self.rng.u8(..3) < in_three {
                self.push(format!("with {setup}"));
            }
        }
        self.file_setups();
        self.members = Members::of_voters(1..=self.pick([3, 3, 5, 5]));
        self.push(format!("form {}", self.members));
        if self.rng.u8(..5) < 3 { self.copy_beside_original(length) } else { self.moves(length) }
    }

    /// Chooses how the servers listen, and whether they can keep changes to their files.
    pub fn file_setups(&mut self) {
        let listen = self.pick([None, None, Some("listen-all"), Some("listen-all"), Some("wildcard")]);
        let files = self.pick([None, None, None, Some("read-only"), Some("regenerated")]);
        self.steps.extend(listen.into_iter().chain(files).map(|setup| format!("with {setup}")));
    }

    fn copy_beside_original(&mut self, length: usize) {
        let production = self.members.ids();
        let mut imaged = self.shuffled(production.clone());
        let spared = self.pick([0, self.members.tolerance()]);
        let others = imaged.split_off(imaged.len() - spared);
        let copies: Vec<_> = imaged.iter().copied().map(spare).collect();
        let mut lab: Vec<_> = production.iter().copied().map(spare).collect();
        let is_stopped = self.rng.bool();
        if is_stopped {
            self.on("stop", &production);
        }
        self.on("image", &imaged);
        let has_firewall = self.rng.bool();
        if has_firewall {
            self.push("firewall on");
        }
        if self.rng.bool() {
            self.on("protect", &copies);
        }
        // The copies first boot with the original's files.
        if has_firewall || self.rng.bool() {
            self.on("start", &copies);
        }
        // The lines of the hosts that were not copied are often forgotten.
        let wrong = if self.rng.u8(..3) > 0 { others } else { self.some(&production, 0) };
        self.edit_and_restart(&copies, &wrong);
        self.on("await-service", &copies);
        for _ in 0..self.rng.u8(1..=2) {
            self.disturb_lab(&mut lab);
        }
        if has_firewall {
            self.push("firewall off");
        }
        if !is_stopped {
            self.on("stop", &production);
        }
        self.in_groups(&["start"], &production);
        self.on("await-service", &production);
        while self.steps.len() < length {
            if self.rng.bool() {
                self.disturb_lab(&mut lab);
            } else {
                self.disturb(&production);
            }
        }
    }

    fn disturb_lab(&mut self, lab: &mut Vec<u8>) {
        let next = lab[lab.len() - 1] + 1;
        match self.rng.u8(..4) {
            0 | 1 if next <= spare(HOSTS) => {
                lab.push(next);
                self.push(format!("join {next}"));
            }
            2 => {
                let (on, wrong) = (self.some(lab, 1), self.some(&self.members.ids(), 0));
                self.edit_and_restart(&on, &wrong);
            }
            _ => self.disturb(lab),
        }
    }

    /// Moves some or all disks, again and again. A move of the same disks calls the last one off.
    fn moves(&mut self, length: usize) {
        let mut hosts = self.members.ids();
        let mut moved: Vec<u8> = Vec::new();
        while self.steps.len() < length {
            if moved.is_empty() || self.rng.bool() {
                moved = if self.rng.bool() { hosts.clone() } else { self.some(&hosts, 1) };
            }
            if self.rng.bool() {
                self.on("stop", &hosts);
            }
            self.on("transfer", &moved);
            hosts.iter_mut().filter(|host| moved.contains(host)).for_each(|host| *host = counterpart(*host));
            moved.iter_mut().for_each(|host| *host = counterpart(*host));
            if self.rng.u8(..3) == 0 {
                self.on("start", &hosts);
            }
            match self.rng.u8(..8) {
                0 if hosts.len() == 5 => {
                    hosts = self.shuffled(hosts);
                    let gone = hosts.split_off(3);
                    moved.clear();
                    self.on("abandon", &gone);
                }
                0 | 1 => self.push("right-lines"),
                2 | 3 => {
                    self.on("lines", &hosts);
                    self.on("crash", &hosts);
                }
                _ => {
                    let unused: Vec<_> = hosts.iter().copied().map(counterpart).collect();
                    let (on, wrong) = (self.some(&hosts, 1), self.some(&unused, 0));
                    self.on("lines", &hosts);
                    self.edit_and_restart(&on, &wrong);
                    self.on("start", &hosts);
                    self.disturb(&hosts);
                }
            }
        }
    }

    fn edit_and_restart(&mut self, hosts: &[u8], wrong: &[u8]) {
        let naming = if wrong.is_empty() { String::new() } else { format!(" naming {}", list(wrong)) };
        self.push(format!("lines {}{naming}", list(hosts)));
        self.in_groups(&["stop", "start"], hosts);
    }

    fn disturb(&mut self, hosts: &[u8]) {
        let some = self.some(hosts, 1);
        match self.rng.u8(..4) {
            0 => self.push(format!("partition {} for 3000ms", list(&some))),
            1 => self.push(format!("reboot {}", some[0])),
            2 => self.on("await-service", hosts),
            _ => self.in_groups(&["stop", "start"], &some),
        }
    }

    /// Applies the actions to the hosts in turn, in pairs or at once.
    fn in_groups(&mut self, actions: &[&str], hosts: &[u8]) {
        let hosts = self.shuffled(hosts.to_vec());
        for group in hosts.chunks(self.pick([1, 1, 2, hosts.len()])) {
            actions.iter().for_each(|action| self.on(action, group));
        }
    }

    /// Returns at least `min` of the hosts, and more often few than many.
    fn some(&mut self, hosts: &[u8], min: usize) -> Vec<u8> {
        let mut some = self.shuffled(hosts.to_vec());
        some.truncate(self.rng.usize(min..=hosts.len()).min(self.rng.usize(min..=hosts.len())));
        some
    }

    fn on(&mut self, action: &str, hosts: &[u8]) {
        self.push(format!("{action} {}", list(hosts)));
    }
}

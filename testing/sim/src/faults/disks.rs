//! Disk faults (slow, failing, full, replaced, corrupt) and memory shortage.

use ostler_node::LostData;
use ostler_types::NodeId;

use super::slow_minority::SlowDisk;
use super::{Fault, SECOND};
use crate::server::Server;
use crate::world::{Event, World};

impl World {
    pub(super) fn inject_slow_disk(&mut self) -> bool {
        let server = self.some_server();
        let (length, extra) = (self.faults.length(), self.faults.between(5_000, 900_000));
        self.note(format_args!(
            "disk of s{} slow by {} ms for {} ms",
            server + 1,
            extra / 1_000,
            length / 1_000
        ));
        self.servers[server].slow_disk = SlowDisk::constant(self.now + length, extra);
        self.trouble(self.now + length + extra);
        true
    }

    pub(super) fn inject_stalled_disk(&mut self) -> bool {
        let server = self.some_server();
        let length = self.faults.span(SECOND, 15 * SECOND);
        self.note(format_args!("disk of s{} stands still for {} ms", server + 1, length / 1_000));
        self.servers[server].stalled_until = self.now + length;
        self.trouble(self.now + length);
        true
    }

    pub(super) fn inject_disk_error(&mut self) -> bool {
        let server = self.some_server();
        if self.servers[server].process.is_none() {
            return false;
        }
        let most = self.faults.random.pick(&[5, 40, 300]);
        let operation = self.faults.random.below(most);
        self.servers[server].may_fail = true;
        self.servers[server].disk.fail_at(operation, ostler_storage::Fault::Eio);
        self.note_armed_fault();
        true
    }

    pub(super) fn inject_full_disk(&mut self) -> bool {
        let length = 2 * self.faults.length();
        // One disk fills up, or all do, as when the same application fills them.
        let all = self.faults.chance(25);
        let one = self.some_server();
        for server in 0..self.servers.len() {
            if all || server == one {
                let left = self.faults.random.below(40 << 10);
                let disk = &self.servers[server].disk;
                disk.set_capacity(Some(disk.used() + left));
                self.servers[server].may_fail = true;
                self.note(format_args!(
                    "disk of s{} has {left} bytes left for {} ms",
                    server + 1,
                    length / 1_000
                ));
                self.at(length, Event::Fault(Fault::FreeDiskSpace { server }));
            }
        }
        self.trouble(self.now + length + SECOND);
        true
    }

    pub(super) fn inject_short_memory(&mut self) -> bool {
        let server = self.some_server();
        let length = 2 * self.faults.length();
        self.note(format_args!("s{} has no memory for more znodes for {} ms", server + 1, length / 1_000));
        self.servers[server].short_until = self.now + length;
        true
    }

    pub(super) fn inject_wiped_disk(&mut self) -> bool {
        let server = self.some_server();
        if !self.may_lose_disk(server) {
            return false;
        }
        self.wipe(server);
        true
    }

    /// Replaces a server's disk with an empty one, and restarts the server.
    pub(super) fn wipe(&mut self, server: usize) {
        self.die(server, false);
        self.note(format_args!("s{} gets an empty disk", server + 1));
        self.servers[server].wipe(&mut self.random);
        if self.faults.unverified_disk == Some(server) {
            self.faults.unverified_disk = None;
        }
        let down = self.faults.span(100_000, 7 * SECOND);
        self.trouble(self.now + down + 20 * SECOND);
        self.at(down, Event::Fault(Fault::Start { server }));
    }

    /// Whether a majority of the voters would still have all acknowledged data if this server lost its disk now.
    pub(super) fn may_lose_disk(&self, server: usize) -> bool {
        let Some(leader) = self.leader() else { return false };
        let process = self.servers[leader].process.as_ref().expect("a leader runs");
        let state = process.state.read();
        let members = state.membership();
        let voters = process.core.status().membership.voters;
        // A change that is or may be in progress relies on the current members.
        let is_changing = members.pending.is_some() || self.faults.last_reconfig + 10 * SECOND > self.now;
        if is_changing || self.servers[server].is_uninitialized || self.may_hold_divergence() {
            return false;
        }
        let whole = |node: &&NodeId| {
            let keeps = |server: &Server| {
                !server.is_uninitialized && !server.is_suspect && !server.has_corrupt_snapshot
            };
            self.servers.iter().any(|server| server.node == **node && keeps(server))
        };
        let left = voters.iter().filter(whole).filter(|&&node| node != self.servers[server].node).count();
        left > voters.len() / 2
    }

    /// Returns whether a leader would detect an old disk of this server before it does harm. That requires a stable
    /// leader.
    fn may_forget(&mut self, server: usize) -> bool {
        let is_armed = self.servers.iter().any(|server| server.dies_after.is_some() || server.may_fail)
            || self.servers.iter().any(|server| server.slow_disk.until > self.now);
        self.leader().is_some_and(|leader| leader != server)
            && self.is_steady()
            && !is_armed
            && self.servers.iter().all(|server| !server.is_suspect && server.started + 2 * SECOND < self.now)
            && self.may_lose_disk(server)
    }

    pub(super) fn inject_old_disk(&mut self) -> bool {
        let server = self.faults.random.below(self.servers.len() as u64) as usize;
        let Some((copy, node)) = self.servers[server].copy.take() else {
            // The copy is taken now and restored by a later fault.
            let machine = &mut self.servers[server];
            if machine.is_uninitialized || machine.is_suspect {
                return false;
            }
            // A server that has discarded its data continues as the node in its marker.
            let marker = LostData::find(&machine.disk.fork(), &machine.home().data_dir, &mut || 1);
            let node = marker.ok().flatten().map_or(machine.node, |lost| lost.node);
            machine.copy = Some((machine.disk.fork(), node));
            self.note(format_args!("disk of s{} is copied", server + 1));
            return true;
        };
        if !self.may_forget(server) {
            self.servers[server].copy = Some((copy, node));
            return false;
        }
        self.disarm();
        self.die(server, false);
        self.note(format_args!("an old copy of its disk is put back into s{}", server + 1));
        let is_replaced = self.servers[server].node != node;
        copy.kill();
        let machine = &mut self.servers[server];
        (machine.disk, machine.node, machine.is_suspect) = (copy, node, true);
        machine.damaged = Some(node);
        let down = self.faults.between(50_000, 2 * SECOND);
        self.at(down, Event::Fault(Fault::Start { server }));
        if is_replaced {
            // Another disk has replaced this node in the ensemble.
            self.rare("disks that came back after they had been replaced");
            let later = self.faults.between(4 * SECOND, 9 * SECOND);
            self.at(later, Event::Fault(Fault::Wipe { server, node }));
        } else {
            self.faults.unverified_disk = Some(server);
        }
        true
    }

    pub(super) fn inject_flipped_bits(&mut self) -> bool {
        let server = self.faults.random.below(self.servers.len() as u64) as usize;
        if !self.may_forget(server) {
            return false;
        }
        self.disarm();
        self.die(server, false);
        let flips = self.faults.between(1, 3);
        let mut is_damaged = false;
        for _ in 0..flips {
            is_damaged |= self
                .flip(server, |name| name.ends_with(".wal") || name.ends_with(".snap") || name == "identity");
        }
        if is_damaged {
            self.servers[server].is_suspect = true;
            self.faults.unverified_disk = Some(server);
        }
        let down = self.faults.between(50_000, 2 * SECOND);
        self.at(down, Event::Fault(Fault::Start { server }));
        is_damaged
    }

    /// Corrupts a snapshot of a running server. No server may install it or start from it.
    pub(super) fn inject_rot(&mut self) -> bool {
        let server = self.some_server();
        if self.servers[server].process.is_none() || !self.may_lose_disk(server) {
            return false;
        }
        let is_damaged = self.flip(server, |name| name.ends_with(".snap"));
        self.servers[server].has_corrupt_snapshot |= is_damaged;
        is_damaged
    }

    /// Flips a bit of one of the files; returns whether there was one.
    fn flip(&mut self, server: usize, is_wanted: impl Fn(&str) -> bool) -> bool {
        let name_of =
            |path: &std::path::Path| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let mut files = self.servers[server].files();
        files.retain(|path| is_wanted(&name_of(path)));
        if files.is_empty() {
            return false;
        }
        let file = &files[self.faults.random.below(files.len() as u64) as usize];
        let disk = self.servers[server].disk.clone();
        let length = disk.contents(file).map_or(0, |bytes| bytes.len()) as u64;
        if length == 0 {
            return false;
        }
        // Most of a segment is zeros after the records, so prefer its beginning.
        let most = if self.faults.chance(50) { length.min(4_096) } else { length };
        let (at, bit) = (self.faults.random.below(most) as usize, self.faults.random.below(8));
        disk.damage(file, |bytes| bytes[at] ^= 1 << bit);
        self.servers[server].damaged = Some(self.servers[server].node);
        self.note(format_args!("bit {bit} of byte {at} of {} of s{} flips", name_of(file), server + 1));
        true
    }

    /// Cancels all armed disk faults.
    fn disarm(&mut self) {
        for server in &mut self.servers {
            server.dies_after = None;
            server.disk.clear_faults();
            server.may_fail = false;
        }
    }
}

//! An operator edits the `server.N` lines and restarts the servers: all of them or only some, and sometimes back to earlier lines.

use ostler_node::{LinesRecord, SERVER_LINES_FILE};
use ostler_tree::ServerLines;
use ostler_types::ServerId;

use super::{Fault, SECOND};
use crate::promises::lines::have_followed;
use crate::server_lines::line;
use crate::world::{Event, World};
use crate::{Micros, Scenario};

/// Percentage of edits that restore earlier lines.
const ROLLBACK_PERCENT: u64 = 30;
/// Time for the restarts and for a change. It exceeds the 30 s after which an earlier change is abandoned.
pub(super) const FOLLOW_US: Micros = 45 * SECOND;
/// Time after which an operator reads the servers' notices.
const PATIENCE_US: Micros = 10 * SECOND;

impl World {
    pub(super) fn inject_edit(&mut self) -> bool {
        let edits = self.faults.edits.len();
        if self.has_single_edit() {
            return edits == 1 && self.promote_observers();
        }
        let lines = if edits > 1 && self.faults.chance(ROLLBACK_PERCENT) {
            self.faults.edits[self.faults.random.below(edits as u64 - 1) as usize].clone()
        } else {
            self.draw_lines()
        };
        if lines.values().filter(|line| line.votes()).count() < 2 {
            return false;
        }
        let (percent, mut delay) = (self.faults.random.pick(&[35, 60, 100]), 0);
        for server in self.listed_in(&lines) {
            if self.faults.chance(percent) {
                self.at(delay, Event::Fault(Fault::EditFile { server, edit: edits }));
                delay += self.faults.span(0, SECOND);
            }
        }
        self.faults.edits.push(lines);
        true
    }

    /// Whether the run has one edit, which is rolled back in the end. After several edits, few voters still have their first file.
    fn has_single_edit(&self) -> bool {
        self.options.seed % 4 == 3
    }

    /// Makes the observers voters in the files of a bare majority, which is a minority of the new voters.
    fn promote_observers(&mut self) -> bool {
        let listed = self.faults.edits[0].len() as u8;
        self.faults.edits.push((1..=listed).map(|id| (id.into(), line(id, true))).collect());
        for server in 0..=usize::from(self.options.servers / 2) {
            self.at(server as Micros * SECOND, Event::Fault(Fault::EditFile { server, edit: 1 }));
        }
        true
    }

    /// Returns the last edit with one or two servers added, removed or in another role.
    fn draw_lines(&mut self) -> ServerLines {
        let mut lines = self.faults.edits.last().expect("the initial lines are the first edit").clone();
        for _ in 0..self.faults.between(1, 2) {
            let id = self.faults.between(1, self.servers.len() as u64) as u8;
            match lines.remove(&id.into()) {
                Some(_) if self.faults.chance(40) => None,
                Some(old) => lines.insert(id.into(), line(id, !old.votes())),
                None => lines.insert(id.into(), line(id, self.faults.chance(70))),
            };
        }
        lines
    }

    /// A server does not start with a file that omits it, so the other servers keep their files.
    fn listed_in(&self, lines: &ServerLines) -> Vec<usize> {
        (0..self.servers.len())
            .filter(|&server| lines.contains_key(&self.servers[server].id.into()))
            .collect()
    }

    /// Replaces the lines in a server's file, and restarts it.
    pub(super) fn edit_file(&mut self, server: usize, lines: ServerLines) {
        let ids =
            |votes| lines.iter().filter(|it| it.1.votes() == votes).map(|it| it.0.get()).collect::<Vec<_>>();
        self.note(format_args!(
            "the file of s{} lists voters {:?} and observers {:?}",
            server + 1,
            ids(true),
            ids(false)
        ));
        self.end_process(server);
        (self.servers[server].lines, self.servers[server].is_installed) = (lines, true);
    }

    /// Gives all servers the same lines, and checks that they become the members.
    pub(crate) fn judge_lines(&mut self) {
        let lines = match self.options.scenario {
            Scenario::EditedLines if self.options.servers > 1 => self.finish_edits(),
            Scenario::Growth if self.options.servers > 1 => self.finish_growth(),
            _ => return,
        };
        self.eventually(FOLLOW_US, |world| have_followed(&world.promises.model.members, &lines));
        let result = self.promises.lines.agreed(&lines, &self.promises.model.members);
        self.check(result);
        // Clients return to the restarted servers.
        self.run_until(self.now + PATIENCE_US / 2);
    }

    fn finish_edits(&mut self) -> ServerLines {
        self.eventually(FOLLOW_US, |world| world.promises.model.members.pending.is_none());
        let edit =
            if self.has_single_edit() || self.faults.chance(50) { 0 } else { self.faults.edits.len() - 1 };
        let (mut lines, members) = (self.faults.edits[edit].clone(), &self.promises.model.members);
        let voters = members.servers.iter().filter(|(_, member)| members.voters.contains(&member.node));
        let voters: ServerLines =
            voters.map(|(&id, member)| (ServerId::from(id as u8), member.spec.clone())).collect();
        // Removing a majority takes several edits.
        if voters.keys().filter(|id| lines.contains_key(id)).count() <= voters.len() / 2 {
            lines = voters.clone().into_iter().chain(lines).collect();
        }
        for server in self.listed_in(&lines) {
            if self.servers[server].lines != lines {
                self.edit_file(server, lines.clone());
            }
        }
        if !self.eventually(PATIENCE_US, |world| have_followed(&world.promises.model.members, &lines)) {
            self.apply_remedy(&lines);
        }
        lines
    }

    /// Empties a voter's record of its lines if its notice says so, and no voter can tell from its record that `lines` are an edit.
    fn apply_remedy(&mut self, lines: &ServerLines) {
        let mut voters = self.listed_in(lines);
        voters.retain(|&server| self.promises.model.members.voters.contains(&self.servers[server].node.0));
        let is_unedited = |&server: &usize| {
            self.servers[server]
                .home()
                .recorded_lines()
                .is_ok_and(|recorded| recorded.as_ref() == Some(lines))
        };
        let Some(&server) = voters.first().filter(|_| voters.iter().all(is_unedited)) else { return };
        let notice =
            self.servers[server].process.as_ref().and_then(|process| process.lines.as_ref()?.notice());
        if notice.is_some_and(|notice| notice.text.contains(SERVER_LINES_FILE)) {
            self.rare("records of lines emptied as the notice says");
            self.edit_file(server, lines.clone());
            let emptied = LinesRecord::Followed(ServerLines::new());
            emptied.write(&self.servers[server].home()).expect("the faults are over");
        }
    }
}

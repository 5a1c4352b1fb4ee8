//! The operator: carries out steps, and knows the intended members. Any step is valid after any other, so that plans can be
//! shrunk. One that does not apply is skipped, and one that would endanger a majority first waits for the ensemble to settle.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::addresses::Layout;
use super::backup::Dispute;
use super::check::Check;
use super::command::COMMAND_INTERVAL;
use super::copies::Lab;
use super::defects::Defects;
use super::members::{HOSTS, Members};
use super::site::{Site, TIMEOUT};
use super::step::{Release, Setup, Step, Victim};
use super::trial::Outcome;
use crate::Result;
use crate::plans::condition::{Condition, Fault};

/// Time for the clients between two steps.
const PAUSE: Duration = Duration::from_millis(200);

pub struct Operator {
    pub site: Site,
    pub members: Members,
    /// The members before the last edit, while it can be undone.
    pub before_edit: Option<Members>,
    /// Whether the ensemble may have other members than the intended ones.
    pub is_changing: bool,
    pub has_settled: bool,
    /// The value of `reconfigEnabled` on all hosts.
    pub uses_reconfig: bool,
    /// Further settings of all hosts.
    pub settings: BTreeMap<&'static str, String>,
    /// The contents of `quorum.secretFile`, if it is set.
    pub secret: Option<String>,
    /// The name of the authority in use, once the hosts have certificates.
    pub authority: Option<String>,
    /// Whether each server's own line has 0.0.0.0.
    pub has_wildcards: bool,
    /// Set from the first address step until the first other step that is no fault.
    pub layout: Option<Layout>,
    pub defects: Defects,
    /// When a file of a running server was last replaced.
    pub file_changed: Option<Instant>,
    pub lab: Option<Lab>,
    /// Voters that were cloned from the current cluster and membership.
    pub cloned: BTreeSet<u8>,
    /// The member that is on its spare host.
    pub moved: Option<u8>,
    /// Whether a member was restored or rolled back beside the majority since the ensemble last settled.
    pub has_rival: bool,
    pub dispute: Option<Dispute>,
    /// The start of the last successful backup on the timeline.
    pub backup: Option<u64>,
    /// Hosts with a copy of their directory from the current cluster and membership.
    pub saved_directories: BTreeSet<u8>,
    /// In a named case, a step that does not take effect is repeated, and fails the run in the end.
    pub is_named: bool,
    pub outcome: Outcome,
}

impl Operator {
    pub fn new(site: Site, is_named: bool) -> Operator {
        Operator {
            site,
            members: Members::default(),
            before_edit: None,
            is_changing: true,
            has_settled: false,
            uses_reconfig: false,
            settings: BTreeMap::new(),
            secret: None,
            authority: None,
            has_wildcards: false,
            layout: None,
            defects: Defects::default(),
            file_changed: None,
            lab: None,
            cloned: BTreeSet::new(),
            moved: None,
            has_rival: false,
            dispute: None,
            backup: None,
            saved_directories: BTreeSet::new(),
            is_named,
            outcome: Outcome::default(),
        }
    }

    pub fn perform(&mut self, step: &Step) -> Result<()> {
        self.outcome.steps += 1;
        self.site.timeline.record(format!("STEP {}: {step}", self.outcome.steps));
        let left_out = self.missing_option(step);
        self.outcome.left_out.extend(left_out.map(str::to_owned));
        if left_out.is_some() || !self.attempt(step)? {
            self.site.timeline.record("skipped");
            self.outcome.skipped += 1;
            return Ok(());
        }
        // A fault must overlap the next step, and an adviser must be asked right after the last one.
        match step {
            Step::Fault(..) | Step::Partition(..) | Step::Wipe(_) | Step::Settle => self.site.tick(),
            _ => self.site.sleep(PAUSE),
        }
    }

    pub fn runs_release(&self, release: Release) -> bool {
        self.site.hosts.iter().any(|host| host.is_enabled && host.release == release)
    }

    fn missing_option(&self, step: &Step) -> Option<&'static str> {
        let options = &self.site.options;
        match step {
            Step::Install(Release::Old) | Step::Upgrade(_) | Step::UpgradeAll
                if options.old_binary.is_none() =>
            {
                Some("upgrades, which need --old-binary")
            }
            Step::Install(Release::Zookeeper) | Step::TakeOver | Step::Export
                if options.zookeeper.is_none() =>
            {
                Some("takeovers and exports, which need --zookeeper")
            }
            Step::Fault(_, Condition { fault: Fault::Link(_) | Fault::Outage, .. })
            | Step::Partition(..)
            | Step::Filter(_)
            | Step::ResetLinks
                if !options.netns =>
            {
                Some("link faults, which need --netns")
            }
            Step::With(Setup::Scripts) if options.packaging.is_none() => {
                Some("ZooKeeper's scripts, which need --packaging")
            }
            Step::Curator if options.curator.is_none() => Some("Curator's clients, which need --curator"),
            Step::With(Setup::ListenAll | Setup::Wildcard | Setup::InvalidNames | Setup::ReadOnly)
                if !options.netns =>
            {
                Some("wildcards, host names and read-only files, which need --netns")
            }
            _ if step.needs_spares() && !options.netns => {
                Some("clones, labs and address steps, which need --netns")
            }
            _ => None,
        }
    }

    fn attempt(&mut self, step: &Step) -> Result<bool> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let has_applied = self.dispatch(step)?;
            if has_applied || !self.is_named {
                return Ok(has_applied);
            }
            if Instant::now() > deadline {
                return Err(Check::Procedure.broken(format!("`{step}` has no effect")));
            }
            self.site.sleep(COMMAND_INTERVAL)?;
        }
    }

    /// Returns whether the step applied.
    fn dispatch(&mut self, step: &Step) -> Result<bool> {
        if !step.keeps_defects() {
            self.repair()?;
        }
        let suits_zookeeper =
            step.is_fault() || matches!(step, Step::TakeOver | Step::Restart(_) | Step::Settle);
        if !suits_zookeeper && !self.site.options.is_control && !self.members.0.is_empty() {
            self.take_over()?;
        }
        if !step.is_fault() && self.vacated_host().is_some() {
            self.remove_copies()?;
        }
        if step.is_address_step() {
            self.begin_address_steps()?;
        } else if !step.is_fault() {
            self.end_address_steps()?;
        }
        match *step {
            Step::With(setup) => self.set_up(setup).map(|()| true),
            Step::Install(release) => {
                (1..=HOSTS).for_each(|id| self.site.install(id, release));
                Ok(true)
            }
            Step::Standalone { host, is_written } => self.run_standalone(host, is_written),
            Step::Form(ref members) => self.form(members).map(|()| true),
            Step::Edit { ref members, ref on } => self.edit(members, on.as_deref()),
            Step::AwaitEdit => self.await_edit(),
            Step::UndoEdit => self.undo_edit(),
            Step::Mistake(id, mistake) => self.make_mistake(id, mistake),
            Step::Reconfig(ref members) => self.reconfig(members),
            Step::Restart(id) => self.restart(id, None),
            Step::Wipe(id) => self.wipe(id),
            Step::Copy { from, to } => self.copy(from, to),
            Step::SaveDirectory(id) => self.save_directory(id),
            Step::RestoreDirectory(id) => self.restore_directory(id),
            Step::Reinstall { host, is_written } => self.reinstall(host, is_written),
            Step::MoveLeader(id) => {
                Ok(self.site.administer(&["leader", "move", &id.to_string()])?.is_some_and(|it| it.succeeded))
            }
            Step::Try(adviser, id) => self.try_stop(adviser, id),
            Step::Damage(id, damage) => self.damage(id, damage),
            Step::Renew(ref ids, renewal) => self.renew(ids, renewal),
            Step::ResetLinks => self.reset_links(),
            Step::Filter(filter) => self.filter(filter),
            Step::Repair => self.repair(),
            Step::Roll(change) => self.roll(change),
            Step::Preset(switch) => self.toggle(switch).map(|()| true),
            Step::Switch(switch) => self.switch(switch),
            Step::RotateCa(id) => self.rotate_authority(id),
            Step::Backup => self.back_up(),
            Step::Rebuild { source, ref on, ref beside } => self.rebuild(source, on, beside),
            Step::SaveDisk(id) => self.save_disk(id),
            Step::RollBack(id) => self.roll_back(id),
            Step::Clone { host, is_readdressed } => self.clone_host(host, is_readdressed),
            Step::Lab { ref members, source, ref on } => self.make_lab(members, source, on),
            Step::InLab(ref step) => self.change_lab(step),
            Step::Move(id) => self.move_host(id),
            Step::Reboot(victim) => self.reboot(victim),
            Step::Reuse(id) => self.reuse(id),
            Step::SwapVolume(ref ids) => self.swap_volumes(ids),
            Step::OnHosts(action, ref hosts) => self.act_on_hosts(action, hosts),
            Step::Lines { ref on, ref wrong } => self.write_lines(on, wrong),
            Step::Firewall(is_closed) => {
                self.site.has_firewall = is_closed;
                Ok(true)
            }
            Step::RightLines => self.correct_all_lines().map(|()| true),
            Step::UpgradeAll => self.upgrade_all(),
            Step::Curator => self.run_curator().map(|()| true),
            Step::RemoveCopies => self.remove_copies().map(|()| true),
            Step::Partition(ref side, lasts) => {
                self.site.faults.advance();
                self.site.faults.add_partition(side.clone(), lasts);
                Ok(true)
            }
            Step::AwaitFaults => self.site.await_end_of_faults().map(|()| true),
            Step::Upgrade(id) => self.restart(id, Some(Release::Current)),
            Step::TakeOver => self.take_over(),
            Step::Export => self.export().map(|()| true),
            Step::Fault(victim, ref condition) => Ok(self.schedule(victim, condition)),
            Step::Settle => self.site.heal().and_then(|()| self.settle()).map(|()| true),
        }
    }

    fn restart(&mut self, id: u8, release: Option<Release>) -> Result<bool> {
        if !self.site.host(id).is_enabled {
            return Ok(false);
        }
        let install = |site: &mut Site| {
            release.into_iter().for_each(|release| site.install(id, release));
            Ok(())
        };
        self.site.restart(id, install).map(|()| true)
    }

    fn hosts_of(&self, victim: Victim) -> Vec<u8> {
        match victim {
            Victim::Host(id) => vec![id],
            Victim::Leader => self.site.leader().into_iter().collect(),
            Victim::All => self.site.all_ids(),
        }
    }

    fn reboot(&mut self, victim: Victim) -> Result<bool> {
        let mut ids = self.hosts_of(victim);
        ids.retain(|&id| self.site.all_hosts().any(|host| host.server.id == id && host.is_enabled));
        for &id in &ids {
            let host = self.site.host_mut(id);
            host.server.kill()?;
            host.has_refused_data = false;
        }
        self.site.faults.is_frozen = true;
        self.site.await_start(&ids)?;
        self.site.faults.is_frozen = false;
        Ok(!ids.is_empty())
    }

    fn schedule(&mut self, victim: Victim, condition: &Condition) -> bool {
        let hosts = self.hosts_of(victim);
        if hosts.is_empty() {
            return false;
        }
        self.site.faults.advance();
        self.site.faults.add(hosts, condition);
        true
    }
}

//! Generates and performs the steps of a life cycle. Any step may hit any site, and the next one may begin before it is complete.

use std::collections::BTreeMap;
use std::fmt::Write;

use fastrand::Rng;
use ostler_tree::Member;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{NodeId, ServerId};

use crate::Outcome;
use crate::host::{Cluster, Disk, Host, Log};
use crate::world::{OBSERVER, Site, World, line_of, votes};

const STEPS: usize = 14;
const MAX_SITES: usize = 4;
const MAX_VOTERS: u8 = 5;
const POLL_MS: u64 = 250;
/// Time in which a site with correct files must settle. An abandoned change takes 30 s.
const SETTLE_MS: u64 = 90_000;
/// Time after which the operator corrects a wrong line that may be in the way.
const CORRECT_MS: u64 = 12_000;

pub struct Operator {
    world: World,
    plans: Vec<Plan>,
    /// The host that has a wrong line. Files on both sides that name each other are beyond any rule.
    mistaken: Option<usize>,
    steps: String,
}

/// The operator's knowledge of a site.
#[derive(Default)]
struct Plan {
    /// Whether it may lack the disks of a majority.
    may_refuse: bool,
    is_settled: bool,
    needs_reconfig: bool,
    /// The hosts of the members that are being removed.
    leaving: BTreeMap<ServerId, usize>,
}

impl Operator {
    pub fn new(seed: u64, relocates: bool) -> Operator {
        let mut rng = Rng::with_seed(seed);
        let has_reconfig = rng.u8(..3) > 0;
        let size = rng.choice([if has_reconfig { 1 } else { 3 }, 3, 3, 5]).unwrap();
        let ids = Vec::from_iter((1..=size).chain((rng.u8(..4) == 0).then_some(OBSERVER)));
        let founder = |(host, &id): (usize, &u8)| {
            (id.into(), Member { node: Some(NodeId(id.into())), spec: line_of(id.into(), host) })
        };
        let cluster =
            Cluster { founders: ids.iter().enumerate().map(founder).collect(), has_reconfig, relocates };
        let (hosts, wrong_lines, joining, deployments) = Default::default();
        let world = World {
            rng,
            now: MonoTime(1_000),
            cluster,
            hosts,
            sites: vec![Site::default()],
            wrong_lines,
            joining,
            deployments,
        };
        let steps = format!("servers {ids:?}, reconfigEnabled={has_reconfig}");
        let mut operator = Operator { world, plans: vec![Plan::default()], mistaken: None, steps };
        for id in ids {
            let mut disk = Disk::empty(NodeId(id.into()));
            disk.log = Some(Log { base: 1, ..Log::default() });
            operator.add_host(0, id.into(), Some(disk));
        }
        operator
    }

    pub fn run(mut self) -> Outcome {
        self.perform_all().map_err(|failure| format!("{failure}\n{}\n{}", self.steps, self.describe()))
    }

    fn perform_all(&mut self) -> Outcome {
        self.deploy_all(0)?;
        self.settle(0)?;
        for _ in 0..STEPS {
            let site = self.world.rng.usize(..self.plans.len());
            self.perform(site)?;
            let pause = self.world.rng.choice([50, 200, 600, 3_000]).unwrap();
            let pause = self.world.rng.u64(..pause);
            self.world.pass(pause)?;
            if self.world.rng.u8(..3) == 0 {
                self.settle(site)?;
            }
        }
        (0..self.plans.len()).try_for_each(|site| self.settle(site))
    }

    fn perform(&mut self, site: usize) -> Outcome {
        let choice = self.world.rng.u8(..16);
        if self.plans.len() < MAX_SITES && (choice < 2 || self.plans.len() == 1 && choice < 8) {
            return self.copy(site);
        }
        let changes_members = choice >= 8 && !self.plans[site].may_refuse;
        if changes_members && !self.plans[site].is_settled {
            self.settle(site)?;
        }
        (self.world.sites[site].term, self.plans[site].is_settled) = (None, false);
        let size = self.count_voters(&self.hosts_of(site));
        let host = self.pick(site);
        self.may_partition(site);
        match choice {
            0..=3 if size >= 3 => self.make_mistake(host),
            4 => self.renumber(site),
            5 => {
                self.note(format!("restart site {site}"));
                self.hosts_of(site).into_iter().for_each(|host| self.world.start(host));
                Ok(())
            }
            8.. if changes_members && (size < 3 || choice < 11 && size < MAX_VOTERS.into()) => {
                self.grow(site)
            }
            8..=12 if changes_members && size > 3 => self.shrink(host),
            8..=14 if changes_members => self.move_member(host),
            15 if changes_members => {
                self.note(format!("empty the disk of host {host}"));
                self.world.hosts[host].disk = self.empty_disk();
                self.deploy(host);
                Ok(())
            }
            _ => {
                self.note(format!("restart host {host}"));
                self.world.start(host);
                Ok(())
            }
        }
    }

    /// Copies any subset of the disks at one moment, and starts them beside empty servers.
    fn copy(&mut self, from: usize) -> Outcome {
        let (source, site) = (&self.plans[from], self.plans.len());
        let hosts =
            Vec::from_iter(self.world.sites[from].members.values().chain(source.leaving.values()).copied());
        let mut copied = hosts.clone();
        if self.world.rng.bool() {
            self.world.rng.shuffle(&mut copied);
            copied.truncate(self.world.rng.usize(1..=hosts.len()));
        }
        let has_majority = copied.len() == hosts.len()
            || source.is_settled && self.count_voters(&copied) * 2 > self.count_voters(&hosts);
        let (may_refuse, needs_reconfig) = (source.may_refuse || !has_majority, source.needs_reconfig);
        let history = if may_refuse { Vec::new() } else { self.world.sites[from].history.clone() };
        self.world.sites.push(Site { history, ..Site::default() });
        self.plans.push(Plan { may_refuse, needs_reconfig, ..Plan::default() });
        for &host in &hosts {
            let Host { id, disk, .. } = &self.world.hosts[host];
            self.add_host(site, *id, copied.contains(&host).then(|| disk.copy()));
        }
        self.note(format!("copy {copied:?} of hosts {hosts:?} to {:?} of site {site}", self.hosts_of(site)));
        self.may_partition(site);
        let host = self.pick(site);
        if hosts.len() >= 3 && self.world.rng.u8(..3) == 0 {
            self.make_mistake(host)?;
        }
        self.deploy_all(site)
    }

    /// Begins a partition for one step in five. It separates servers by their ids, so it also hits their next hosts.
    fn may_partition(&mut self, site: usize) {
        let World { rng, sites, now, .. } = &mut self.world;
        if rng.u8(..5) == 0 {
            let servers = Vec::from_iter((1..=OBSERVER).filter(|_| rng.u8(..3) == 0).map(ServerId::from));
            let ms = rng.u64(500..8_000);
            let step = format!("separate the servers {servers:?} of site {site} for {ms} ms");
            sites[site].partition = Some((servers, *now + Millis(ms)));
            self.note(step);
        }
    }

    /// Stops all servers, and starts their disks on new hosts.
    fn renumber(&mut self, site: usize) -> Outcome {
        let leaving = std::mem::take(&mut self.plans[site].leaving);
        self.world.sites[site].members.extend(leaving);
        let before = self.hosts_of(site);
        for &host in &before {
            let Host { id, disk, process, .. } = &mut self.world.hosts[host];
            let (id, disk) = (*id, disk.copy());
            *process = None;
            self.add_host(site, id, Some(disk));
        }
        self.note(format!("renumber hosts {before:?} to {:?}", self.hosts_of(site)));
        self.deploy_all(site)
    }

    fn grow(&mut self, site: usize) -> Outcome {
        let members = self.world.sites[site].members.clone();
        let is_alone = self.count_voters(&self.hosts_of(site)) == 1;
        let count = if is_alone { 2 } else { self.world.rng.usize(1..=2) };
        let free = (1..=OBSERVER).map(ServerId::from).filter(|id| !members.contains_key(id));
        let added = Vec::from_iter(free.take(count).map(|id| self.add_host(site, id, None)));
        self.note(format!("add hosts {added:?} to site {site}"));
        self.change(site, &added)
    }

    fn shrink(&mut self, host: usize) -> Outcome {
        let &Host { id, site, .. } = &self.world.hosts[host];
        self.note(format!("remove host {host}"));
        self.world.sites[site].members.remove(&id);
        self.plans[site].leaving.insert(id, host);
        self.change(site, &[])
    }

    /// A host dies. Its server starts at another address, with or without the disk.
    fn move_member(&mut self, from: usize) -> Outcome {
        let Host { id, site, disk, process, .. } = &mut self.world.hosts[from];
        let (id, site, disk) = (*id, *site, self.world.rng.bool().then(|| disk.copy()));
        *process = None;
        let has_disk = disk.is_some();
        let to = self.add_host(site, id, disk);
        self.note(format!("move host {from} to {to}, with its disk: {has_disk}"));
        self.change(site, &[to])
    }

    /// Starts the new hosts, and asks for the intended members.
    fn change(&mut self, site: usize, added: &[usize]) -> Outcome {
        added.iter().for_each(|&host| self.deploy(host));
        if self.world.cluster.has_reconfig {
            self.plans[site].needs_reconfig = true;
            self.world.pass(600)?;
            self.request_members(site);
            return Ok(());
        }
        for host in self.hosts_of(site).into_iter().filter(|host| !added.contains(host)) {
            self.deploy(host);
            self.world.pass(1_000)?;
        }
        Ok(())
    }

    /// Restarts a host with the line of another site's server.
    fn make_mistake(&mut self, host: usize) -> Outcome {
        let &Host { id: own, site, .. } = &self.world.hosts[host];
        let members = &self.world.sites[site].members;
        let others =
            self.world.sites.iter().enumerate().filter(|it| it.0 != site).flat_map(|it| &it.1.members);
        let others = Vec::from_iter(
            others.filter(|it| *it.0 != own && members.contains_key(it.0)).map(|it| (*it.0, *it.1)),
        );
        let Some((id, other)) = self.world.rng.choice(others) else { return Ok(()) };
        self.correct_mistake()?;
        self.note(format!("give host {host} the line of host {other}"));
        self.world.hosts[host].file = self.world.sites[site].lines();
        self.world.hosts[host].file.insert(id, line_of(id, other));
        self.world.wrong_lines.push((host, format!("h{other}")));
        self.mistaken = Some(host);
        self.world.start(host);
        Ok(())
    }

    fn correct_mistake(&mut self) -> Outcome {
        let Some(host) = self.mistaken.take() else { return Ok(()) };
        let site = self.world.hosts[host].site;
        if self.hosts_of(site).contains(&host) {
            self.note(format!("correct the file of host {host}"));
            (self.world.sites[site].term, self.plans[site].is_settled) = (None, false);
            self.deploy(host);
        } else {
            self.world.hosts[host].process = None;
        }
        self.world.pass(100)
    }

    /// Waits until all intended members serve and vote, with their own addresses in the membership.
    fn settle(&mut self, site: usize) -> Outcome {
        if self.plans[site].may_refuse {
            return self.world.pass(3_000);
        }
        let began = self.world.now;
        while !self.plans[site].is_settled {
            let waited = self.world.now.since(began);
            if waited > Millis(SETTLE_MS) {
                return Err(format!("site {site} does not settle"));
            }
            if waited > Millis(CORRECT_MS)
                && self.mistaken.is_some_and(|it| self.world.hosts[it].site == site)
            {
                self.correct_mistake()?;
            }
            self.request_members(site);
            self.world.pass(POLL_MS)?;
            if self.has_intended_members(site) {
                self.retire(site);
                // A restarted server may still campaign.
                self.world.pass(1_500)?;
                self.plans[site].is_settled = self.has_intended_members(site);
            }
        }
        let host = self.pick(site);
        self.note(format!("site {site} has settled"));
        self.world.sites[site].term = self.world.hosts[host].core().map(|core| core.status().term);
        Ok(())
    }

    fn has_intended_members(&self, site: usize) -> bool {
        let (lines, hosts) = (self.world.sites[site].lines(), self.hosts_of(site));
        let voters = hosts.iter().map(|&host| &self.world.hosts[host]).filter(|host| votes(host.id));
        let nodes = voters.map(|host| host.disk.node).collect();
        self.world.sites[site].partition.is_none()
            && hosts.into_iter().map(|host| &self.world.hosts[host]).all(|host| {
                let Some(state) = host.running().map(|it| it.state.read()) else { return false };
                let members = state.membership();
                host.serves()
                    && members.lines() == lines
                    && members.pending.is_none()
                    && members.voters == nodes
            })
    }

    /// Half of the removed servers keep running.
    fn retire(&mut self, site: usize) {
        self.plans[site].needs_reconfig = false;
        for host in std::mem::take(&mut self.plans[site].leaving).into_values() {
            self.world.hosts[host].process.take_if(|_| self.world.rng.bool());
        }
    }

    fn request_members(&mut self, site: usize) {
        let (host, lines) = (self.pick(site), self.world.sites[site].lines());
        if self.plans[site].needs_reconfig && self.world.hosts[host].serves() {
            self.world.reconfig(host, &lines);
        }
    }

    fn add_host(&mut self, site: usize, id: ServerId, disk: Option<Disk>) -> usize {
        let (disk, is_file_writable) =
            (disk.unwrap_or_else(|| self.empty_disk()), self.world.rng.u8(..3) > 0);
        self.world.hosts.push(Host {
            id,
            site,
            file: BTreeMap::new(),
            is_file_writable,
            disk,
            process: None,
        });
        self.world.sites[site].members.insert(id, self.world.hosts.len() - 1);
        self.world.hosts.len() - 1
    }

    fn empty_disk(&mut self) -> Disk {
        Disk::empty(NodeId(self.world.rng.u64(100..)))
    }

    /// Restarts a host with the intended lines.
    fn deploy(&mut self, host: usize) {
        self.world.hosts[host].file = self.world.sites[self.world.hosts[host].site].lines();
        self.world.start(host);
    }

    /// Starts the new hosts of a site. Some are late.
    fn deploy_all(&mut self, site: usize) -> Outcome {
        let mut hosts = self.hosts_of(site);
        hosts.retain(|&host| self.world.hosts[host].process.is_none());
        self.world.rng.shuffle(&mut hosts);
        for host in hosts {
            let pause = self.world.rng.choice([0, 0, 0, 300, 3_000]).unwrap();
            self.world.pass(pause)?;
            self.deploy(host);
        }
        Ok(())
    }

    fn hosts_of(&self, site: usize) -> Vec<usize> {
        self.world.sites[site].members.values().copied().collect()
    }

    fn count_voters(&self, hosts: &[usize]) -> usize {
        hosts.iter().filter(|&&host| votes(self.world.hosts[host].id)).count()
    }

    fn pick(&mut self, site: usize) -> usize {
        let hosts = self.hosts_of(site);
        self.world.rng.choice(hosts).unwrap()
    }

    fn note(&mut self, step: String) {
        write!(self.steps, "\n{:7} ms: {step}", self.world.now.get()).unwrap();
    }

    fn describe(&self) -> String {
        let mut text = format!("at {} ms:", self.world.now.get());
        for (number, host) in self.world.hosts.iter().enumerate() {
            let Some(process) = &host.process else { continue };
            let hosts = |lines: &ostler_tree::ServerLines| {
                Vec::from_iter(lines.values().map(|line| &*line.addresses[0].host)).join(" ")
            };
            let (file, links) = (hosts(&host.file), Vec::from_iter(process.links.values().map(|it| it.host)));
            write!(
                text,
                "\nhost {number}: site {}, server {}, file {file}, links to {links:?}",
                host.site, host.id
            )
            .unwrap();
            let Some(running) = host.running() else { continue };
            let (status, members) = (running.core.status(), running.state.read().membership().clone());
            write!(
                text,
                ", stored {}, pending {:?}, {:?}, trusted {}, leads {}, serves {}, term {}, applied {}, {:?}",
                hosts(&members.lines()),
                members.pending_lines().as_ref().map(hosts),
                status.membership,
                process.book.lock().is_trusted(),
                status.is_leader,
                status.serving,
                status.term,
                status.applied,
                status.expansion,
            )
            .unwrap();
        }
        text
    }
}

//! Generates and performs the steps of a life cycle. Any step may hit any site, and the next one may begin before it is complete.

mod copies;
mod members;
mod settle;

use std::collections::BTreeMap;
use std::fmt::Write;

use fastrand::Rng;
use ostler_tree::{Member, ServerLines};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{NodeId, ServerId};

use crate::Outcome;
use crate::host::{Cluster, Disk, Host, Log};
use crate::world::{OBSERVER, Site, World, line_of, votes};

const STEPS: usize = 14;
const MAX_SITES: usize = 4;
const MAX_VOTERS: usize = 5;

pub struct Operator {
    world: World,
    plans: Vec<Plan>,
    /// The chances, in sixths, that a host's file is read-only, and that it is generated at each start.
    file_kinds: (u8, u8),
    /// Whether wrong lines lead to older sites, or else to newer ones. Files on both sides that name each other are beyond any rule.
    mistakes_name_older: bool,
    steps: String,
}

/// The operator's knowledge of a site.
#[derive(Default)]
struct Plan {
    /// Whether it may lack the disks of a majority.
    may_refuse: bool,
    is_settled: bool,
    needs_reconfig: bool,
    /// Whether a file may be wrong or outdated, so that the site may wait for the right lines.
    may_need_lines: bool,
    /// The hosts of the members that are being removed.
    leaving: BTreeMap<ServerId, usize>,
    /// The host on which a move has left a copy of a disk.
    left_behind: Option<usize>,
}

impl Operator {
    pub fn new(seed: u64, stores_addresses: bool) -> Operator {
        let mut rng = Rng::with_seed(seed);
        let (has_reconfig, has_wildcards) = (rng.u8(..3) > 0, rng.u8(..4) == 0);
        let size = rng.choice([if has_reconfig { 1 } else { 3 }, 3, 3, 5, 5]).unwrap();
        let ids = Vec::from_iter((1..=size).chain((rng.u8(..4) == 0).then_some(OBSERVER)));
        let founder = |(host, &id): (usize, &u8)| {
            (id.into(), Member { node: Some(NodeId(id.into())), spec: line_of(id.into(), host) })
        };
        let founders = ids.iter().enumerate().map(founder).collect();
        let cluster = Cluster { founders, has_reconfig, has_wildcards, stores_addresses };
        let file_kinds = rng.choice([(0, 0), (0, 0), (6, 0), (0, 6), (2, 2)]).unwrap();
        let mistakes_name_older = rng.u8(..4) > 0;
        let (hosts, joining, deployments) = Default::default();
        let world = World {
            rng,
            now: MonoTime(1_000),
            cluster,
            hosts,
            sites: vec![Site::default()],
            joining,
            deployments,
        };
        let steps = format!(
            "servers {ids:?}, reconfigEnabled={has_reconfig}, 0.0.0.0: {has_wildcards}, read-only and generated files: {file_kinds:?}"
        );
        let mut operator =
            Operator { world, plans: vec![Plan::default()], file_kinds, mistakes_name_older, steps };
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
            self.pause()?;
            if self.world.rng.u8(..3) == 0 {
                self.settle(site)?;
            }
        }
        (0..self.plans.len()).try_for_each(|site| {
            self.cure(site)?;
            self.settle(site)
        })
    }

    fn perform(&mut self, site: usize) -> Outcome {
        let choice = self.world.rng.u8(..24);
        if self.plans.len() < MAX_SITES && (choice < 3 || self.plans.len() == 1 && choice < 10) {
            return self.copy(site);
        }
        let changes_members = choice >= 12 && !self.plans[site].may_refuse;
        if changes_members && !self.plans[site].is_settled {
            self.settle(site)?;
        }
        self.disturb(site);
        let size = self.count_voters(&self.hosts_of(site));
        let host = self.pick(site);
        self.may_partition(site);
        match choice {
            0..=4 if size >= 3 => self.make_mistakes(site),
            5 | 6 => self.renumber(site),
            7..=9 => self.restart_site(site),
            10 => self.cure(site),
            12.. if changes_members && (size < 3 || choice < 15 && size < MAX_VOTERS) => self.grow(site),
            12..=16 if changes_members && size > 3 => self.shrink(host),
            12..=19 if changes_members => self.move_member(host),
            20 if changes_members => self.call_off_move(host),
            21 if changes_members => self.start_left_behind(site),
            22 if changes_members => self.move_while_stopped(host),
            23 if changes_members => {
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

    /// Kills the servers of a site, and starts them again in any order.
    fn restart_site(&mut self, site: usize) -> Outcome {
        self.note(format!("restart site {site}"));
        self.stop_site(site);
        self.in_any_order(self.hosts_of(site), |operator, host| operator.world.start(host))
    }

    fn stop_site(&mut self, site: usize) {
        self.disturb(site);
        self.hosts_of(site).into_iter().for_each(|host| self.world.hosts[host].process = None);
    }

    fn disturb(&mut self, site: usize) {
        (self.world.sites[site].term, self.plans[site].is_settled) = (None, false);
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

    fn add_host(&mut self, site: usize, id: ServerId, disk: Option<Disk>) -> usize {
        let disk = disk.unwrap_or_else(|| self.empty_disk());
        let ((read_only, generated), kind) = (self.file_kinds, self.world.rng.u8(..6));
        let (is_file_writable, template) =
            (kind >= read_only, (kind >= 6 - generated).then(ServerLines::new));
        self.world.hosts.push(Host {
            id,
            site,
            file: ServerLines::new(),
            is_file_writable,
            template,
            disk,
            process: None,
        });
        self.world.sites[site].members.insert(id, self.world.hosts.len() - 1);
        self.world.hosts.len() - 1
    }

    fn empty_disk(&mut self) -> Disk {
        Disk::empty(NodeId(self.world.rng.u64(100..)))
    }

    /// Writes the file of a host, whose server may be running.
    fn edit(&mut self, host: usize, mut lines: ServerLines) {
        let Host { id, file, template, .. } = &mut self.world.hosts[host];
        if self.world.cluster.has_wildcards && lines.len() > 1 {
            lines.get_mut(id).unwrap().addresses[0].host = "0.0.0.0".to_owned();
        }
        template.iter_mut().for_each(|template| template.clone_from(&lines));
        *file = lines;
    }

    fn give_right_lines(&mut self, host: usize) {
        self.edit(host, self.world.sites[self.world.hosts[host].site].lines());
    }

    /// Restarts a host with the intended lines.
    fn deploy(&mut self, host: usize) {
        self.give_right_lines(host);
        self.world.start(host);
    }

    /// Starts the stopped hosts of a site with the intended lines.
    fn deploy_all(&mut self, site: usize) -> Outcome {
        let mut hosts = self.hosts_of(site);
        hosts.retain(|&host| self.world.hosts[host].process.is_none());
        self.in_any_order(hosts, Operator::deploy)
    }

    /// Does something to each host. Some are late.
    fn in_any_order(&mut self, mut hosts: Vec<usize>, act: impl Fn(&mut Operator, usize)) -> Outcome {
        self.world.rng.shuffle(&mut hosts);
        for host in hosts {
            let pause = self.world.rng.choice([0, 0, 0, 300, 3_000]).unwrap();
            self.world.pass(pause)?;
            act(self, host);
        }
        Ok(())
    }

    fn pause(&mut self) -> Outcome {
        let longest = self.world.rng.choice([50, 200, 600, 3_000]).unwrap();
        let pause = self.world.rng.u64(..longest);
        self.world.pass(pause)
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
        let hosts = |lines: &ServerLines| {
            Vec::from_iter(lines.iter().map(|(id, line)| format!("{id}={}", line.addresses[0].host)))
                .join(" ")
        };
        for (number, host) in self.world.hosts.iter().enumerate() {
            let Some(process) = &host.process else { continue };
            let (file, table) = (hosts(&host.file), hosts(process.book.lock().table()));
            let links = Vec::from_iter(process.links.values().map(|it| it.host));
            write!(
                text,
                "\nhost {number}: site {}, server {}, file {file}, table {table}, links to {links:?}",
                host.site, host.id
            )
            .unwrap();
            let Some(running) = host.running() else { continue };
            let (status, members) = (running.core.status(), running.state.read().membership().clone());
            write!(
                text,
                ", stored {}, pending {}, {:?}, {:?}, leads {}, serves {}, term {}, applied {}, {:?}",
                hosts(&members.lines()),
                members.pending.is_some(),
                members.deployment,
                status.membership,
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

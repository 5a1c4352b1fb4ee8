//! The first state of the new cluster. Every host derives the same one from its copy and the seals, and stores enough to
//! derive it again from ZooKeeper's fenced files.

use std::collections::{BTreeMap, BTreeSet};

use ostler_storage::Identity;
use ostler_tree::{Member, Stamp, State};
use ostler_types::member::ServerSpec;
use ostler_types::{NodeId, ServerId, Slot, Zxid};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result, bail};
use crate::layout::Layout;
use crate::machine::{HostId, Seal, Seals};
use crate::zookeeper::copy::Copy;

/// A line of JSON, followed by the log records that the local ZooKeeper lacked.
const FILE: &str = "initial-state";

#[derive(Serialize, Deserialize)]
pub struct InitialState {
    seals: Seals,
    /// The host with the longest log.
    source: HostId,
    digest: u64,
    #[serde(skip)]
    tail: Vec<u8>,
}

impl InitialState {
    /// Completes the copy with `tail`, and durably records how.
    pub fn prepare(
        layout: &Layout,
        copy: Copy,
        source: HostId,
        seals: &Seals,
        tail: Vec<u8>,
    ) -> Result<State> {
        let mut initial = InitialState { seals: seals.clone(), source, digest: 0, tail };
        let state = initial.build(copy)?;
        initial.digest = state.agreement_digest();
        layout.write(FILE, &[&serde_json::to_vec(&initial)?[..], b"\n", &initial.tail].concat())?;
        Ok(state)
    }

    pub fn load(layout: &Layout) -> Result<InitialState> {
        let path = layout.directory().join(FILE);
        let bytes = layout.read(FILE)?.unwrap_or_default();
        let mut parts = bytes.splitn(2, |&byte| byte == b'\n');
        let initial = serde_json::from_slice(parts.next().unwrap_or_default())
            .map_err(|error| Error(format!("{} is missing or corrupt: {error}", path.display())))?;
        Ok(InitialState { tail: parts.next().unwrap_or_default().to_vec(), ..initial })
    }

    pub fn identity(&self, host: HostId) -> Result<Identity> {
        Ok(Identity::from_seed(self.seal(self.source)?.random, self.seal(host)?.node_id))
    }

    /// Derives the state again after a restart.
    pub fn rebuild(&self, layout: &Layout) -> Result<State> {
        let state = self.build(Copy::load(layout, &mut |_| {})?)?;
        if state.agreement_digest() != self.digest {
            bail!("the files in {} have changed since the cut; restore them", layout.snapshots().display());
        }
        Ok(state)
    }

    fn build(&self, mut copy: Copy) -> Result<State> {
        // The importer's remedies are for `ostler import-zookeeper`.
        if let Err(error) = copy.extend(&self.tail) {
            tracing::warn!("{error}");
            bail!("the last records of server {} do not continue ZooKeeper's log on this host", self.source);
        }
        let source = self.seal(self.source)?;
        let (epoch, end) = source.end.map_or((0, Zxid::ZERO), |(epoch, zxid)| (epoch, Zxid(zxid)));
        // In a resumed trial, this host's ZooKeeper may not have joined the last epoch.
        copy.epoch = copy.epoch.max(epoch);
        let zxid = copy.zxid();
        if zxid != end {
            bail!("the copy ends at zxid {zxid}, but the log of server {} at {end}", self.source);
        }
        let mut importer = copy.import.into_importer();
        importer.recount_all_quotas();
        let mut state = importer.finish(Stamp { zxid, time_ms: source.time_ms })?.state;
        // A host that was given up has no seal, and stays a member.
        let hosts: BTreeSet<HostId> = self.seals.keys().chain(source.lines.keys()).copied().collect();
        if hosts.len() > 1 {
            let members: Result<BTreeMap<_, _>> = hosts.iter().map(|&host| self.member(host)).collect();
            state.reset_membership(members?);
        }
        for server in hosts.into_iter().filter_map(ServerId::new) {
            let slot = state.membership().slot_of(server).unwrap_or(Slot(1));
            // Session ids are public, so they must not reveal the cluster id.
            state.skip_boots(slot, source.node_id as u32);
        }
        Ok(state)
    }

    /// Uses the line from another host, because a server's own line may have only its listen address.
    fn member(&self, host: HostId) -> Result<(ServerId, Member)> {
        let mut others = self.seals.iter().filter(|&(&other, _)| other != host || self.seals.len() == 1);
        let spec = others.find_map(|(_, seal)| ServerSpec::parse(seal.lines.get(&host)?));
        let Some((id, spec)) = ServerId::new(host).zip(spec) else {
            bail!("the other servers have no line server.{host}; use the same server lines on all hosts");
        };
        Ok((id, Member { node: self.seals.get(&host).map(|seal| NodeId(seal.node_id)), spec }))
    }

    fn seal(&self, host: HostId) -> Result<&Seal> {
        self.seals
            .get(&host)
            .ok_or_else(|| Error(format!("server {host} took no part in the cut; check myid")))
    }
}

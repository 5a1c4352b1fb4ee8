//! Finds tenants by name, path, identity and address. The index is a function of the definitions' znodes alone, so a
//! server that restores a snapshot has the same one as a server that applied the log.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use ostler_types::AuthId;

use super::definition::MAX_SUBTREE_BYTES;
use super::{TENANTS_ROOT, Tenant, TenantError, is_definition, prefixes};
use crate::acl::Network;
use crate::tree::Tree;

/// All tenants of an ensemble.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tenants {
    by_name: BTreeMap<Arc<str>, Arc<Tenant>>,
    by_subtree: BTreeMap<Arc<str>, Arc<Tenant>>,
    by_identity: BTreeMap<Arc<AuthId>, Arc<Tenant>>,
    /// By prefix length first.
    by_network: BTreeMap<u32, BTreeMap<Network, Arc<Tenant>>>,
    total_weight: u64,
    /// Whether a definition is invalid or conflicts with another. Only imported data can have such definitions.
    pub(super) is_partial: bool,
}

impl Tenants {
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// In the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Tenant>> {
        self.by_name.values()
    }

    pub fn get(&self, name: &str) -> Option<&Arc<Tenant>> {
        self.by_name.get(name)
    }

    /// The tenant whose subtree contains `path`.
    pub fn of_path(&self, path: &str) -> Option<&Arc<Tenant>> {
        if self.is_empty() {
            return None;
        }
        prefixes(path)
            .take_while(|top| top.len() <= MAX_SUBTREE_BYTES)
            .find_map(|top| self.by_subtree.get(top))
    }

    /// The tenant of the first identity that has one, or else of the smallest network that contains `address`.
    pub fn of_client(&self, identities: &[AuthId], address: IpAddr) -> Option<&Arc<Tenant>> {
        identities.iter().find_map(|id| self.by_identity.get(id)).or_else(|| {
            let mut lengths = self.by_network.iter().rev();
            lengths.find_map(|(&bits, networks)| networks.get(&Network::around(address, bits)?))
        })
    }

    pub fn total_weight(&self) -> u64 {
        self.total_weight
    }

    /// Reads all definitions. Of two that conflict, the first by name counts.
    pub(super) fn derive(tree: &Tree) -> Tenants {
        let znodes = &tree.znodes;
        let children = znodes.lookup(TENANTS_ROOT).into_iter().flat_map(|root| znodes.children(root));
        let mut all: Vec<_> =
            children.filter(|&id| is_definition(tree, id)).map(|id| znodes.get(id)).collect();
        all.sort_unstable_by_key(|&znode| znode.name());
        let mut tenants = Tenants::default();
        for znode in all {
            match Tenant::parse(znode.name(), znode.data().unwrap_or_default()) {
                Ok(tenant) if tenants.check(&tenant).is_ok() => tenants.insert(Arc::new(tenant)),
                _ => tenants.is_partial = true,
            }
        }
        tenants
    }

    /// Checks that `tenant` conflicts with no tenant of another name.
    pub(super) fn check(&self, tenant: &Tenant) -> Result<(), TenantError> {
        let is_other = |other: &&Arc<Tenant>| other.name != tenant.name;
        let inside = format!("{}/", tenant.subtree);
        let later = self.by_subtree.range::<str, _>((Bound::Included(&*inside), Bound::Unbounded));
        let below = later.map(|(_, other)| other).take_while(|other| other.subtree.starts_with(&inside));
        if let Some(other) = self.of_path(&tenant.subtree).into_iter().chain(below).find(is_other) {
            return Err(TenantError::Overlap { tenant: other.name.clone(), subtree: other.subtree.clone() });
        }
        let taken = |client, other: &Tenant| Err(TenantError::Taken { client, tenant: other.name.clone() });
        for id in &tenant.identities {
            if let Some(other) = self.by_identity.get(id).filter(is_other) {
                return taken(format!("{}:{}", id.scheme, id.id), other);
            }
        }
        for network in &tenant.networks {
            let owner = self.by_network.get(&network.bits()).and_then(|networks| networks.get(network));
            if let Some(other) = owner.filter(is_other) {
                return taken(network.to_string(), other);
            }
        }
        Ok(())
    }

    /// Replaces or removes a tenant, and returns its previous definition.
    pub(crate) fn replace(&mut self, name: &str, tenant: Option<Arc<Tenant>>) -> Option<Arc<Tenant>> {
        let before = self.remove(name);
        if let Some(tenant) = tenant {
            self.insert(tenant);
        }
        before
    }

    fn insert(&mut self, tenant: Arc<Tenant>) {
        self.total_weight += u64::from(tenant.weight);
        self.by_subtree.insert(tenant.subtree.clone(), tenant.clone());
        self.by_identity.extend(tenant.identities.iter().map(|id| (Arc::new(id.clone()), tenant.clone())));
        for &network in &tenant.networks {
            self.by_network.entry(network.bits()).or_default().insert(network, tenant.clone());
        }
        self.by_name.insert(tenant.name.clone(), tenant);
    }

    fn remove(&mut self, name: &str) -> Option<Arc<Tenant>> {
        let tenant = self.by_name.remove(name)?;
        self.total_weight -= u64::from(tenant.weight);
        self.by_subtree.remove(&tenant.subtree);
        for id in &tenant.identities {
            self.by_identity.remove(id);
        }
        for network in &tenant.networks {
            self.by_network.entry(network.bits()).or_default().remove(network);
        }
        self.by_network.retain(|_, networks| !networks.is_empty());
        Some(tenant)
    }
}

//! The secrets of this server, and the rules for which peers must prove one.
//!
//! A server that has a secret accepts only servers that prove it. A server without one trusts every peer, as the first
//! releases did, until another member delivers the ensemble's secret. Reasons:
//! `docs/internals/decisions/0012-servers-share-a-secret.md`.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, PoisonError, RwLock};

use tokio::sync::Notify;
use tokio::task::spawn_blocking;

use crate::hello::{Hello, Refusal, RefusalCode};
use crate::proof::{MAX_SECRETS, Proofs};
use crate::secret::Secret;

/// Maximum number of received but unconfirmed secrets. An unauthenticated peer may send any number.
const MAX_UNCONFIRMED: usize = 4;

/// The sources of a server's secrets.
#[derive(Clone, Debug, Default)]
pub struct Secrets {
    /// The secrets from `quorum.secretFile`, newest first.
    pub configured: Vec<Secret>,
    /// Secrets that other servers may require, while this one does not. They do not replace a generated one.
    pub optional: Vec<Secret>,
    /// Directory for the secret that the servers generate themselves. `None` disables that secret.
    pub directory: Option<PathBuf>,
}

/// The secrets that this server shares with its peers, for use by other threads.
#[derive(Clone, Default)]
pub struct SharedSecrets(Arc<RwLock<Vec<Secret>>>);

impl SharedSecrets {
    /// Returns the secrets that a server would have after a start.
    pub fn load(Secrets { configured, directory, .. }: &Secrets) -> io::Result<SharedSecrets> {
        let shared = SharedSecrets::default();
        shared.set(configured, directory.as_deref().map(Secret::load).transpose()?.flatten().as_ref());
        Ok(shared)
    }

    pub fn of(secrets: &[Secret]) -> SharedSecrets {
        SharedSecrets(Arc::new(RwLock::new(secrets.to_vec())))
    }

    /// Returns the HMAC-SHA-256 of `message` under each secret, the preferred one first. The message must start with a label that no
    /// other use of the secrets has.
    pub fn authenticate(&self, message: &[u8]) -> Vec<[u8; 32]> {
        let secrets = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let mac = |secret: &Secret| ring::hmac::sign(secret.key(), message).as_ref().try_into();
        secrets.iter().map(|secret| mac(secret).expect("SHA-256 has 32 bytes")).collect()
    }

    fn set(&self, configured: &[Secret], agreed: Option<&Secret>) {
        let secrets = configured.iter().chain(agreed).cloned().collect();
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = secrets;
    }
}

/// The authentication state of this server.
pub(crate) struct Trust {
    configured: Vec<Secret>,
    optional: Vec<Secret>,
    directory: Option<PathBuf>,
    known: RefCell<TrustState>,
    pub shared: SharedSecrets,
    /// Notified when a new secret becomes available.
    pub changed: Notify,
}

#[derive(Default)]
struct TrustState {
    /// The secret on which the servers have agreed.
    agreed: Option<Secret>,
    /// Set once the agreed secret is on disk.
    is_stored: bool,
    /// Unconfirmed secrets. One is adopted when a server that this one dialed proves it.
    unconfirmed: VecDeque<UnconfirmedSecret>,
}

struct UnconfirmedSecret {
    secret: Secret,
    /// Cluster of a server that proved this secret while this server was uninitialized. Several clusters may be
    /// reachable, such as an old ensemble and one restored from its snapshot.
    cluster_id: Option<u64>,
}

impl Trust {
    pub fn new(Secrets { configured, optional, directory }: Secrets) -> io::Result<Trust> {
        let agreed = directory.as_deref().map(Secret::load).transpose()?.flatten();
        let is_stored = agreed.is_some();
        let shared = SharedSecrets::default();
        shared.set(&configured, agreed.as_ref());
        let known = RefCell::new(TrustState { agreed, is_stored, unconfirmed: VecDeque::new() });
        Ok(Trust { configured, optional, directory, known, shared, changed: Notify::new() })
    }

    /// Returns whether peers must prove a secret.
    pub(crate) fn is_required(&self) -> bool {
        !self.configured.is_empty() || self.known.borrow().agreed.is_some()
    }

    /// Returns whether this server accepts a secret from a peer.
    pub(crate) fn wants(&self) -> bool {
        self.directory.is_some() && !self.is_required()
    }

    /// Returns all secrets that this server can prove, in order of preference.
    pub fn secrets(&self) -> Vec<Secret> {
        let known = self.known.borrow();
        let unconfirmed = known.unconfirmed.iter().map(|unconfirmed| &unconfirmed.secret);
        let all = self.configured.iter().chain(&known.agreed).chain(unconfirmed).chain(&self.optional);
        all.take(MAX_SECRETS).cloned().collect()
    }

    /// Whether a link with this proof must be replaced when the servers get a secret of their own.
    pub(crate) fn is_provisional(&self, proven: Option<&Secret>) -> bool {
        proven.is_none_or(|secret| self.optional.contains(secret))
    }

    /// Whether this server has a secret that is not optional.
    pub(crate) fn has_own(&self) -> bool {
        self.is_required() || !self.known.borrow().unconfirmed.is_empty()
    }

    /// Returns the secret to deliver to members without one. Configured secrets are never delivered.
    pub(crate) fn secret_to_deliver(&self) -> Option<Secret> {
        self.known.borrow().agreed.clone().filter(|_| self.configured.is_empty())
    }

    /// Records a secret received from a peer. It is adopted only after a member confirms it.
    pub(crate) fn add_unconfirmed(&self, secret: Secret) {
        if !self.wants()
            || self.known.borrow().unconfirmed.iter().any(|unconfirmed| unconfirmed.secret == secret)
        {
            return;
        }
        let mut known = self.known.borrow_mut();
        known.unconfirmed.truncate(MAX_UNCONFIRMED - 1);
        known.unconfirmed.push_front(UnconfirmedSecret { secret, cluster_id: None });
        self.changed.notify_waiters();
    }

    /// Records that a server of `cluster_id`, dialed at its configured or membership address, proved `secret`. The
    /// secret is adopted immediately if this server is a member, and otherwise when it [joins](Self::join). Returns
    /// whether a new secret was adopted.
    pub(crate) fn confirmed(&self, secret: &Secret, cluster_id: Option<u64>, is_member: bool) -> bool {
        let mut known = self.known.borrow_mut();
        let Some(unconfirmed) =
            known.unconfirmed.iter_mut().find(|unconfirmed| unconfirmed.secret == *secret)
        else {
            return false;
        };
        unconfirmed.cluster_id = cluster_id;
        drop(known);
        if is_member {
            self.agree_on(secret.clone());
        }
        is_member
    }

    /// Called when this server joins a cluster. Returns whether it adopted that cluster's secret.
    ///
    /// It forgets all other secrets. Two new members could otherwise confirm for each other what a server of another cluster has sent
    /// to both.
    pub fn join(&self, cluster_id: u64) -> bool {
        let unconfirmed = std::mem::take(&mut self.known.borrow_mut().unconfirmed);
        let shown = unconfirmed.into_iter().find(|unconfirmed| unconfirmed.cluster_id == Some(cluster_id));
        let Some(UnconfirmedSecret { secret, .. }) = shown else { return false };
        self.agree_on(secret);
        true
    }

    /// Adopts `secret` as the ensemble's secret.
    pub(crate) fn agree_on(&self, secret: Secret) {
        let mut known = self.known.borrow_mut();
        known.unconfirmed.clear();
        self.shared.set(&self.configured, Some(&secret));
        known.agreed = Some(secret);
        known.is_stored = false;
        tracing::info!("other servers must now authenticate with the ensemble's secret");
        self.changed.notify_waiters();
    }

    /// Writes the secret to disk unless it is already stored. After an earlier crash, a peer delivers it again.
    pub async fn store(self: Rc<Self>) {
        let Some((secret, directory)) = self.to_store() else { return };
        let stored = spawn_blocking(move || secret.store(&directory));
        if let Ok(Err(error)) = stored.await {
            tracing::warn!(
                "cannot store the ensemble's secret, so another server must send it again after a restart: {error}"
            );
        }
    }

    /// Returns the agreed secret and its directory, only on the first call.
    fn to_store(&self) -> Option<(Secret, PathBuf)> {
        let mut known = self.known.borrow_mut();
        let unstored = known.agreed.clone().filter(|_| !known.is_stored).zip(self.directory.clone());
        known.is_stored |= unstored.is_some();
        unstored
    }

    /// Checks whether to admit a peer that has proven none of our secrets.
    ///
    /// # Errors
    /// The peer must be refused.
    pub(crate) fn admit_unproven(
        &self,
        me: &Hello,
        them: &Hello,
        shown: Option<&Proofs>,
    ) -> Result<(), Refusal> {
        // An uninitialized server has not received the secret yet. It learns that a cluster exists, but is not trusted.
        let may_receive_secret =
            self.configured.is_empty() && them.from.cluster_id.is_none() && shown.is_some();
        if !self.is_required() || may_receive_secret {
            return Ok(());
        }
        let (mine, theirs) = (me.from.server_id, them.from.server_id);
        let reason = match shown {
            None => format!(
                "server {theirs} ({}) cannot prove that it belongs to the ensemble of server {mine}; \
                 remedy: upgrade server \
                 {theirs}",
                them.software
            ),
            Some(shown) if shown.has_secret() => format!(
                "quorum secret mismatch between servers {theirs} and {mine}; remedy: use the same \
                 quorum.secretFile or quorum.auth settings on both. If neither is set, remove the file \
                 quorum-secret from the snapshot directory of the server with the wrong secret and restart \
                 it"
            ),
            Some(_) if self.configured.is_empty() => format!(
                "server {theirs} has not received the quorum secret yet; server {mine} sends it to the \
                 membership address of server {theirs}. Remedy, if this persists: check that server \
                 {theirs} can be reached there"
            ),
            Some(_) => format!(
                "server {mine} requires a quorum secret, but server {theirs} has none configured; remedy: \
                 give server {theirs} the same quorum.secretFile or quorum.auth settings and files"
            ),
        };
        Err(Refusal { code: RefusalCode::Unproven, reason })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the state of a server that has no secret yet.
    fn wanting() -> (tempfile::TempDir, Trust) {
        let dir = tempfile::tempdir().unwrap();
        let secrets = Secrets { directory: Some(dir.path().to_owned()), ..Secrets::default() };
        (dir, Trust::new(secrets).unwrap())
    }

    fn secrets<const N: usize>(numbers: [u8; N]) -> [Secret; N] {
        numbers.map(|number| Secret::new(&number.to_string()))
    }

    #[test]
    fn recent_unconfirmed_secrets_are_proven_until_one_is_confirmed() {
        let (_dir, trust) = wanting();
        let mut changed = std::pin::pin!(trust.changed.notified());
        secrets([1, 2, 3, 4, 5, 5]).into_iter().for_each(|secret| trust.add_unconfirmed(secret));
        assert!(changed.as_mut().enable() && trust.secrets() == secrets([5, 4, 3, 2]));
        let [dropped, right, late] = secrets([1, 3, 6]);
        assert!(!trust.confirmed(&dropped, Some(7), true) && !trust.is_required());
        assert!(trust.confirmed(&right, Some(7), true) && !trust.wants());
        trust.add_unconfirmed(late);
        assert_eq!(trust.secrets(), [right]);
    }

    #[test]
    fn a_server_that_joins_takes_the_secret_of_that_cluster_and_forgets_all_others() {
        for (cluster_id, left) in [(7, secrets([1]).to_vec()), (8, Vec::new())] {
            let ((_dir, trust), unconfirmed) = (wanting(), secrets([1, 2]));
            unconfirmed.iter().for_each(|secret| trust.add_unconfirmed(secret.clone()));
            assert!(!trust.confirmed(&unconfirmed[0], Some(7), false));
            assert_eq!([trust.join(cluster_id), trust.is_required()], [cluster_id == 7; 2]);
            assert_eq!(trust.secrets(), left);
        }
    }
}

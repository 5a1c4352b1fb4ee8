//! Which secrets this server has, and who must prove that it knows one.
//!
//! The rule is short: a server that has a secret talks only to servers that have shown it. A server that has none trusts
//! everybody, as those of the first releases did, until another member brings it the secret of the ensemble. Reasons:
//! `docs/internals/decisions/0012-servers-share-a-secret.md`.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;

use tokio::sync::Notify;
use tokio::task::spawn_blocking;

use crate::hello::{Hello, Refusal, RefusalCode, Versions};
use crate::proof::Shown;
use crate::secret::Secret;

/// Since this version of the peer protocol servers show that they know the ensemble's secret.
const PROVES: u16 = 4;
/// Secrets that were brought and that no server has confirmed yet. A stranger may bring any number.
const BROUGHT: usize = 4;

/// Where a server has its secrets from.
#[derive(Clone, Debug, Default)]
pub struct Secrets {
    /// `quorum.secretFile`: the operator's, the newest first.
    pub configured: Vec<Secret>,
    /// Where the one is kept on which the servers agree by themselves. Without a place there is none.
    pub directory: Option<PathBuf>,
}

/// See the module's documentation.
pub(crate) struct Trust {
    is_able: bool,
    configured: Vec<Secret>,
    directory: Option<PathBuf>,
    known: RefCell<Known>,
    /// Told when there is a secret to show that was not there before.
    pub changed: Notify,
}

#[derive(Default)]
struct Known {
    /// The secret on which the servers have agreed.
    agreed: Option<Secret>,
    /// Whether that is on disk.
    is_stored: bool,
    /// Each counts when a server that this one has dialed shows it.
    brought: VecDeque<Brought>,
}

struct Brought {
    secret: Secret,
    /// The cluster of a server that has shown it while this one belonged to none. There may be several, as beside an old ensemble whose
    /// snapshot was restored.
    cluster_id: Option<u64>,
}

impl Trust {
    pub fn new(secrets: Secrets, versions: Versions) -> io::Result<Trust> {
        let is_able = versions.newest >= PROVES;
        let Secrets { configured, directory } = if is_able { secrets } else { Secrets::default() };
        let agreed = directory.as_deref().map(Secret::load).transpose()?.flatten();
        let is_stored = agreed.is_some();
        let known = RefCell::new(Known { agreed, is_stored, brought: VecDeque::new() });
        Ok(Trust { is_able, configured, directory, known, changed: Notify::new() })
    }

    /// Whether this server takes part in proofs. One that acts as an older release does not.
    pub(crate) fn is_able(&self) -> bool {
        self.is_able
    }

    /// Whether this server lets only those in that know a secret.
    pub(crate) fn is_required(&self) -> bool {
        !self.configured.is_empty() || self.known.borrow().agreed.is_some()
    }

    /// Whether another server may bring a secret.
    pub(crate) fn wants(&self) -> bool {
        self.directory.is_some() && !self.is_required()
    }

    /// All that this server can show, the best first.
    pub fn secrets(&self) -> Vec<Secret> {
        let known = self.known.borrow();
        let brought = known.brought.iter().map(|brought| &brought.secret);
        self.configured.iter().chain(&known.agreed).chain(brought).cloned().collect()
    }

    /// The secret for members that have none. An operator distributes his own.
    pub(crate) fn to_hand_over(&self) -> Option<Secret> {
        self.known.borrow().agreed.clone().filter(|_| self.configured.is_empty())
    }

    /// Another server says that this is the ensemble's secret. Whether that is true, a member must confirm.
    pub(crate) fn bring(&self, secret: Secret) {
        if !self.wants() || self.known.borrow().brought.iter().any(|brought| brought.secret == secret) {
            return;
        }
        let mut known = self.known.borrow_mut();
        known.brought.truncate(BROUGHT - 1);
        known.brought.push_front(Brought { secret, cluster_id: None });
        self.changed.notify_waiters();
    }

    /// A server of that cluster, which this one has dialed where the configuration or the membership says that it is, knows `secret`.
    /// It counts at once if this server belongs to the cluster, and otherwise when it [joins](Self::join). Returns whether there is a
    /// secret now that was not there before.
    pub(crate) fn confirmed(&self, secret: &Secret, cluster_id: Option<u64>, is_member: bool) -> bool {
        let mut known = self.known.borrow_mut();
        let Some(brought) = known.brought.iter_mut().find(|brought| brought.secret == *secret) else {
            return false;
        };
        brought.cluster_id = cluster_id;
        drop(known);
        if is_member {
            self.agree_on(secret.clone());
        }
        is_member
    }

    /// This server belongs to a cluster now. Returns whether it knows its secret.
    pub fn join(&self, cluster_id: u64) -> bool {
        let brought = std::mem::take(&mut self.known.borrow_mut().brought);
        let (shown, mut others): (VecDeque<_>, VecDeque<_>) =
            brought.into_iter().partition(|brought| brought.cluster_id == Some(cluster_id));
        others.retain(|brought| brought.cluster_id.is_none());
        self.known.borrow_mut().brought = others;
        let Some(Brought { secret, .. }) = shown.into_iter().next() else { return false };
        self.agree_on(secret);
        true
    }

    /// From now on this is the ensemble's secret.
    pub(crate) fn agree_on(&self, secret: Secret) {
        let mut known = self.known.borrow_mut();
        known.brought.clear();
        known.agreed = Some(secret);
        known.is_stored = false;
        tracing::info!("this server lets others in only if they prove that they belong to the ensemble");
        self.changed.notify_waiters();
    }

    /// Keeps the secret for the next start, if it is not kept yet. Lost before that, it is brought again.
    pub async fn store(self: Rc<Self>) {
        let Some((secret, directory)) = self.to_store() else { return };
        let stored = spawn_blocking(move || secret.store(&directory));
        if let Ok(Err(error)) = stored.await {
            tracing::warn!(
                "the secret of this ensemble cannot be kept, so another server must bring it again after a restart: {error}"
            );
        }
    }

    /// The agreed secret and its directory, once.
    fn to_store(&self) -> Option<(Secret, PathBuf)> {
        let mut known = self.known.borrow_mut();
        let unstored = known.agreed.clone().filter(|_| !known.is_stored).zip(self.directory.clone());
        known.is_stored |= unstored.is_some();
        unstored
    }

    /// Whether a server may go on that has shown no secret of ours.
    ///
    /// # Errors
    /// It may not.
    pub(crate) fn admit_unproven(
        &self,
        me: &Hello,
        them: &Hello,
        shown: Option<&Shown>,
    ) -> Result<(), Refusal> {
        // An empty server has not been told yet. It hears that there is a cluster, and nothing is believed of it.
        let may_be_told = self.configured.is_empty() && them.from.cluster_id.is_none() && shown.is_some();
        if !self.is_required() || may_be_told {
            return Ok(());
        }
        let (mine, theirs) = (me.from.server_id, them.from.server_id);
        let reason = match shown {
            None => format!(
                "server {theirs} ({}) cannot prove that it belongs to the ensemble of server {mine}; remedy: upgrade server \
                 {theirs}",
                them.software
            ),
            Some(shown) if shown.has_secret() => format!(
                "server {theirs} and server {mine} know different secrets, so they do not belong to one ensemble; remedy: \
                 give both the same quorum.secretFile or quorum.auth settings, or, where there are none, remove the file quorum-secret beside the \
                 snapshots of the one that is wrong and start it again"
            ),
            Some(_) if self.configured.is_empty() => format!(
                "server {theirs} does not know the secret of the ensemble yet; server {mine} brings it to where the \
                 membership says that server {theirs} is. Remedy, if this lasts: see that server {theirs} can be reached there"
            ),
            Some(_) => format!(
                "server {theirs} knows no secret, and server {mine} has one by quorum.secretFile or quorum.auth; remedy: give \
                 server {theirs} the same settings and files"
            ),
        };
        Err(Refusal { code: RefusalCode::Unproven, reason })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of a server that has no secret yet.
    fn wanting() -> (tempfile::TempDir, Trust) {
        let dir = tempfile::tempdir().unwrap();
        let secrets = Secrets { configured: Vec::new(), directory: Some(dir.path().to_owned()) };
        (dir, Trust::new(secrets, crate::PROTOCOL).unwrap())
    }

    fn secrets<const N: usize>(numbers: [u8; N]) -> [Secret; N] {
        numbers.map(|number| Secret::new(&number.to_string()))
    }

    #[test]
    fn the_last_few_secrets_that_were_brought_are_shown_until_one_is_confirmed() {
        let (_dir, trust) = wanting();
        let mut changed = std::pin::pin!(trust.changed.notified());
        secrets([1, 2, 3, 4, 5, 5]).into_iter().for_each(|secret| trust.bring(secret));
        assert!(changed.as_mut().enable() && trust.secrets() == secrets([5, 4, 3, 2]));
        let [dropped, right, late] = secrets([1, 3, 6]);
        assert!(!trust.confirmed(&dropped, Some(7), true) && !trust.is_required());
        assert!(trust.confirmed(&right, Some(7), true) && !trust.wants());
        trust.bring(late);
        assert_eq!(trust.secrets(), [right]);
    }

    #[test]
    fn a_server_that_joins_takes_the_secret_of_that_cluster_and_forgets_those_of_others() {
        for (cluster_id, left) in [(7, 1), (8, 2)] {
            let ((_dir, trust), brought) = (wanting(), secrets([1, 2]));
            brought.iter().for_each(|secret| trust.bring(secret.clone()));
            assert!(!trust.confirmed(&brought[0], Some(7), false));
            assert_eq!([trust.join(cluster_id), trust.is_required()], [cluster_id == 7; 2]);
            assert_eq!(trust.secrets(), secrets([left]));
        }
    }
}

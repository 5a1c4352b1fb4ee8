//! The certificates of open connections, which a handshake has verified only once.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;

use ostler_tls::rustls::pki_types::CertificateDer;
use ostler_tls::{CertificateInfo, Side, Stores};
use parking_lot::Mutex;

/// Certificates that are verified in one call, each in up to a millisecond. Revocations have no such limit.
const VERIFIED_AT_ONCE: usize = 500;

type Chain = Arc<[CertificateDer<'static>]>;

/// A chain that one or more connections from one host have presented.
#[derive(Debug)]
pub struct PeerCertificate {
    chain: Chain,
    /// The address of the newest of them, and the time of its handshake.
    newest: Mutex<(SocketAddr, Instant)>,
    is_revoked: AtomicBool,
    assessment: Mutex<Option<Arc<Assessment>>>,
}

/// The result of a check against the stores in use.
#[derive(Debug)]
pub struct Assessment {
    /// The certificate, and then its authorities.
    pub path: Vec<CertificateInfo>,
    pub is_refused: bool,
    stores: Weak<Stores>,
}

impl PeerCertificate {
    pub fn is_revoked(&self) -> bool {
        self.is_revoked.load(Ordering::Relaxed)
    }

    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.chain
    }

    pub fn peer(&self) -> SocketAddr {
        self.newest.lock().0
    }

    pub fn last_presented(&self) -> Instant {
        self.newest.lock().1
    }

    /// There is none before the next reload.
    pub fn assessment(&self) -> Option<Arc<Assessment>> {
        self.assessment.lock().clone()
    }
}

#[derive(Debug, Default)]
pub(super) struct Presented(Mutex<HashMap<(Chain, IpAddr), Weak<PeerCertificate>>>);

impl Presented {
    pub(super) fn register(
        &self,
        chain: &[CertificateDer<'static>],
        peer: SocketAddr,
    ) -> Arc<PeerCertificate> {
        let (key, newest) = ((Chain::from(chain), peer.ip()), (peer, Instant::now()));
        let mut all = self.0.lock();
        if let Some(known) = all.get(&key).and_then(Weak::upgrade) {
            *known.newest.lock() = newest;
            return known;
        }
        let new = Arc::new(PeerCertificate {
            chain: key.0.clone(),
            newest: Mutex::new(newest),
            is_revoked: false.into(),
            assessment: Mutex::default(),
        });
        all.insert(key, Arc::downgrade(&new));
        new
    }

    pub(super) fn all(&self) -> Vec<Arc<PeerCertificate>> {
        let (mut all, mut open) = (self.0.lock(), Vec::new());
        all.retain(|_, certificate| {
            certificate.upgrade().map(|certificate| open.push(certificate)).is_some()
        });
        open
    }

    /// New connections are checked too, because their handshakes may have begun with earlier stores.
    pub(super) fn assess(&self, stores: &Arc<Stores>) {
        let (current, mut due) = (Arc::downgrade(stores), self.all());
        due.retain(|it| it.assessment().is_none_or(|known| !known.stores.ptr_eq(&current)));
        due.iter().for_each(|it| it.is_revoked.store(stores.revokes(&it.chain), Ordering::Relaxed));
        for it in due.iter().take(VERIFIED_AT_ONCE) {
            let (path, is_refused) =
                (stores.describe(&it.chain), stores.refusal(&it.chain, Side::Server).is_some());
            *it.assessment.lock() = Some(Arc::new(Assessment { path, is_refused, stores: current.clone() }));
        }
    }
}

//! The certificates of open connections, which a handshake has verified only once.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use ostler_tls::rustls::pki_types::CertificateDer;
use ostler_tls::{CertificateInfo, Side, Stores};
use parking_lot::Mutex;

/// Certificates that are verified in one call, each in up to a millisecond. Revocations have no such limit.
const VERIFIED_AT_ONCE: usize = 500;

type Chain = Arc<[CertificateDer<'static>]>;

/// A chain that one or more connections have presented.
#[derive(Debug)]
pub struct PeerCertificate {
    chain: Chain,
    /// The newest of them.
    peer: Mutex<SocketAddr>,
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
        *self.peer.lock()
    }

    /// There is none before the next reload.
    pub fn assessment(&self) -> Option<Arc<Assessment>> {
        self.assessment.lock().clone()
    }
}

#[derive(Debug, Default)]
pub(super) struct Presented(Mutex<HashMap<Chain, Weak<PeerCertificate>>>);

impl Presented {
    pub(super) fn register(
        &self,
        chain: &[CertificateDer<'static>],
        peer: SocketAddr,
    ) -> Arc<PeerCertificate> {
        let mut all = self.0.lock();
        if let Some(known) = all.get(chain).and_then(Weak::upgrade) {
            *known.peer.lock() = peer;
            return known;
        }
        let new = Arc::new(PeerCertificate {
            chain: chain.into(),
            peer: Mutex::new(peer),
            is_revoked: false.into(),
            assessment: Mutex::default(),
        });
        all.insert(new.chain.clone(), Arc::downgrade(&new));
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

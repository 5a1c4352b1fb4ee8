//! Finds the certificates that expire soon.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, SystemTime};

use ostler_analysis::limits::{Limit, LimitKind, Subject};
use ostler_platform::address::canonical;
use ostler_platform::tls::{Audience, Certificates};
use ostler_tls::CertificateInfo;

const LONGEST_NOTICE: Duration = Duration::from_secs(30 * 86_400);

pub(super) fn expiring(
    certificates: &Certificates,
    has_proxy: impl Fn(IpAddr) -> bool,
    now: SystemTime,
) -> Vec<Limit> {
    let mut found = Vec::new();
    for keys in certificates.all() {
        found.extend(of_path(&keys.current().path, None, now));
        // Other servers report their certificates themselves.
        let mut presented = if keys.audience == Audience::Servers { Vec::new() } else { keys.presented() };
        presented.sort_by_cached_key(|certificate| Reverse(certificate.last_presented()));
        let mut newer = HashSet::new();
        for certificate in presented {
            let (Some(assessment), peer) = (certificate.assessment(), canonical(certificate.peer())) else {
                continue;
            };
            // A proxy keeps its connections after a renewal, and opens all further ones with its newest certificate.
            let holder = (peer.ip(), assessment.path.first().map(|own| own.subject.clone()));
            if newer.insert(holder) || !has_proxy(peer.ip()) {
                found.extend(of_path(&assessment.path, Some((peer, assessment.is_refused)), now));
            }
        }
    }
    found
}

/// `client` has the address of a client, and whether its next handshake would fail.
fn of_path(
    path: &[CertificateInfo],
    client: Option<(SocketAddr, bool)>,
    now: SystemTime,
) -> impl Iterator<Item = Limit> {
    let lifetime = |it: &CertificateInfo| it.ends.duration_since(it.begins).unwrap_or_default();
    path.iter().enumerate().filter_map(move |(depth, certificate)| {
        let left = certificate.ends.duration_since(now).unwrap_or_default();
        let (kind, client, left) = match (depth, client) {
            (0, None) => (LimitKind::ServerCertificate, None, left),
            (0, Some((peer, is_refused))) => {
                (LimitKind::ClientCertificate, Some(peer), if is_refused { Duration::ZERO } else { left })
            }
            _ => (LimitKind::AuthorityCertificate, None, left),
        };
        // Automatic renewal happens with a third of the lifetime left.
        let notice = LONGEST_NOTICE.min(lifetime(certificate).max(lifetime(&path[0])) / 4);
        (left <= notice).then(|| {
            let subject = Subject {
                client: client.map(|peer| peer.to_string()),
                identity: Some(certificate.subject.clone()),
                ..Subject::default()
            };
            Limit::new(kind, subject, left.as_secs())
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_notice_is_a_month_or_a_quarter_of_the_lifetime() {
        let day = |day: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(day * 86_400);
        let clauses = |periods: [(u64, u64); 2], client, today| {
            let path = periods.map(|(begins, ends)| CertificateInfo {
                subject: "CN=x".to_owned(),
                names: Vec::new(),
                begins: day(begins),
                ends: day(ends),
            });
            Vec::from_iter(of_path(&path, client, day(today)).map(|limit| limit.clause())).join("|")
        };
        assert_eq!(clauses([(0, 365), (0, 999)], None, 334), "");
        assert_eq!(
            clauses([(0, 365), (0, 999)], None, 335),
            "the server certificate CN=x expires in 30 days"
        );
        assert_eq!(clauses([(0, 365), (0, 999)], None, 366), "the server certificate CN=x has expired");
        assert_eq!(
            clauses([(0, 365), (0, 2)], None, 0),
            "the certificate of the authority CN=x expires in 2 days"
        );
        let client = |is_refused| Some((([10, 0, 0, 7], 1).into(), is_refused));
        assert_eq!(clauses([(0, 8), (0, 999)], client(false), 5), "");
        assert_eq!(
            clauses([(0, 8), (0, 999)], client(false), 6),
            "the certificate CN=x of the client at 10.0.0.7:1 expires in 2 days"
        );
        assert!(clauses([(0, 8), (0, 999)], client(true), 1).ends_with("no longer trusted"));
    }
}

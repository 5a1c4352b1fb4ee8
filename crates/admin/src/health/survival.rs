//! The note, the `srvr` lines and the health check that derive from the ensemble's failure tolerance.

use ostler_diagnosis::health::reason::Reason;
use ostler_diagnosis::survival::{Fault, MemberReport};
use ostler_types::time::Millis;

use crate::metrics::Metrics;

/// A weakness is reported after this time. A restart or an election causes a shorter one.
const LASTING_MS: Millis = Millis(3_000);

/// Returns `None` on a standalone server.
pub(super) fn member_report(metrics: &Metrics) -> Option<MemberReport> {
    metrics.in_ensemble().then(|| {
        let durable_zxid = metrics.sources.status.lock().durable_zxid.0 as u64;
        MemberReport {
            cluster: metrics.sources.cluster,
            server: metrics.sources.recorder.server().get(),
            durable_zxid,
            survival: metrics.service().survival(),
        }
    })
}

/// Only the leader reports this, because only it knows the progress of all disks.
pub(super) fn weakness(metrics: &Metrics) -> Option<Reason> {
    let view = metrics.service();
    let is_lasting = view.at.since(view.weak_since?) >= LASTING_MS;
    let leads_others = view.leader == Some(view.own) && view.voters().count() > 1;
    (is_lasting && leads_others).then(|| view.survival().weakness())?
}

/// Returns the reason why this server serves but does not count. There is none while the others need it, so that
/// a readiness probe never removes a server without which there is no service.
pub(super) fn why_not_counting(metrics: &Metrics) -> Option<&'static str> {
    let view = metrics.service();
    let own = view.member(view.own).filter(|own| view.survival().can_stop(own.server.get()))?;
    match own.fault? {
        Fault::Joining => Some("the server is joining, and has no vote yet"),
        Fault::Lagging if own.votes => Some("the disk does not keep up with the other servers"),
        Fault::Lagging | Fault::NotServing | Fault::Unreachable => None,
    }
}

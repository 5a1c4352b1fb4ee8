//! The latest results of the checks that warn of a later failure, and their metrics.

use ostler_analysis::limits::{Limit, rank_notes};
use ostler_diagnosis::events::{Notice, NoticeKind};
use ostler_diagnosis::health::note::{Kind, Note};
use ostler_platform::tls::Certificates;

use super::{Metric, Metrics, Value};

/// The event of a client's denials ends after this time without one.
const DENIALS_END_MS: i64 = 5_000;
const EVENTS_PER_KIND: usize = 3;

#[derive(Default)]
pub(super) struct Outlook {
    /// By kind, the most urgent first.
    limits: Vec<Limit>,
    /// The problems with the files and settings, grouped by their cause.
    configuration: Vec<Vec<Note>>,
}

impl Outlook {
    fn by_kind(&self) -> impl Iterator<Item = &[Limit]> {
        self.limits.chunk_by(|one, other| one.kind == other.kind)
    }

    fn configuration_notes(&self) -> Vec<Note> {
        self.configuration.iter().filter_map(|notes| Note::joined(notes)).collect()
    }
}

impl Metrics {
    pub(crate) fn certificates(&self) -> &Certificates {
        &self.sources.certificates
    }

    pub(crate) fn limits(&self) -> Vec<Limit> {
        self.outlook.lock().limits.clone()
    }

    pub(crate) fn set_limits(&self, limits: Vec<Limit>) {
        self.outlook.lock().limits = limits;
    }

    /// Returns the previous notes and the new ones, one for each cause.
    pub(crate) fn set_configuration_notes(&self, by_cause: Vec<Vec<Note>>) -> [Vec<Note>; 2] {
        let mut outlook = self.outlook.lock();
        let before = outlook.configuration_notes();
        outlook.configuration = by_cause;
        [before, outlook.configuration_notes()]
    }

    pub(crate) fn outlook_notes(&self) -> Vec<Note> {
        let outlook = self.outlook.lock();
        let mut notes = outlook.configuration_notes();
        rank_notes(&mut notes, &outlook.limits);
        notes
    }

    /// Returns the end of `srvr`.
    pub(crate) fn limit_lines(&self, is_admin: bool) -> String {
        let shown = self.limits().into_iter().filter(|limit| !limit.is_distant);
        shown.map(|limit| if is_admin { limit } else { limit.redacted() }.line()).collect()
    }

    /// Returns the conditions for the event history.
    pub(crate) fn notices(&self, now_ms: i64) -> Vec<Notice> {
        let recorder = &self.sources.recorder;
        let denials =
            recorder.denied_recently().into_iter().filter(|(_, it)| now_ms - it.until_ms < DENIALS_END_MS);
        let denials = denials.map(|(client, denied)| {
            let public_text =
                format!("ACLs denied {}", ostler_diagnosis::counted(denied.requests as usize, "request"));
            let (address, identities) =
                (client.peer.ip(), client.identities.as_deref().unwrap_or("not logged in"));
            Notice {
                kind: NoticeKind::Denial,
                subject: format!("{address} on {}", recorder.server()),
                text: format!(
                    "{public_text} from {address}, the last a {} of {} in session {} ({identities})",
                    denied.operation, denied.path, client.session
                ),
                public_text,
                remedy: "if the client needs this access, compare `getAcl` with its identities".to_owned(),
            }
        });
        let outlook = self.outlook.lock();
        let urgent = outlook.by_kind().flat_map(|limits| limits.iter().take(EVENTS_PER_KIND));
        let limits = urgent.filter(|limit| !limit.is_distant).map(|limit| Notice {
            kind: NoticeKind::Limit,
            subject: serde_json::json!((limit.kind, limit.lasting_subject())).to_string(),
            text: limit.clause(),
            public_text: limit.redacted().clause(),
            remedy: limit.kind.note().remedy,
        });
        let configuration = outlook.configuration_notes().into_iter().map(|note| Notice {
            kind: NoticeKind::Configuration,
            text: note.condition(),
            public_text: note.condition(),
            // The event lasts while the effects of its cause change.
            subject: if note.cause.is_empty() { note.condition() } else { note.cause },
            remedy: note.remedy,
        });
        limits.chain(configuration).chain(denials).collect()
    }

    pub(super) fn outlook_rows(&self) -> [Metric; 8] {
        let (denied, outlook) = (self.sources.recorder.denied_total(), self.outlook.lock());
        let count =
            |kind| outlook.configuration.iter().flatten().filter(|note| note.kind == kind).count() as u64;
        let by_kind = |name, help, of: fn(&[Limit]) -> Option<u64>| {
            let values = outlook
                .by_kind()
                .filter_map(|limits| Some((limits[0].kind.name().to_owned(), of(limits)?.into())));
            Metric { name, help, value: Value::Gauges(values.collect()) }
        };
        [
            Metric::counter(
                "ostler_denied_requests_total",
                "Requests that an ACL has denied (NOAUTH)",
                denied,
            ),
            Metric::gauge(
                "ostler_next_start_problems",
                "Reasons why this server could not start again or rejoin",
                count(Kind::NextStart),
            ),
            Metric::gauge(
                "ostler_reload_failures",
                "Changed keys and passwords that are not in use",
                count(Kind::ReloadFailed),
            ),
            Metric::gauge(
                "ostler_differing_settings",
                "Groups of settings in which the members differ",
                count(Kind::SettingsDiffer),
            ),
            by_kind(
                "ostler_limits_approaching",
                "Entries in the list of approaching limits, by kind",
                |all| Some(all.len() as u64),
            ),
            by_kind("ostler_limits_distant", "Entries among those that are no warning, by kind", |all| {
                Some(all.iter().filter(|it| it.is_distant).count() as u64)
            }),
            by_kind("ostler_limit_left", "Least that is left of a limit, in the unit of its kind", |all| {
                all.iter().map(|it| it.left).min()
            }),
            by_kind(
                "ostler_limit_seconds_left",
                "Time until the first limit of a kind is reached, seconds",
                |all| all.iter().filter_map(|it| it.seconds_left).min(),
            ),
        ]
    }
}

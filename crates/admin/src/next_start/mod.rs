//! Follows the files of a running server: reloads keys and passwords, and finds out whether the server could start again and
//! rejoin (docs/reference/health.md, "The next start").

mod agreement;
mod clients;
mod files;
mod handshake;
mod host;
mod peers;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use ostler_analysis::next_start::Report;
use ostler_diagnosis::health::note::{Kind, Note};
use ostler_diagnosis::health::reason::Reason;
use ostler_engine::AuthSettings;
use ostler_platform::tls::{Audience, KeySet, RELOAD_INTERVAL};
use ostler_runtime::bootstrap::start_files::StartFiles;
use ostler_runtime::messages::{FourLetterRequest, WorkerMessage};
use ostler_tls::Stores;
use parking_lot::Mutex;

use self::files::Files;
use self::handshake::Party;
use self::peers::{Answer, Round};
use crate::credentials::{self, Credentials};
use crate::handle::ServerHandle;
use crate::peer_query::Question;

/// Any client can request a check, so there is at least this pause between two.
const PAUSE: Duration = Duration::from_millis(100);
/// Members differ for up to this long after a file has changed on all of them at once.
const RELOAD_TIME: Duration = Duration::from_secs(5);
const MAX_REASON_BYTES: usize = 1 << 10;

pub struct NextStart {
    server: Arc<ServerHandle>,
    credentials: Arc<Credentials>,
    /// Locked for a whole check.
    files: Mutex<Files>,
}

impl NextStart {
    pub(crate) fn new(server: Arc<ServerHandle>, credentials: Arc<Credentials>) -> NextStart {
        NextStart { files: Mutex::new(Files::new(&server.config)), server, credentials }
    }

    /// Answers the question of another member's check.
    pub(crate) fn compare(&self, question: Question) -> Answer {
        peers::answer(question, &self.server, &self.credentials.settings())
    }

    /// Checks periodically, and for the word `next`, until the sender of `requests` is dropped.
    pub fn run(&self, requests: &Receiver<FourLetterRequest>) {
        self.server.metrics.certificates().mark_started();
        loop {
            match requests.recv_timeout(RELOAD_INTERVAL) {
                Ok(first) => {
                    let waiting: Vec<_> = std::iter::once(first).chain(requests.try_iter()).collect();
                    let text = self.answer();
                    for FourLetterRequest { frontend, connection, .. } in waiting {
                        self.server.workers[usize::from(frontend.0)]
                            .send(WorkerMessage::Answer(connection, text.clone().into()));
                    }
                    std::thread::sleep(PAUSE);
                }
                Err(RecvTimeoutError::Timeout) => drop(self.check(false)),
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    /// Returns the response to `next`.
    pub(crate) fn answer(&self) -> String {
        format!("{}\n", serde_json::json!(self.check(true)))
    }

    fn check(&self, is_requested: bool) -> Report {
        let (server, files) = (&*self.server, &mut *self.files.lock());
        files.refresh(server, &self.credentials);
        let kept = |what: &str, reason: &Reason| {
            note(Kind::ReloadFailed, &format!("it keeps its old {what}"), reason)
        };
        let stores = reload_stores(server, files);
        let auth = self.credentials.settings();
        let (mut notes, round) = problems(server, &auth, files, is_requested);
        let report = Report {
            problems: notes.iter().map(Note::reason).collect(),
            unreachable: round.unreachable.clone(),
        };
        notes.extend(stores.iter().map(|cause| kept("key and trust stores", cause)));
        notes.extend(files.kept_passwords.iter().map(|(what, cause)| kept(what, cause)));
        let stores_in_use = server.metrics.certificates().all().into_iter().map(|keys| keys.current());
        let lists = BTreeSet::from_iter(stores_in_use.flat_map(|set| set.stores.revocation_warnings()));
        notes.extend(
            lists
                .first()
                .map(|cause| note(Kind::Certificate, "check its revocation lists", &Reason::parse(cause))),
        );
        let differences = agreement::differences(&round.settings(server, &auth));
        if differences.is_empty() {
            files.members_differ_since = None;
        } else if files.members_differ_since.get_or_insert_with(Instant::now).elapsed() >= RELOAD_TIME {
            notes.extend(differences);
        }
        let by_cause = by_cause(notes, &StartFiles::paths(&files.config));
        let [before, notes] = server.metrics.set_configuration_notes(by_cause);
        // A failed reload is logged where it happens.
        for note in notes.iter().filter(|note| note.kind != Kind::ReloadFailed && !before.contains(note)) {
            tracing::warn!("{note}");
        }
        if notes.is_empty() && !before.is_empty() {
            tracing::info!("the problems with the configuration have ended");
        }
        report
    }
}

/// Returns the causes for which changed stores are not in use.
fn reload_stores(server: &ServerHandle, files: &Files) -> Vec<Reason> {
    let certificates = server.metrics.certificates();
    files.name_revocation_lists(certificates);
    let causes = certificates.reload(|audience, new, old| match audience {
        Audience::Servers => peers::refusal(server, new, old).map(String::from),
        Audience::Clients | Audience::Https => audience.regression(new, old, &peers::own_hosts(server)),
    });
    if certificates
        .get(Audience::Clients)
        .is_some_and(|keys| keys.presented().iter().any(|it| it.is_revoked()))
    {
        server.workers.iter().for_each(|worker| worker.send(WorkerMessage::CloseRevoked));
    }
    causes.into_iter().map(Reason::parse).collect()
}

/// Returns the problems of the next start, and the answers of the other members.
fn problems(
    server: &ServerHandle,
    auth: &AuthSettings,
    files: &Files,
    is_requested: bool,
) -> (Vec<Note>, Round) {
    let prepared = files.start_files().and_then(|loaded| {
        host::check(server, &files.config)?;
        loaded.map(|loaded| Ok((Party::next(&files.config, loaded)?, loaded))).transpose()
    });
    let Ok(Some((party, loaded @ StartFiles { clients, servers, https, .. }))) = prepared else {
        let problem = prepared.err().map(|cause| note(Kind::NextStart, "it could not start again", &cause));
        return (Vec::from_iter(problem), Round::ask(server, &Party::running(server), is_requested));
    };
    let round = Round::ask(server, &party, is_requested);
    let compare =
        |audience, next: &Option<Arc<KeySet>>, check: &dyn Fn(&Stores, &Stores) -> Option<String>| {
            check(&next.as_ref()?.stores, &server.metrics.certificates().get(audience)?.current().stores)
                .map(Reason::parse)
        };
    let regression = |audience: Audience, next| {
        compare(audience, next, &|new, old| audience.regression(new, old, &peers::own_hosts(server)))
    };
    let readmission = || {
        compare(Audience::Clients, clients, &Stores::missing_revocations)
            .or_else(|| compare(Audience::Servers, servers, &Stores::missing_revocations))
            .or_else(|| compare(Audience::Https, https, &Stores::missing_revocations))
    };
    let problem = |effect, cause: Option<Reason>| Some(note(Kind::NextStart, effect, &cause?));
    let conflict = round.conflict(|| regression(Audience::Servers, servers));
    let problem = problem(
        "it could not rejoin after a restart",
        conflict.or_else(|| host::lines_conflict(server, &files.config)),
    )
    .or_else(|| {
        let cause = regression(Audience::Clients, clients)
            .or_else(|| clients::lockout(server, auth, &files.config, loaded, is_requested));
        problem("it might not serve after a restart", cause)
    })
    .or_else(|| problem("it would accept revoked certificates after a restart", readmission()))
    .or_else(|| {
        let cause = credentials::new_mistake(loaded.logins.as_ref()?, auth.sasl.as_ref());
        problem("a restart would change its users", cause)
    });
    (Vec::from_iter(problem), round)
}

/// Groups the notes. A file that cannot be reloaded usually prevents the next start too, although the two messages may differ.
fn by_cause(notes: Vec<Note>, files: &[PathBuf]) -> Vec<Vec<Note>> {
    let is_of_file = |note: &Note| matches!(note.kind, Kind::NextStart | Kind::ReloadFailed);
    let file = |note: &Note| {
        let named = files.iter().filter_map(|file| file.to_str()).filter(|file| note.cause.contains(file));
        named.max_by_key(|file| file.len())
    };
    let mut groups: Vec<Vec<Note>> = Vec::new();
    for note in notes {
        let is_same = |known: &Note| {
            is_of_file(known)
                && is_of_file(&note)
                && (known.cause.ends_with(&note.cause) || file(known).is_some() && file(known) == file(&note))
        };
        match groups.iter_mut().find(|group| is_same(&group[0])) {
            Some(group) => group.push(note),
            None => groups.push(vec![note]),
        }
    }
    groups
}

/// Returns a note on one line and of limited length. `reason` may come from an error message, which has neither property.
fn note(kind: Kind, subject: &str, reason: &Reason) -> Note {
    let line = |text: &str, bytes| {
        Vec::from_iter(text[..text.floor_char_boundary(bytes)].split_whitespace()).join(" ")
    };
    let remedy = line(&reason.remedy, MAX_REASON_BYTES.saturating_sub(reason.cause.len() + "; ".len()));
    let remedy = match remedy.strip_prefix("remedy: ").unwrap_or(&remedy) {
        "" => "repair the file or the setting",
        remedy => remedy.trim_end_matches(['.', '?']),
    };
    Note::of(kind, Reason::new(line(&reason.cause, MAX_REASON_BYTES), remedy).about(subject))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_message_becomes_one_short_line_with_a_remedy() {
        let shown = |message: &str| note(Kind::NextStart, "it fails", &Reason::parse(message)).to_string();
        assert_eq!(shown("two\n  lines"), "it fails: two lines; repair the file or the setting");
        assert_eq!(shown("no key; remedy: add one; restart."), "it fails: no key; add one; restart");
        let cause = "x".repeat(MAX_REASON_BYTES - 5);
        assert_eq!(shown(&format!("{cause}; cut here")), format!("it fails: {cause}; cut"));
    }

    #[test]
    fn a_damaged_file_is_one_note() {
        let notes = [
            (Kind::NextStart, "it could not start", "/keys: is cut off"),
            (Kind::ReloadFailed, "it keeps its keys", "/keys: is cut off"),
            (Kind::ReloadFailed, "it keeps its keys", "the end of /keys is missing"),
            (Kind::ReloadFailed, "it keeps its users", "/keys.jaas: is cut off"),
        ];
        let notes = notes.map(|(kind, subject, cause)| note(kind, subject, &Reason::new(cause, "")));
        let groups = by_cause(notes.to_vec(), &["/keys".into(), "/keys.jaas".into()]);
        assert_eq!(
            Vec::from_iter(groups.iter().map(|notes| Note::joined(notes).unwrap().condition())),
            [
                "it could not start, and it keeps its keys: /keys: is cut off",
                "it keeps its users: /keys.jaas: is cut off"
            ]
        );
    }
}

//! The problems that a server reports about itself, as values. Their kind and severity do not depend on their wording.

use std::fmt;

use super::reason::Reason;
use super::urgency::Urgency;
use super::{Level, Notes, Problem, Server, wording};

/// Starts the line of `srvr` that has a [tag](Note::tag) for each of the following notes.
const TAGS: &str = "Note kinds: ";

/// The kind of problem that a note reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    WritesRefused,
    CreatesRefused,
    SnapshotsFailing,
    SlowRequests,
    SlowDisk,
    WeakQuorum,
    ServerLines,
    Drained,
    Placement,
    Certificate,
    DataSetAside,
    BackupsFailing,
    MemoryLow,
    DiskFilling,
    Migration,
    SessionsExpiring,
    SessionsLost,
    MembershipChange,
    SequenceNumbers,
    Limit,
    NextStart,
    ReloadFailed,
    SettingsDiffer,
    FeatureLevel,
    /// A kind of a later release, or one that the wording of an earlier release does not show.
    Other,
}

/// The field of [`Notes`], and the line of `srvr`, to which a note belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    Trouble,
    Warning,
    Sessions,
    Members,
}

/// Each kind with its name in `srvr`, and its usual class and severity. The names are an interface.
const KINDS: [(Kind, &str, Class, Level); 25] = [
    (Kind::WritesRefused, "writes_refused", Class::Trouble, Level::Critical),
    (Kind::CreatesRefused, "creates_refused", Class::Trouble, Level::Critical),
    (Kind::SnapshotsFailing, "snapshots_failing", Class::Trouble, Level::Warning),
    (Kind::SlowRequests, "slow_requests", Class::Warning, Level::Warning),
    (Kind::SlowDisk, "slow_disk", Class::Warning, Level::Warning),
    (Kind::WeakQuorum, "weak_quorum", Class::Warning, Level::Warning),
    (Kind::ServerLines, "server_lines", Class::Warning, Level::Warning),
    (Kind::Drained, "drained", Class::Warning, Level::Warning),
    (Kind::Placement, "placement", Class::Warning, Level::Warning),
    (Kind::Certificate, "certificate", Class::Warning, Level::Warning),
    (Kind::DataSetAside, "data_set_aside", Class::Warning, Level::Warning),
    (Kind::BackupsFailing, "backups_failing", Class::Warning, Level::Warning),
    (Kind::MemoryLow, "memory_low", Class::Warning, Level::Warning),
    (Kind::DiskFilling, "disk_filling", Class::Warning, Level::Warning),
    (Kind::Migration, "migration", Class::Warning, Level::Warning),
    (Kind::SessionsExpiring, "sessions_expiring", Class::Sessions, Level::Critical),
    (Kind::SessionsLost, "sessions_lost", Class::Sessions, Level::Warning),
    (Kind::MembershipChange, "membership_change", Class::Members, Level::Ok),
    (Kind::SequenceNumbers, "sequence_numbers", Class::Warning, Level::Warning),
    (Kind::Limit, "limit", Class::Warning, Level::Warning),
    (Kind::NextStart, "next_start", Class::Warning, Level::Warning),
    (Kind::ReloadFailed, "reload_failed", Class::Warning, Level::Warning),
    (Kind::SettingsDiffer, "settings_differ", Class::Warning, Level::Warning),
    (Kind::FeatureLevel, "feature_level", Class::Warning, Level::Warning),
    (Kind::Other, "other", Class::Warning, Level::Warning),
];
const LEVELS: [(Level, &str); 3] =
    [(Level::Ok, "ok"), (Level::Warning, "warning"), (Level::Critical, "critical")];

/// A condition of a server, or of the ensemble that it leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    pub kind: Kind,
    pub severity: Level,
    pub class: Class,
    pub urgency: Urgency,
    /// What is affected, as a clause that can stand alone: `writes are refused`.
    pub subject: String,
    /// A clause, or empty if the subject says it all.
    pub cause: String,
    /// This server's measurements of [slow requests](Kind::SlowRequests). Empty for other kinds.
    pub figures: String,
    /// A clause, or empty.
    pub remedy: String,
    /// The id of another server, if that one is the cause.
    pub caused_by: Option<i64>,
}

impl Note {
    /// Returns a note with the usual class, severity and urgency of its kind. `condition` is `subject` or `subject: cause`, as all
    /// releases send it.
    pub fn new(kind: Kind, condition: impl AsRef<str>, remedy: impl Into<String>) -> Note {
        let (_, _, class, severity) = KINDS[kind as usize];
        let condition = condition.as_ref().replace("; ", ", ");
        let (subject, cause) = condition.split_once(": ").unwrap_or((&condition, ""));
        Note {
            kind,
            severity,
            class,
            urgency: Urgency::of(kind, None),
            subject: subject.to_owned(),
            cause: cause.to_owned(),
            figures: String::new(),
            remedy: remedy.into(),
            caused_by: None,
        }
    }

    pub fn of(kind: Kind, Reason { cause, remedy }: Reason) -> Note {
        Note::new(kind, cause, remedy)
    }

    /// Returns the first of `notes`, which have one cause, with the subjects of all.
    pub fn joined(notes: &[Note]) -> Option<Note> {
        let is_new = |at: usize| notes[..at].iter().all(|earlier| earlier.subject != notes[at].subject);
        let subjects =
            Vec::from_iter((0..notes.len()).filter(|&at| is_new(at)).map(|at| &*notes[at].subject));
        Some(Note { subject: subjects.join(", and "), ..notes.first()?.clone() })
    }

    /// Reads a note that another process has [displayed](fmt::Display) as `message`.
    pub(super) fn with_message(kind: Kind, message: &str) -> Note {
        let Reason { cause: finding, remedy } = Reason::parse(message);
        let measured = finding.strip_suffix(')').and_then(|finding| finding.split_once(" ("));
        let (condition, figures) = measured.filter(|_| kind == Kind::SlowRequests).unwrap_or((&finding, ""));
        Note { figures: figures.to_owned(), ..Note::new(kind, condition, remedy) }
    }

    /// Returns the subject and the cause, without a semicolon. Servers with the same problem report the same condition.
    pub fn condition(&self) -> String {
        if self.cause.is_empty() { self.subject.clone() } else { format!("{}: {}", self.subject, self.cause) }
    }

    /// Returns the condition with its figures.
    pub fn finding(&self) -> String {
        match self.figures.is_empty() {
            true => self.condition(),
            false => format!("{} ({})", self.condition(), self.figures),
        }
    }

    pub fn reason(&self) -> Reason {
        Reason::new(self.finding(), &self.remedy)
    }

    /// Whether the note is a reason not to stop another server now.
    pub fn is_pressing(&self) -> bool {
        self.class == Class::Trouble || self.kind == Kind::SessionsExpiring
    }

    /// Returns the problem that this note of `server` describes. A membership change is none.
    pub fn problem(&self, server: &Server) -> Option<Problem> {
        let (finding, remedy) = (self.finding(), self.advice());
        match self.class {
            Class::Trouble | Class::Warning => {
                Some(server.problem(self.severity, format!("{}: {finding}.", server.name), remedy))
            }
            Class::Sessions => {
                Some(Problem { level: self.severity, server: None, text: format!("{finding}."), remedy })
            }
            Class::Members => None,
        }
    }

    /// Returns the remedy as a sentence, or nothing.
    pub fn advice(&self) -> String {
        self.reason().advice()
    }

    /// Whether two servers report the same problem. The kind does not count, since an earlier release does not report it.
    pub(super) fn is_same(&self, other: &Note) -> bool {
        (&self.subject, &self.cause) == (&other.subject, &other.cause)
            && (self.kind == Kind::SlowRequests || self.remedy == other.remedy)
    }

    /// Formats the values that the text does not have: `creates_refused/critical`, with `/3` if server 3 is the cause, or
    /// with `//3600` if a disk is full in that many seconds. The times of limits are in their own lines.
    fn tag(&self) -> String {
        let more = match (self.caused_by, self.urgency.seconds_left()) {
            (Some(server), _) => format!("/{server}"),
            (None, Some(seconds)) if self.kind == Kind::DiskFilling => format!("//{seconds}"),
            (None, _) => String::new(),
        };
        format!("{}/{}{more}", KINDS[self.kind as usize].1, LEVELS[self.severity as usize].1)
    }

    fn with_tag(tag: &str, class: Class, message: &str) -> Note {
        let mut parts = tag.split('/');
        let (kind, severity, cause) = (parts.next(), parts.next(), parts.next());
        let kind = KINDS.iter().find(|row| Some(row.1) == kind).map_or(Kind::Other, |row| row.0);
        let severity = LEVELS.iter().find(|row| Some(row.1) == severity).map_or(Level::Warning, |row| row.0);
        let caused_by = cause.and_then(|server| server.parse().ok());
        let urgency = Urgency::of(kind, parts.next().and_then(|seconds| seconds.parse().ok()));
        Note { class, severity, urgency, caused_by, ..Note::with_message(kind, message) }
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.reason().fmt(f)
    }
}

/// Formats the notes as the last lines of `srvr`. Servers send them to each other in the same form.
pub fn to_lines(notes: &[Note]) -> String {
    let mut sorted: Vec<&Note> = notes.iter().collect();
    sorted.sort_by_key(|note| note.class);
    let tags: Vec<String> = sorted.into_iter().map(Note::tag).collect();
    if tags.is_empty() { String::new() } else { format!("{TAGS}{}\n{}", tags.join(" "), texts(notes)) }
}

/// Reads the notes in a `srvr` response of any release.
pub fn from_lines(answer: &str) -> Vec<Note> {
    let texts = Notes::read(answer);
    let tags = answer.lines().find_map(|line| line.strip_prefix(TAGS)).unwrap_or_default();
    let tags: Vec<&str> = tags.split_whitespace().collect();
    if tags.len() != texts.classified().count() {
        return wording::notes(&texts);
    }
    let tagged = tags.into_iter().zip(texts.classified());
    tagged.map(|(tag, (class, message))| Note::with_tag(tag, class, message)).collect()
}

impl Notes {
    /// Returns the texts in the order of their lines.
    pub(super) fn classified(&self) -> impl Iterator<Item = (Class, &String)> {
        let trouble = self.trouble.iter().map(|text| (Class::Trouble, text));
        trouble
            .chain(self.warnings.iter().map(|text| (Class::Warning, text)))
            .chain(self.sessions.iter().map(|text| (Class::Sessions, text)))
            .chain(self.members.iter().map(|text| (Class::Members, text)))
    }
}

/// Returns the texts of the notes.
pub fn texts(notes: &[Note]) -> Notes {
    let of = |class| notes.iter().filter(move |note| note.class == class).map(Note::to_string);
    Notes {
        trouble: of(Class::Trouble).next(),
        warnings: of(Class::Warning).collect(),
        sessions: of(Class::Sessions).collect(),
        members: of(Class::Members).next(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Health, Name, Scope, Service, WRITES_REFUSED};
    use super::*;

    #[test]
    fn the_tables_are_in_the_order_of_the_variants() {
        assert!(KINDS.iter().enumerate().all(|(at, row)| row.0 as usize == at));
        assert!(LEVELS.iter().enumerate().all(|(at, row)| row.0 as usize == at));
        assert_eq!(Kind::Other as usize + 1, KINDS.len());
    }

    #[test]
    fn every_note_keeps_its_values_in_srvr_whatever_its_wording() {
        let conditions =
            ["odd", WRITES_REFUSED, "leases are about to expire", "a; b: server 2 is the leader"];
        for ((kind, ..), (severity, _)) in
            KINDS.into_iter().flat_map(|kind| LEVELS.map(|level| (kind, level)))
        {
            for (condition, caused_by) in conditions.into_iter().zip([None, Some(3), None, Some(-1)]) {
                let figures = if kind == Kind::SlowRequests { "2 s (p99)" } else { "" }.to_owned();
                let note =
                    Note { severity, caused_by, figures, ..Note::new(kind, condition, "wait; or act") };
                let notes = [note, Note::new(Kind::Certificate, "it expires (soon)", "")];
                let (lines, mut sorted) = (to_lines(&notes), notes.to_vec());
                sorted.sort_by_key(|note| note.class);
                assert_eq!(from_lines(&format!("Mode: leader\n{lines}")), sorted, "{lines}");
                let (first, rest) = lines.split_once('\n').unwrap();
                assert!(first.starts_with(TAGS) && rest == texts(&notes).to_string(), "{lines}");
                assert_eq!(Notes::read(&lines), texts(&notes), "what earlier releases read");
                assert!(lines.lines().all(|line| line.matches(':').count() == 1 && !line.contains("leader")));
            }
        }
        assert_eq!((to_lines(&[]), from_lines("Mode: leader\n")), (String::new(), Vec::new()));
    }

    #[test]
    fn a_kind_of_a_later_release_keeps_its_severity() {
        let notes = from_lines("Note kinds: on_fire/critical/2/more\nWarning: it is hot; cool it\n");
        let expected = Note::new(Kind::Other, "it is hot", "cool it");
        assert_eq!(notes, [Note { severity: Level::Critical, caused_by: Some(2), ..expected }]);
    }

    #[test]
    fn the_health_follows_the_values_and_joins_the_notes_of_earlier_releases() {
        let servers = [1, 2, 3].map(|id| Server {
            name: Name::Number(id),
            votes: true,
            service: Service::Full { leads: id == 1 },
            zxid: None,
            notes: Notes::default(),
        });
        let certificate = Note::new(Kind::Certificate, "a certificate is about to expire", "renew it");
        let notes = [
            vec![Note::new(Kind::CreatesRefused, "no room", "make room")],
            vec![Note { caused_by: Some(1), ..Note::new(Kind::CreatesRefused, "not here", "") }, certificate],
            from_lines("Warning: a certificate is about to expire; renew it\n"),
        ];
        let health = Health::with_notes(&servers, &notes, Scope::Ensemble, "");
        assert_eq!(
            health.lines(),
            ["Server 1: no room. Make room.", "Servers 2 and 3: a certificate is about to expire. Renew it."]
        );
        let levels = health.problems.iter().map(|problem| problem.level);
        assert_eq!(Vec::from_iter(levels), [Level::Critical, Level::Warning]);
    }

    #[test]
    fn a_filling_disk_keeps_its_time_in_srvr() {
        let note = Note::new(Kind::DiskFilling, "it fills", "");
        let notes = [Note { urgency: Urgency::of(Kind::DiskFilling, Some(3_600)), ..note }];
        assert!(to_lines(&notes).starts_with("Note kinds: disk_filling/warning//3600\n"));
        assert_eq!(from_lines(&to_lines(&notes)), notes);
    }
}

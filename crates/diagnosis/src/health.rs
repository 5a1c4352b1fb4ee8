//! Health assessment of an ensemble: its problems, the most urgent first. The console and the CLI both show these messages.

mod availability;
#[doc(hidden)]
pub mod line_text;
#[doc(hidden)]
pub mod note;
#[doc(hidden)]
pub mod ranking;
#[doc(hidden)]
pub mod reason;
#[doc(hidden)]
pub mod urgency;
pub(crate) mod wording;

use std::fmt;

use serde::Serialize;

use self::note::{Class, Kind, Note};
use self::reason::Reason;

/// Lag, in transactions, at which a server is reported as behind.
const FAR_BEHIND: u64 = 10_000;
/// Default reason for [`Service::No`] when the server reports none.
pub const NOT_READY: &str = "no quorum, or not ready yet";
/// Prefix of the reason from [`no_quorum`].
const NO_QUORUM: &str = "it has no quorum and cannot reach";
/// Prefix of [`Notes::trouble`] when the server refuses all writes.
pub const WRITES_REFUSED: &str = "writes are refused";
/// Prefix of [`Notes::trouble`] when the server refuses only writes that add data.
pub const GROWTH_REFUSED: &str = "creates are refused";
/// Prefix of the warning of a server that an operator has drained.
pub const DRAINED: &str = "it is drained";
/// Prefixes of a note about slow requests. Its figures follow in parentheses.
pub(crate) const SLOW_REQUESTS: &str = "requests are slow";
pub(crate) const VERY_SLOW_REQUESTS: &str = "requests are very slow";
/// Substring that identifies a note from [`about_to_expire`].
const ABOUT_TO_EXPIRE: &str = "about to expire";
/// Substring that identifies a note from [`lost`].
const WERE_LOST: &str = "sessions were lost";

/// Severity of a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    Ok,
    Warning,
    Critical,
}

/// A problem and its remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Problem {
    pub level: Level,
    /// Id of the affected server, if the problem is about a single server that has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<i64>,
    pub text: String,
    pub remedy: String,
}

/// Overall health of an ensemble.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Health {
    pub level: Level,
    /// Text of the most severe problem, or a statement that there is none.
    pub summary: String,
    pub problems: Vec<Problem>,
}

/// Display name of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Name {
    /// The server id.
    Number(i64),
    /// The address that was queried, if the id is unknown.
    Address(String),
}

/// Level of service that a server provides to clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Service {
    /// Serves reads and writes. `leads` is set for the leader and for a standalone server.
    Full { leads: bool },
    /// Has no quorum and serves only reads, to clients that accept read-only mode.
    ReadOnly,
    /// Not serving. Not every server reports a reason.
    No { reason: Option<String> },
    /// Reachable, but did not report its status. `why` is a clause that starts with "it".
    Untold { why: String },
    /// Unreachable.
    Silent,
}

/// Problems that a server reports about itself. `srvr` includes these lines only when they apply.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Notes {
    /// A condition that prevents the server from doing all of its work.
    pub trouble: Option<String>,
    /// Conditions that need attention soon.
    pub warnings: Vec<String>,
    /// Mass expiry or loss of sessions in the ensemble. Only the leader reports these.
    pub sessions: Vec<String>,
    /// Set during a membership change. This is not a fault, but no server should be stopped until it completes.
    pub members: Option<String>,
}

/// Status of one server, the input to [`Health::of`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Server {
    pub name: Name,
    /// Whether the server counts toward the quorum.
    pub votes: bool,
    pub service: Service,
    /// Last applied transaction, if the server reported it.
    pub zxid: Option<u64>,
    pub notes: Notes,
}

/// The set of servers that an assessment covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The whole ensemble, so the quorum can be checked.
    Ensemble,
    /// Only the servers that the user listed.
    Some,
}

/// The note that every server reports during a membership change.
pub const MEMBERS_CHANGE: &str = "a change is in progress";

/// Returns the reason of a server that has no quorum because it cannot reach these voters.
pub fn no_quorum(unreachable: &[i64]) -> String {
    Reason::no_quorum(unreachable).to_string()
}

impl Service {
    /// Whether the server only waits for other voters. `srvr` reports that only as the text of [`no_quorum`].
    fn lacks_quorum(&self) -> bool {
        match self {
            Service::ReadOnly => true,
            Service::No { reason: Some(reason) } => reason.starts_with(NO_QUORUM),
            _ => false,
        }
    }
}

/// Returns the leader's note for when many clients have stopped sending heartbeats.
pub fn about_to_expire(sessions: usize) -> String {
    Reason::about_to_expire(sessions).to_string()
}

/// Returns the leader's note for when many sessions ended without being closed by their clients.
pub fn lost(sessions: usize, minutes: i64) -> String {
    Reason::lost(sessions, minutes).to_string()
}

impl Notes {
    /// Parses the notes from a `srvr` response.
    pub fn read(answer: &str) -> Notes {
        let all = |name: &str| -> Vec<String> {
            answer.lines().filter_map(|line| line.strip_prefix(name)).map(line_text::decode).collect()
        };
        Notes {
            trouble: all("Trouble: ").into_iter().next(),
            warnings: all("Warning: "),
            sessions: all("Sessions: "),
            members: all("Members: ").into_iter().next(),
        }
    }

    /// Removes the note from [`lost`].
    pub fn remove_lost(&mut self) {
        self.sessions.retain(|text| wording::note(Class::Sessions, text).kind != Kind::SessionsLost);
    }

    /// Returns only the urgent notes, omitting warnings and reports of past session losses.
    pub fn pressing(&self) -> Notes {
        let sessions =
            self.sessions.iter().filter(|text| wording::note(Class::Sessions, text).is_pressing()).cloned();
        Notes { warnings: Vec::new(), sessions: sessions.collect(), ..self.clone() }
    }
}

/// Formats the notes as `srvr` lines.
impl fmt::Display for Notes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.classified().try_for_each(|(class, text)| {
            let name = match class {
                Class::Trouble => "Trouble",
                Class::Warning => "Warning",
                Class::Sessions => "Sessions",
                Class::Members => "Members",
            };
            writeln!(f, "{name}: {}", line_text::encode(text))
        })
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Name::Number(number) => write!(f, "Server {number}"),
            Name::Address(address) => f.write_str(address),
        }
    }
}

impl Name {
    /// Returns the name without the "Server" prefix, for use in lists.
    fn short(&self) -> String {
        match self {
            Name::Number(number) => number.to_string(),
            Name::Address(address) => address.clone(),
        }
    }
}

impl Server {
    fn problem(&self, level: Level, text: String, remedy: impl Into<String>) -> Problem {
        let server = match self.name {
            Name::Number(number) => Some(number),
            Name::Address(_) => None,
        };
        Problem { level, server, text, remedy: remedy.into() }
    }

    /// Returns the server's availability problem, if any. `me` names the host or server that queried it.
    pub fn outage(&self, is_alone: bool, me: &str) -> Option<Problem> {
        let name = if is_alone { "The server".to_owned() } else { self.name.to_string() };
        let level = if is_alone { Level::Critical } else { Level::Warning };
        match &self.service {
            Service::Full { .. } => None,
            Service::ReadOnly => {
                let text = format!("{name} is read-only: it has lost contact with the quorum.");
                Some(self.problem(level, text, "Check the other servers and the network between them."))
            }
            Service::No { reason: Some(reason) } => {
                let reason = Reason::parse(reason);
                Some(self.problem(
                    level,
                    format!("{name} is not serving: {}.", reason.cause),
                    reason.advice(),
                ))
            }
            Service::No { reason: None } => {
                let remedy = "Check that a majority of the voting servers is running and that it can reach them. \
                              If it is still loading its data, its log shows the progress.";
                Some(self.problem(level, format!("{name} is not serving: {NOT_READY}."), remedy))
            }
            Service::Untold { why } => {
                let why = Reason::parse(why);
                let (condition, remedy) = (&why.cause, why.advice());
                let remedy = if remedy.is_empty() { "Query it directly from its own host." } else { &remedy };
                Some(self.problem(
                    Level::Warning,
                    format!("{name} did not report its status: {condition}."),
                    remedy,
                ))
            }
            Service::Silent => {
                let text = format!("{name} is unreachable.");
                Some(self.problem(
                    level,
                    text,
                    format!("Check that it is running and that {me} can reach it."),
                ))
            }
        }
    }

    /// Converts the server's own notes to problems.
    pub fn notes(&self) -> impl Iterator<Item = Problem> {
        wording::notes(&self.notes).into_iter().filter_map(|note| note.problem(self))
    }
}

/// Capitalizes a clause, unless it starts with an address, and ends it with a full stop.
#[doc(hidden)]
pub fn sentence(clause: &str) -> String {
    let first_word = clause.split(' ').next().unwrap_or_default().trim_end_matches([':', ',']);
    let mut letters = clause.chars();
    match letters.next().filter(|_| !first_word.contains(':')) {
        Some(first) => format!("{}{}.", first.to_uppercase(), letters.as_str()),
        None => format!("{clause}."),
    }
}

impl Health {
    /// Assesses `servers`. `me` names the host or server that queried them.
    pub fn of(servers: &[Server], scope: Scope, me: &str) -> Health {
        let notes: Vec<_> = servers.iter().map(|server| wording::notes(&server.notes)).collect();
        Health::with_notes(servers, &notes, scope, me)
    }

    /// Like [`of`](Self::of), with an entry of `notes` in the place of each server's texts.
    #[doc(hidden)]
    pub fn with_notes(servers: &[Server], notes: &[Vec<Note>], scope: Scope, me: &str) -> Health {
        let is_alone = servers.len() == 1;
        let ranked = ranking::problems(servers, notes, scope, me);
        let problems = Vec::from_iter(ranked.into_iter().map(|ranked| ranked.problem));
        let number = servers.len();
        // A subset of the servers is not enough to call the ensemble healthy.
        let healthy = match (is_alone, scope) {
            _ if servers.is_empty() => "No servers found.".to_owned(),
            (true, Scope::Ensemble) => "Healthy: the server is up.".to_owned(),
            (true, Scope::Some) => "The server is up.".to_owned(),
            (false, Scope::Ensemble) => format!("Healthy: {number} of {number} servers are up."),
            (false, Scope::Some) => format!("{number} of {number} servers are up."),
        };
        Health {
            level: problems.first().map_or(Level::Ok, |problem| problem.level),
            summary: problems.first().map_or(healthy, |problem| problem.text.clone()),
            problems,
        }
    }

    /// Returns one line per problem with its remedy, most severe first, or the summary if there are no problems.
    pub fn lines(&self) -> Vec<String> {
        if self.problems.is_empty() {
            return vec![self.summary.clone()];
        }
        let line = |Problem { text, remedy, .. }: &Problem| format!("{text} {remedy}").trim_end().to_owned();
        self.problems.iter().map(line).collect()
    }
}

/// Joins names for a sentence: `3`, `1, 2 and 3`.
pub fn listed(mut names: Vec<String>) -> String {
    let last = names.pop().unwrap_or_default();
    if names.is_empty() { last } else { format!("{} and {last}", names.join(", ")) }
}

/// Names servers within a sentence: `server 3`, `servers 1 and 3`, `zk1:2181`.
fn named(servers: &[&Server]) -> String {
    let names = listed(servers.iter().map(|server| server.name.short()).collect());
    match servers {
        _ if servers.iter().any(|server| matches!(server.name, Name::Address(_))) => names,
        [_] => format!("server {names}"),
        _ => format!("servers {names}"),
    }
}

/// Returns the text that follows the word "server" in a sentence about `servers`: ` 3 is`, `s 1 and 3 are`.
fn subject(servers: &[&Server]) -> String {
    let names = listed(servers.iter().map(|server| server.name.short()).collect());
    if servers.len() == 1 { format!(" {names} is") } else { format!("s {names} are") }
}

/// Reports an election in progress: the servers are up, but none is the leader, so writes are unavailable.
pub fn leaderless(servers: &[Server]) -> Option<Problem> {
    let follows = |server: &Server| server.service == Service::Full { leads: false };
    (!servers.is_empty() && servers.iter().all(follows)).then(|| Problem {
        level: Level::Critical,
        server: None,
        text: "No leader: writes are unavailable until one is elected.".to_owned(),
        remedy: "Elections normally take seconds. If this persists, check the network between the servers."
            .to_owned(),
    })
}

/// Reports servers that lag behind and so serve stale data.
fn lagging(servers: &[Server]) -> impl Iterator<Item = Problem> {
    let newest = servers.iter().filter_map(|server| server.zxid).max().unwrap_or(0);
    servers.iter().filter_map(move |server| {
        // Lag can be computed only between zxids of the same epoch.
        let zxid = server.zxid.filter(|zxid| zxid >> 32 == newest >> 32)?;
        let behind = newest - zxid;
        let is_lagging = behind >= FAR_BEHIND && matches!(server.service, Service::Full { .. });
        is_lagging.then(|| {
            let text = format!("{} is {behind} transactions behind.", server.name);
            let remedy = "It should catch up automatically. If it does not, check its disk and network.";
            server.problem(Level::Warning, text, remedy)
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADS: Service = Service::Full { leads: true };
    const FOLLOWS: Service = Service::Full { leads: false };

    fn server(number: i64, service: Service) -> Server {
        let name = Name::Number(number);
        Server { name, votes: true, service, zxid: Some(1 << 32 | 20_000), notes: Notes::default() }
    }

    fn health(services: impl IntoIterator<Item = Service>) -> Health {
        let servers: Vec<Server> =
            (1..).zip(services).map(|(number, service)| server(number, service)).collect();
        Health::of(&servers, Scope::Ensemble, "server 1")
    }

    #[test]
    fn the_most_severe_problem_comes_first() {
        let healthy = health([LEADS, FOLLOWS, FOLLOWS]);
        assert_eq!((healthy.level, &*healthy.summary), (Level::Ok, "Healthy: 3 of 3 servers are up."));
        assert_eq!(health([LEADS]).lines(), ["Healthy: the server is up."]);

        let down = health([LEADS, FOLLOWS, Service::Silent]);
        assert_eq!(down.level, Level::Warning);
        assert_eq!(
            down.lines(),
            [
                "Server 3 is unreachable. One more failure loses the quorum. Writes need 2 of 3 voting servers. Start \
                 server 3 if it is stopped; otherwise check that server 1 can reach it."
            ]
        );
        assert_eq!(down.problems[0].server, Some(3));
    }

    #[test]
    fn the_survivor_of_a_lost_quorum_is_not_blamed() {
        for survivor in [
            Service::No { reason: None },
            Service::No { reason: Some(no_quorum(&[2, 3])) },
            Service::ReadOnly,
        ] {
            let lost = health([survivor, Service::Silent, Service::Silent]);
            assert_eq!(lost.level, Level::Critical);
            assert_eq!(
                lost.lines(),
                [
                    "Quorum lost: servers 2 and 3 are unreachable. Writes need 2 of 3 voting servers. Start servers \
                     2 and 3 if they are stopped; otherwise check that server 1 can reach them. Server 1 is running \
                     and will resume when the quorum is back."
                ]
            );
        }
        assert_eq!(
            health([Service::No { reason: Some(no_quorum(&[1, 3])) }]).lines(),
            [
                "The server is not serving: it has no quorum and cannot reach servers 1 and 3. Start them if they \
                 are stopped, or check the network."
            ]
        );
    }

    #[test]
    fn a_lost_quorum_does_not_hide_another_cause() {
        let reason = Some("it has no quorum, and server 2 belongs to another cluster; empty it".to_owned());
        let lost = health([Service::No { reason }, Service::Silent, Service::Silent]);
        assert!(lost.lines()[0].contains("another cluster"), "{lost:?}");
    }

    #[test]
    fn the_verdict_on_the_quorum_agrees_with_the_servers_that_answer() {
        let cut_off = health([FOLLOWS, Service::Silent, Service::Silent]);
        assert_eq!(cut_off.summary, "Servers 2 and 3 are unreachable, but server 1 is still serving.");
        let untold = || Service::Untold { why: "it did not answer in time".into() };
        let frozen = health([Service::No { reason: None }, untold(), untold()]);
        assert_eq!(
            (frozen.level, &*frozen.summary),
            (Level::Critical, "The quorum may be lost: servers 2 and 3 are not responding.")
        );
        assert_eq!(health([LEADS, untold(), untold()]).level, Level::Warning);
    }

    #[test]
    fn an_outage_is_one_problem_and_only_unreachable_servers_are_to_be_started() {
        let states = [
            LEADS,
            Service::ReadOnly,
            Service::No { reason: None },
            Service::No { reason: Some("it is empty".into()) },
            Service::Silent,
        ];
        for (combination, scope) in (1..125).flat_map(|it| [(it, Scope::Ensemble), (it, Scope::Some)]) {
            let state = |id: i64| states[combination / 5usize.pow(id as u32 - 1) % 5].clone();
            let servers = [1, 2, 3].map(|id| server(id, state(id)));
            let [problem] = &Health::of(&servers, scope, "this machine").problems[..] else {
                panic!("{servers:?}")
            };
            let start = problem.remedy.split_once("Start ").and_then(|(_, rest)| rest.split_once(" if "));
            for id in 1..=3 {
                let is_advised = start.is_some_and(|(names, _)| names.contains(&id.to_string()));
                assert_eq!(is_advised, state(id) == Service::Silent, "{problem:?}");
            }
            let can_list_members =
                scope == Scope::Some && servers.iter().any(|server| server.service == LEADS);
            assert_eq!(problem.remedy.contains("ostler members"), can_list_members, "{problem:?}");
        }
    }

    #[test]
    fn a_condition_that_several_servers_report_is_one_problem() {
        let troubled = |id, trouble: &str| {
            let warnings = vec!["backups are failing; check the store".to_owned()];
            let notes =
                Notes { trouble: Some(format!("{GROWTH_REFUSED}: {trouble}")), warnings, ..Notes::default() };
            Server { notes, ..server(id, if id == 1 { LEADS } else { FOLLOWS }) }
        };
        let echo = "server 3 is short of memory; add memory";
        let servers =
            [troubled(1, echo), troubled(2, echo), troubled(3, "57 of 64 MiB are in use; delete znodes")];
        assert_eq!(
            Health::of(&servers, Scope::Ensemble, "").lines(),
            [
                "Server 3: creates are refused: 57 of 64 MiB are in use. Delete znodes.",
                "Servers 1, 2 and 3: backups are failing. Check the store."
            ]
        );
        assert_eq!(
            Health::of(&servers[..2], Scope::Some, "").summary,
            "Servers 1 and 2: creates are refused: server 3 is short of memory."
        );
    }

    #[test]
    fn slow_requests_with_one_cause_are_one_problem_whatever_their_figures() {
        let slow = |id, service| {
            let warnings = vec![format!("{VERY_SLOW_REQUESTS}: disks are slow ({id} s); check them")];
            Server { notes: Notes { warnings, ..Notes::default() }, ..server(id, service) }
        };
        let health = Health::of(&[slow(1, LEADS), slow(2, FOLLOWS)], Scope::Ensemble, "");
        assert_eq!(
            health.lines(),
            ["Servers 1 and 2: requests are very slow: disks are slow (1 s). Check them."]
        );
        assert_eq!(health.level, Level::Critical);
    }

    #[test]
    fn healthy_only_if_every_server_is_serving() {
        let no = || Service::No { reason: None };
        let unknown = Service::Untold { why: "it is busy".into() };
        for bad in [no(), Service::ReadOnly, unknown, Service::Silent] {
            // Five voters tolerate a second failure, and an observer does not count toward the quorum.
            let five = health([LEADS, FOLLOWS, FOLLOWS, FOLLOWS, bad.clone()]);
            assert!(five.level == Level::Warning && five.summary.starts_with("Server 5 "), "{five:?}");
            let observer = Server { votes: false, ..server(2, bad.clone()) };
            let observed = Health::of(&[server(1, LEADS), observer], Scope::Ensemble, "me");
            assert!(observed.summary.starts_with("Server 2 "), "{observed:?}");
            let alone = health([bad]);
            assert!(alone.level > Level::Ok && alone.summary.starts_with("The server "), "{alone:?}");
        }
        assert_eq!(health([FOLLOWS, FOLLOWS]).level, Level::Critical, "no leader");
        assert_eq!(health([no(), no(), no()]).summary, "Quorum lost: servers 1, 2 and 3 are not serving.");
        let isolated = health([Service::Silent, no(), Service::Silent]);
        assert_eq!(isolated.summary, "Quorum lost: servers 1 and 3 are unreachable.");
        let starting = health([LEADS, FOLLOWS, no()]);
        assert_eq!(starting.summary, "Server 3 is not serving. One more failure loses the quorum.");
    }

    #[test]
    fn a_subset_of_servers_gives_no_verdict_on_the_ensemble() {
        let named = |services: &[Service]| {
            let servers: Vec<Server> = services
                .iter()
                .map(|service| Server { name: Name::Address("zk:2181".into()), ..server(0, service.clone()) })
                .collect();
            Health::of(&servers, Scope::Some, "this machine").summary
        };
        assert_eq!(named(&[FOLLOWS]), "The server is up.");
        assert_eq!(named(&[FOLLOWS, FOLLOWS]), "2 of 2 servers are up.");
        assert_eq!(named(&[FOLLOWS, Service::Silent]), "1 of these 2 servers is serving.");
        assert_eq!(named(&[Service::Silent]), "The server is unreachable.");
    }

    #[test]
    fn notes_round_trip_through_srvr_and_become_problems() {
        let notes = Notes {
            trouble: Some("writes are refused: the disk of dataLogDir is full; free some space".into()),
            warnings: vec!["a certificate of this server has ended; renew it".into(), "odd".into()],
            sessions: vec![lost(400, 10)],
            members: Some(MEMBERS_CHANGE.into()),
        };
        assert_eq!(Notes::read(&format!("Mode: leader\n{notes}")), notes);
        let report =
            Health::of(&[server(1, FOLLOWS), Server { notes, ..server(2, LEADS) }], Scope::Ensemble, "");
        let lines = report.lines();
        assert_eq!(
            lines[..3],
            [
                "Server 2: writes are refused: the disk of dataLogDir is full. Free some space.",
                "Server 2: a certificate of this server has ended. Renew it.",
                "Server 2: odd."
            ]
        );
        assert!(
            lines[3].starts_with("400 sessions were lost in the last 10 minutes. See Events"),
            "{lines:?}"
        );
        assert_eq!(report.level, Level::Critical);
        let silent = Notes { sessions: vec![lost(400, 10), about_to_expire(7)], ..Notes::default() };
        assert_eq!(silent.pressing().sessions, [about_to_expire(7)]);
        let mut recovered = silent.clone();
        recovered.remove_lost();
        assert_eq!(recovered.sessions, [about_to_expire(7)]);
        let silent = Health::of(&[Server { notes: silent, ..server(1, LEADS) }], Scope::Ensemble, "");
        assert_eq!(silent.level, Level::Critical);
    }

    #[test]
    fn lag_is_reported_within_an_epoch() {
        let late = Server { zxid: Some(1 << 32 | 5), ..server(2, FOLLOWS) };
        let report = Health::of(&[server(1, LEADS), late], Scope::Ensemble, "");
        assert_eq!(report.summary, "Server 2 is 19995 transactions behind.");
        let before = Server { zxid: Some(30_000), ..server(2, FOLLOWS) };
        assert_eq!(Health::of(&[server(1, LEADS), before], Scope::Ensemble, "").level, Level::Ok);
    }

    #[test]
    fn a_limit_does_not_hide_lost_sessions() {
        let notes = vec![
            Note::new(note::Kind::Limit, "near", ""),
            Note::new(note::Kind::SessionsLost, "sessions lost", ""),
        ];
        let health = Health::with_notes(&[server(1, LEADS)], &[notes], Scope::Ensemble, "server 1");
        assert!(health.summary.contains("lost") && health.problems.len() == 2, "{health:?}");
    }
}

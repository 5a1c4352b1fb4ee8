//! Collects the problems of all servers: each once, the most urgent first.

use std::cmp::Reverse;

use super::note::{Class, Note};
use super::urgency::Urgency;
use super::{Name, Problem, Scope, Server, Service, availability, lagging, named, sentence};

/// A problem with its origin.
#[derive(Clone, Debug)]
pub struct Ranked<'a> {
    pub problem: Problem,
    /// `None` for an outage or a lag, which no server reports.
    pub note: Option<&'a Note>,
    /// The servers that have the condition of `note`. Empty if it is one of the ensemble.
    pub servers: Vec<&'a Server>,
    urgency: Urgency,
}

/// `notes` has an entry for each of `servers`. `me` names the host or server that queried them.
pub fn problems<'a>(
    servers: &'a [Server],
    notes: &'a [Vec<Note>],
    scope: Scope,
    me: &str,
) -> Vec<Ranked<'a>> {
    let outages = match servers {
        [alone] => alone.outage(true, me).into_iter().collect(),
        _ => availability::problems(servers, scope, me),
    };
    let observed = |urgency| move |problem| Ranked { problem, note: None, servers: Vec::new(), urgency };
    let mut all = Vec::from_iter(outages.into_iter().map(observed(Urgency::OUTAGE)));
    all.extend(noted(servers, notes));
    all.extend(lagging(servers).map(observed(Urgency::LAG)));
    all.sort_by_key(|ranked| (Reverse(ranked.problem.level), ranked.urgency));
    all
}

fn noted<'a>(servers: &'a [Server], notes: &'a [Vec<Note>]) -> Vec<Ranked<'a>> {
    let all =
        || servers.iter().zip(notes).flat_map(|(server, notes)| notes.iter().map(move |note| (server, note)));
    // The server that is the cause reports the condition itself.
    let is_echo = |server: &Server, note: &Note| {
        let cause = note.caused_by.map(Name::Number).filter(|cause| *cause != server.name);
        all().any(|(other, own)| Some(&other.name) == cause.as_ref() && own.kind == note.kind)
    };
    let mut own: Vec<(&Note, Vec<&Server>, Urgency)> = Vec::new();
    for (server, note) in
        all().filter(|(server, note)| note.class <= Class::Warning && !is_echo(server, note))
    {
        match own.iter_mut().find(|(known, ..)| known.is_same(note)) {
            Some((_, alike, urgency)) => {
                alike.push(server);
                *urgency = note.urgency.min(*urgency);
            }
            None => own.push((note, vec![server], note.urgency)),
        }
    }
    let own = own.into_iter().map(|(note, alike, urgency)| {
        let text = sentence(&format!("{}: {}", named(&alike), note.finding()));
        let problem = alike[0].problem(note.severity, text, note.advice());
        let problem = Problem { server: problem.server.filter(|_| alike.len() == 1), ..problem };
        Ranked { problem, note: Some(note), servers: alike, urgency }
    });
    // A leader that has lost its quorum receives no heartbeats, which says nothing about the clients.
    let of_sessions = all()
        .filter(|(server, note)| {
            note.class == Class::Sessions && matches!(server.service, Service::Full { .. })
        })
        .filter_map(|(server, note)| {
            let problem = note.problem(server)?;
            Some(Ranked { problem, note: Some(note), servers: Vec::new(), urgency: note.urgency })
        });
    own.chain(of_sessions).collect()
}

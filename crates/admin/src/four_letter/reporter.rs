//! Serves four-letter words: [`ServerHandle`] collects the data, and [`four_letter`] formats it.

use std::io::{self, Write};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, Sender, channel};

use ostler_config::{Effect, LeaderWord, Word};
use ostler_engine::{ApiRequest, AuditResult, FrontendId, Modes, peer_id};
use ostler_platform::side_task;
use ostler_runtime::messages::{AdminRequest, FourLetterRequest, WorkerMessage};

use super::text_stream::TextStream;
use crate::demand::{Demand, refusal};
use crate::four_letter;
use crate::handle::ServerHandle;
use crate::health::notes::{lines_note, server_report};
use crate::health::unavailability::Unavailability;
use crate::state_reader::QueryError;
use crate::watch_scan::{self, Workers};

#[derive(Clone)]
pub struct Reporter {
    pub server: Arc<ServerHandle>,
}

impl Reporter {
    /// Answers requests until all workers have exited. `dump`, `wchs`, `rqld` and `ydld` may wait for seconds, which must not delay
    /// the words that probes use, so they are passed on to [`run_dumps`](Self::run_dumps). Lists of watches also wait for their
    /// client, and get a thread of their own. `next` goes to `checks`.
    pub fn run(
        &self,
        requests: &Receiver<AdminRequest>,
        (dumps, checks): (&Sender<FourLetterRequest>, &Sender<FourLetterRequest>),
        serve_api: impl Fn(FrontendId, ApiRequest),
    ) {
        let (reporter, (lists, list_requests)) = (self.clone(), channel());
        let lister = side_task::spawn("watches", move || reporter.run_dumps(&list_requests));
        let lists = if lister.is_ok() { lists } else { dumps.clone() };
        for request in requests {
            let question = match request {
                AdminRequest::Word(question) => question,
                AdminRequest::Api(frontend, request) => {
                    serve_api(frontend, *request);
                    continue;
                }
                AdminRequest::Connections { frontend, connection, is_healthy } => {
                    let clients = self.server.state.connected_clients(&self.server.recorder, is_healthy);
                    let reply = WorkerMessage::Snapshot(connection, Ok(clients.to_json()));
                    self.server.workers[frontend.0 as usize].send(reply);
                    continue;
                }
            };
            // Sending fails only during shutdown.
            match word_of(&question.bytes) {
                Some(Word::Wcha | Word::Wchc | Word::Wchp) => _ = lists.send(question),
                Some(Word::Dump | Word::Wchs) => _ = dumps.send(question),
                _ if self.leader_word(&question.bytes).is_some() => _ = dumps.send(question),
                _ if question.bytes.starts_with(ostler_analysis::next_start::WORD) => {
                    _ = checks.send(question)
                }
                _ => self.reply(&question),
            }
        }
        drop(lists);
        if let Ok(lister) = lister {
            lister.join();
        }
    }

    /// Answers the requests that [`run`](Self::run) passes on, until their sender is dropped.
    pub fn run_dumps(&self, dumps: &Receiver<FourLetterRequest>) {
        dumps.iter().for_each(|question| self.reply(&question));
    }

    fn reply(&self, question: &FourLetterRequest) {
        let worker = &self.server.workers[question.frontend.0 as usize];
        let mut stream = TextStream::new(worker, question.connection);
        let end = self.answer(&question.bytes, question.peer, &mut stream);
        stream.finish(end);
    }

    /// Returns the response to `srvr`.
    pub fn summary(&self) -> String {
        self.text(Word::Srvr, true, &mut io::sink())
    }

    /// Returns the word if it moves the leader and is enabled.
    fn leader_word(&self, bytes: &[u8]) -> Option<LeaderWord> {
        LeaderWord::from_bytes(bytes.get(..4)?)
            .filter(|word| self.server.config.placement.words.contains(word))
    }

    /// The first lines of the responses are ClickHouse Keeper's.
    fn move_leader(&self, word: LeaderWord, peer: IpAddr) -> String {
        let server = &*self.server;
        if server.metrics.mode().is_none() {
            return four_letter::NOT_SERVING.to_owned();
        }
        tracing::info!("a client has sent {}", word.as_str());
        let (request, outcome) = match word {
            LeaderWord::Rqld => {
                ("leadership request", server.move_leader(Some(server.server_id())).map(drop))
            }
            LeaderWord::Ydld if server.metrics.status().is_leader => {
                ("yield leadership request", server.move_leader(None).map(drop))
            }
            LeaderWord::Ydld => ("yield leadership request", Ok(())),
        };
        let result = outcome
            .as_ref()
            .map_or_else(|it| AuditResult::Failure((*it.message).into()), |()| AuditResult::Invoked);
        server.audit_action((word.as_str(), None), [peer_id(peer)].into(), result);
        match outcome {
            Ok(()) => format!("Sent {request} to leader."),
            Err(refusal) => {
                format!("Failed to send {request} to leader.\n{} {}\n", refusal.message, refusal.remedy)
            }
        }
    }

    /// Returns the response, or its end if the rest is written to `stream`.
    fn answer(&self, bytes: &[u8], peer: IpAddr, stream: &mut TextStream<'_>) -> Vec<u8> {
        if let Some(word) = bytes.get(..4).and_then(LeaderWord::from_bytes) {
            let refusal = || {
                format!(
                    "{} is not executed because it is not in the whitelist.\nIt needs no login, so `*` does not enable it. \
                     Name it in 4lw.commands.whitelist, or use `ostler leader move`.\n",
                    word.as_str()
                )
            };
            return self
                .leader_word(bytes)
                .map_or_else(refusal, |word| self.move_leader(word, peer))
                .into_bytes();
        }
        let Some(word) = word_of(bytes) else {
            // Not a word: ZooKeeper reads the bytes as a length and closes the connection.
            return Vec::new();
        };
        if !self.server.config.words.allows(word) {
            return four_letter::not_whitelisted(word).into_bytes();
        }
        self.server.audit_word(word, || [peer_id(peer)].into());
        match word.effect() {
            Effect::None => {}
            Effect::ResetConnections => self.server.reset_connections(),
            Effect::ResetServer => self.server.reset_server(),
            Effect::SetTraceMask => {
                if let Some(mask) = bytes.get(4..).and_then(|rest| rest.first_chunk()) {
                    self.server.trace_mask.store(i64::from_be_bytes(*mask), Ordering::Relaxed);
                }
            }
        }
        self.text(word, false, stream).into_bytes()
    }

    /// Returns the reason for not serving, and the notes that `srvr` would lose.
    fn reason(&self) -> String {
        let (metrics, reason) = (&self.server.metrics, Unavailability::of(&self.server).reason);
        let trouble = metrics.trouble().map(|trouble| trouble.note().reason());
        trouble
            .into_iter()
            .chain(lines_note(metrics).map(|note| note.reason()))
            .filter(|other| *other != reason)
            .fold(reason.to_string(), |all, note| format!("{all}. Also, {note}"))
    }

    /// Like [`answer`](Self::answer), without the whitelist and the word's effect.
    pub(crate) fn text(&self, word: Word, is_admin: bool, stream: &mut impl Write) -> String {
        let server = &*self.server;
        if word.needs_serving() && server.metrics.mode().is_none() {
            return match (word, server.metrics.full_log()) {
                (Word::Srvr, _) => four_letter::not_serving_because(self.reason()),
                (_, Some(trouble)) => four_letter::not_serving_because(trouble),
                (_, None) => four_letter::NOT_SERVING.to_owned(),
            };
        }
        let _permit = match server.admit(demand_of(word)) {
            Ok(permit) => permit,
            Err(error) => return refusal(error) + "\n",
        };
        match word {
            Word::Conf => {
                let ports = [server.client_port, server.secure_port];
                four_letter::conf(&server.config, ports, &server.data_sizes(), &server.membership())
            }
            Word::Cons => four_letter::cons(&server.connections()),
            Word::Crst => "Connection stats reset.\n".to_owned(),
            Word::Dirs => four_letter::dirs(&server.data_sizes()),
            Word::Dump => server.dump(four_letter::dump).unwrap_or_else(|error| match error {
                QueryError::Stopping | QueryError::Replaced => four_letter::NOT_SERVING.to_owned(),
                QueryError::NoMemory(error) => refusal(error) + "\n",
            }),
            Word::Envi => four_letter::envi(),
            Word::Gtmk | Word::Stmk => server.trace_mask.load(Ordering::Relaxed).to_string(),
            Word::Hash => four_letter::hash(&server.state.digests()),
            Word::Isro => four_letter::isro(server.metrics.mode()).to_owned(),
            Word::Mntr => four_letter::mntr(&server.metrics.table()),
            Word::Path => four_letter::path(server.query_workers(WorkerMessage::Paths).into_iter().flatten()),
            Word::Ruok => four_letter::IMOK.to_owned(),
            Word::Srst => "Server stats reset.\n".to_owned(),
            Word::Srvr => {
                four_letter::srvr(&server_report(&server.metrics)) + &server.metrics.limit_lines(is_admin)
            }
            Word::Stat => four_letter::stat(&server_report(&server.metrics), &server.connections()),
            Word::Wcha => {
                write_groups(stream, watch_scan::by_path(Workers::of(server), Modes::ALL), four_letter::wcha)
            }
            Word::Wchc => {
                write_groups(stream, watch_scan::by_session(Workers::of(server)), four_letter::wchc)
            }
            Word::Wchp => {
                write_groups(stream, watch_scan::sessions_by_path(Workers::of(server)), four_letter::wchp)
            }
            Word::Wchs => four_letter::wchs(watch_scan::totals(&Workers::of(server))),
        }
    }
}

fn demand_of(word: Word) -> Demand {
    match word {
        Word::Cons | Word::Stat | Word::Wcha | Word::Wchc | Word::Wchp | Word::Wchs => Demand::Connections,
        Word::Dump => Demand::Sessions,
        Word::Conf
        | Word::Crst
        | Word::Dirs
        | Word::Envi
        | Word::Gtmk
        | Word::Hash
        | Word::Isro
        | Word::Mntr
        | Word::Path
        | Word::Ruok
        | Word::Srst
        | Word::Srvr
        | Word::Stmk => Demand::Fixed,
    }
}

/// Writes the groups of a list. Returns the empty line that ends the list. An incomplete list has none, and ends with
/// the reason if memory has ended.
fn write_groups<G>(
    stream: &mut impl Write,
    groups: impl IntoIterator<Item = io::Result<G>>,
    format: impl Fn(G) -> String,
) -> String {
    let written = groups.into_iter().try_for_each(|group| stream.write_all(format(group?).as_bytes()));
    match written.map_err(io::Error::downcast) {
        Ok(()) => "\n".to_owned(),
        Err(Ok(error)) => refusal(error) + "\n",
        Err(Err(_)) => String::new(),
    }
}

fn word_of(bytes: &[u8]) -> Option<Word> {
    Word::from_bytes(*bytes.first_chunk()?)
}

#[cfg(test)]
mod tests {
    use ostler_types::SessionId;

    use super::*;

    #[test]
    fn groups_are_joined_to_one_list_that_ends_only_if_it_is_complete() {
        let groups = [("/a".to_owned(), vec![SessionId(1)]), ("/b".to_owned(), vec![SessionId(2)])];
        let mut text = Vec::new();
        let end = write_groups(&mut text, groups.clone().map(Ok), four_letter::wchp);
        assert_eq!(String::from_utf8(text).unwrap() + &end, "/a\n\t0x1\n/b\n\t0x2\n\n");
        assert_eq!(write_groups(&mut Vec::new(), [], four_letter::wchp), "\n");
        assert_eq!(write_groups(&mut &mut [0; 9][..], groups.clone().map(Ok), four_letter::wchp), "");
        assert_eq!(
            write_groups(
                &mut Vec::new(),
                [Ok(groups[0].clone()), Err(io::ErrorKind::TimedOut.into())],
                four_letter::wchp
            ),
            ""
        );
    }
}

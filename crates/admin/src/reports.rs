//! Serves four-letter words: [`ServerHandle`] collects the data, and [`four_letter`] formats it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, Sender};

use ostler_config::{Effect, LeaderWord, Word};
use ostler_engine::{Modes, WatchInfo};
use ostler_runtime::messages::{FourLetterRequest, WorkerMessage};
use ostler_types::SessionId;

use crate::four_letter::{self, Environment, Memory};
use crate::handle::ServerHandle;
use crate::unavailability::Unavailability;

#[derive(Clone)]
pub struct Reporter {
    pub server: Arc<ServerHandle>,
}

impl Reporter {
    /// Answers requests until all workers have exited. `dump`, `rqld` and `ydld` may wait for seconds, which must not delay the
    /// words that probes use, so they are passed on to [`run_dumps`](Self::run_dumps).
    pub fn run(&self, questions: &Receiver<FourLetterRequest>, dumps: &Sender<FourLetterRequest>) {
        for question in questions {
            if word_of(&question.bytes) == Some(Word::Dump) || self.leader_word(&question.bytes).is_some() {
                // Sending fails only during shutdown.
                let _ = dumps.send(question);
            } else {
                self.reply(&question);
            }
        }
    }

    /// Answers the requests that [`run`](Self::run) passes on, until their sender is dropped.
    pub fn run_dumps(&self, dumps: &Receiver<FourLetterRequest>) {
        dumps.iter().for_each(|question| self.reply(&question));
    }

    fn reply(&self, question: &FourLetterRequest) {
        let worker = &self.server.workers[question.frontend.0 as usize];
        worker.send(WorkerMessage::Answer(question.connection, self.answer(&question.bytes)));
    }

    /// Returns the word if it moves the leader and is enabled.
    fn leader_word(&self, bytes: &[u8]) -> Option<LeaderWord> {
        LeaderWord::from_bytes(bytes.get(..4)?)
            .filter(|word| self.server.config.placement.words.contains(word))
    }

    /// The first lines of the responses are ClickHouse Keeper's.
    fn move_leader(&self, word: LeaderWord) -> String {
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
        match outcome {
            Ok(()) => format!("Sent {request} to leader."),
            Err(refusal) => {
                format!("Failed to send {request} to leader.\n{} {}\n", refusal.message, refusal.remedy)
            }
        }
    }

    fn answer(&self, bytes: &[u8]) -> Vec<u8> {
        if let Some(word) = bytes.get(..4).and_then(LeaderWord::from_bytes) {
            let refusal = || {
                format!(
                    "{} is not executed because it is not in the whitelist.\nIt needs no login, so `*` does not enable it. \
                     Name it in 4lw.commands.whitelist, or use `ostler leader move`.\n",
                    word.as_str()
                )
            };
            return self.leader_word(bytes).map_or_else(refusal, |word| self.move_leader(word)).into_bytes();
        }
        let Some(word) = word_of(bytes) else {
            // Not a word: ZooKeeper reads the bytes as a length and closes the connection.
            return Vec::new();
        };
        if !self.server.config.words.allows(word) {
            return four_letter::not_whitelisted(word).into_bytes();
        }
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
        self.text(word).into_bytes()
    }

    /// Returns the reason for not serving, and the notes that `srvr` would lose.
    fn reason(&self) -> String {
        let (metrics, reason) = (&self.server.metrics, Unavailability::of(&self.server).reason);
        let trouble =
            metrics.trouble().map(|trouble| trouble.to_string()).filter(|trouble| *trouble != reason);
        trouble
            .into_iter()
            .chain(metrics.lines_notice())
            .fold(reason, |all, note| format!("{all}. Also, {note}"))
    }

    fn text(&self, word: Word) -> String {
        let server = &*self.server;
        if word.needs_serving() && server.metrics.mode().is_none() {
            return match word {
                Word::Srvr => four_letter::not_serving_because(self.reason()),
                _ => four_letter::not_serving(server.metrics.full_log()),
            };
        }
        match word {
            Word::Conf => {
                let ports = [server.client_port, server.secure_port];
                four_letter::conf(&server.config, ports, &server.data_sizes(), &server.membership())
            }
            Word::Cons => four_letter::cons(&server.connections()),
            Word::Crst => four_letter::CONNECTION_STATS_RESET.to_owned(),
            Word::Dirs => four_letter::dirs(&server.data_sizes()),
            Word::Dump => four_letter::dump(server.dump()),
            Word::Envi => four_letter::envi(&Environment::of_this_process(), Memory::now()),
            Word::Gtmk | Word::Stmk => four_letter::trace_mask(server.trace_mask.load(Ordering::Relaxed)),
            Word::Hash => four_letter::hash(&server.digests()),
            Word::Isro => four_letter::isro(server.metrics.mode()).to_owned(),
            Word::Mntr => four_letter::mntr(&server.metrics.table()),
            Word::Path => four_letter::path(server.query_workers(WorkerMessage::Paths).into_iter().flatten()),
            Word::Ruok => four_letter::IMOK.to_owned(),
            Word::Srst => four_letter::SERVER_STATS_RESET.to_owned(),
            Word::Srvr => four_letter::srvr(&server.metrics.server()),
            Word::Stat => four_letter::stat(&server.metrics.server(), &server.connections()),
            Word::Wcha => {
                let mut by_path: BTreeMap<String, BTreeMap<SessionId, Modes>> = BTreeMap::new();
                for WatchInfo { path, session, modes } in server.watches() {
                    by_path.entry(path).or_default().insert(session, modes);
                }
                four_letter::wcha(by_path)
            }
            Word::Wchc => {
                let mut by_session: BTreeMap<SessionId, Vec<String>> = BTreeMap::new();
                for (session, path) in server.data_watches() {
                    by_session.entry(session).or_default().push(path);
                }
                four_letter::wchc(by_session)
            }
            Word::Wchp => {
                let mut by_path: BTreeMap<String, Vec<SessionId>> = BTreeMap::new();
                for (session, path) in server.data_watches() {
                    by_path.entry(path).or_default().push(session);
                }
                four_letter::wchp(by_path)
            }
            Word::Wchs => four_letter::wchs(server.watch_totals()),
        }
    }
}

fn word_of(bytes: &[u8]) -> Option<Word> {
    Word::from_bytes(*bytes.first_chunk()?)
}

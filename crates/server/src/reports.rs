//! Answers four-letter words: `facts` gathers what is true, and `words` turns it into text.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Receiver;

use ostler_engine::{ConnToken, FrontendId, Modes, WatchFacts};
use ostler_types::SessionId;

use crate::facts::Facts;
use crate::words::{self, Effect, Environment, Memory, Word};
use crate::worker::WorkerMessage;

/// A four-letter word somebody sent.
pub(crate) struct Question {
    pub(crate) frontend: FrontendId,
    pub(crate) connection: ConnToken,
    pub(crate) bytes: Vec<u8>,
}

pub(crate) struct Reporter {
    pub(crate) facts: Arc<Facts>,
}

impl Reporter {
    /// Answers until every worker is gone.
    pub(crate) fn run(&self, questions: &Receiver<Question>) {
        for question in questions {
            let text = self.answer(&question.bytes);
            let worker = &self.facts.workers[question.frontend.0 as usize];
            worker.send(WorkerMessage::Answer(question.connection, text));
        }
    }

    fn answer(&self, bytes: &[u8]) -> Vec<u8> {
        let Some(word) = bytes.first_chunk().and_then(|four| Word::from_bytes(*four)) else {
            // Not a word: ZooKeeper takes it for a length and closes.
            return Vec::new();
        };
        if !self.facts.config.words.allows(word) {
            return words::not_whitelisted(word).into_bytes();
        }
        match word.effect() {
            Effect::None => {}
            Effect::ResetConnections => self.facts.reset_connections(),
            Effect::ResetServer => self.facts.reset_server(),
            Effect::SetTraceMask => {
                if let Some(mask) = bytes.get(4..).and_then(|rest| rest.first_chunk()) {
                    self.facts.trace_mask.store(i64::from_be_bytes(*mask), Ordering::Relaxed);
                }
            }
        }
        self.text(word).into_bytes()
    }

    fn text(&self, word: Word) -> String {
        let facts = &*self.facts;
        if word.needs_serving() && facts.metrics.mode().is_none() {
            return words::not_serving(facts.metrics.trouble());
        }
        match word {
            Word::Conf => {
                let ports = [facts.client_port, facts.secure_port];
                words::conf(&facts.config, ports, &facts.data_sizes(), &facts.membership())
            }
            Word::Cons => words::cons(&facts.connections()),
            Word::Crst => words::CONNECTION_STATS_RESET.to_owned(),
            Word::Dirs => words::dirs(&facts.data_sizes()),
            Word::Dump => words::dump(facts.dump()),
            Word::Envi => words::envi(&Environment::of_this_process(), Memory::now()),
            Word::Gtmk | Word::Stmk => words::trace_mask(facts.trace_mask.load(Ordering::Relaxed)),
            Word::Hash => words::hash(&facts.digests()),
            Word::Isro => words::isro(facts.metrics.mode()).to_owned(),
            Word::Mntr => words::mntr(&facts.metrics.table()),
            Word::Path => words::path(facts.ask_workers(WorkerMessage::Paths).into_iter().flatten()),
            Word::Ruok => words::IMOK.to_owned(),
            Word::Srst => words::SERVER_STATS_RESET.to_owned(),
            Word::Srvr => words::srvr(&facts.metrics.server()),
            Word::Stat => words::stat(&facts.metrics.server(), &facts.connections()),
            Word::Wcha => {
                let mut by_path: BTreeMap<String, BTreeMap<SessionId, Modes>> = BTreeMap::new();
                for WatchFacts { path, session, modes } in facts.watches() {
                    by_path.entry(path).or_default().insert(session, modes);
                }
                words::wcha(by_path)
            }
            Word::Wchc => {
                let mut by_session: BTreeMap<SessionId, Vec<String>> = BTreeMap::new();
                for (session, path) in facts.data_watches() {
                    by_session.entry(session).or_default().push(path);
                }
                words::wchc(by_session)
            }
            Word::Wchp => {
                let mut by_path: BTreeMap<String, Vec<SessionId>> = BTreeMap::new();
                for (session, path) in facts.data_watches() {
                    by_path.entry(path).or_default().push(session);
                }
                words::wchp(by_path)
            }
            Word::Wchs => words::wchs(facts.watch_totals()),
        }
    }
}

//! The process of a client library. It executes the commands that `compat/refusals/calls.py` describes.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::plans::plan::name;
use crate::server::file;
use crate::timeline::Timeline;
use crate::{Failure, Result};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize, Deserialize)]
pub enum Library {
    Java,
    C,
    Kazoo,
    Go,
    Node,
    Zookeeper,
    ZookeeperClient,
}

/// The command line of each library's program.
pub type Commands = BTreeMap<Library, Vec<String>>;

impl Library {
    /// Whether the library reports a disconnect when its server falls silent.
    pub fn detects_silence(self) -> bool {
        !matches!(self, Library::Node | Library::Zookeeper)
    }

    /// Builds the program with `compat/refusals/build-caller`, and returns its command line.
    pub(crate) fn build(self, script: &Path) -> Result<Vec<String>> {
        let caller = match self {
            Library::Java => "java-3.9".into(),
            Library::Kazoo => "kazoo-2.11".into(),
            _ => name(&self),
        };
        let output = file(script, Command::new(script).arg(&caller).stderr(Stdio::inherit()).output())?;
        if !output.status.success() {
            return Err(Failure::Run(format!("cannot build the program for {caller}")));
        }
        Ok(String::from_utf8_lossy(&output.stdout).lines().map(Into::into).collect())
    }
}

/// A line `SESSION.TAG TEXT` of a program's output.
pub struct Line {
    pub at: Duration,
    pub tag: String,
    pub text: String,
}

pub struct Caller {
    pub library: Library,
    child: Child,
    /// By session number. The reading thread owns them, so the channels close when the process exits.
    sessions: Weak<Mutex<Vec<UnboundedSender<Line>>>>,
}

impl Caller {
    pub fn start(library: Library, command: &[String], dir: &Path, timeline: &Timeline) -> Result<Caller> {
        let log = dir.join(format!("{}.log", name(&library)));
        let child = Command::new("setpriv")
            .args(["--pdeathsig", "KILL"])
            .args(command)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(file(&log, File::create(&log))?)
            .spawn();
        let mut child = file(Path::new("setpriv"), child)?;
        let output = BufReader::new(child.stdout.take().expect("the output is piped"));
        let (sessions, timeline) = (Arc::new(Mutex::new(Vec::new())), timeline.clone());
        let caller = Caller { library, child, sessions: Arc::downgrade(&sessions) };
        std::thread::spawn(move || {
            for line in output.lines().map_while(io::Result::ok) {
                let sessions = sessions.lock().expect("lock poisoned");
                if let Some((label, text)) = line.split_once(' ')
                    && let Some((number, tag)) = label.split_once('.')
                    && let Some(session) = number.parse().ok().and_then(|number: usize| sessions.get(number))
                {
                    // Fails if the session has ended.
                    let _ = session.send(Line { at: timeline.elapsed(), tag: tag.into(), text: text.into() });
                } else {
                    timeline.record(format!("{} prints: {line}", name(&library)));
                }
            }
        });
        Ok(caller)
    }

    /// Returns an unused session number and its lines, or `None` if the process has exited.
    pub fn add_session(&self) -> Option<(usize, UnboundedReceiver<Line>)> {
        let (sessions, (sender, lines)) = (self.sessions.upgrade()?, unbounded_channel());
        let mut sessions = sessions.lock().expect("lock poisoned");
        sessions.push(sender);
        Some((sessions.len() - 1, lines))
    }

    pub fn send(&self, session: usize, tag: usize, operation: &str, path: &str, size: usize) {
        let mut input = self.child.stdin.as_ref().expect("the input is piped");
        // Fails if the process has exited, which the reading thread detects.
        let _ = input.write_all(format!("{session}.{tag} {operation} {path} 0 {size} 0\n").as_bytes());
    }

    pub fn has_exited(&self) -> bool {
        self.sessions.strong_count() == 0
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        // Fails only if the process has already exited.
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

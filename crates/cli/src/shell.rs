//! `ostler shell`: an interactive and scriptable client for any ZooKeeper-compatible server, with a superset of zkCli's
//! commands (`docs/manual/shell.md`).
//!
//! `words` tokenizes a line, and `commands` has one module per command. A command runs against a `Session` and prints
//! through `output`; `events` prints watch events.

mod acl;
mod args;
mod commands;
mod completion;
mod contents;
mod data;
mod dump;
mod editor;
mod events;
mod exported;
mod failure;
mod import_check;
mod output;
mod request_size;
pub(crate) mod sequence_numbers;
mod session;
mod stat;
mod subtree;
mod words;
mod zkcli;

use std::io::{self, ErrorKind, IsTerminal};
use std::process::ExitCode;
use std::sync::Arc;

use tokio::runtime::{Builder, Runtime};

pub use args::ShellArgs;
pub use exported::{ExportedZnode, read_export};
pub use zkcli::with_zkcli_options;

use commands::Line;
use editor::{Editor, PromptInput};
use events::Events;
use failure::{Failure, Result, Status};
use session::Session;

use crate::{terminal, text_file};

/// Runs the given command, or the commands on standard input, or a prompt.
///
/// The exit status is that of the last command; `ostler shell --help` lists them.
pub fn run(args: &ShellArgs) -> ExitCode {
    // The client runs on its own thread, so that heartbeats continue while this thread waits for input.
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let started = runtime
        .map_err(|error| Failure::Message(format!("cannot start: {error}")))
        .and_then(|runtime| Ok(Shell { session: runtime.block_on(Session::new(args))?, runtime }));
    let status = match started {
        Ok(mut shell) => {
            let status = shell.run(args);
            shell.runtime.block_on(shell.session.close());
            status
        }
        Err(failure) => report(&failure, args.json, false),
    };
    ExitCode::from(status as u8)
}

struct Shell {
    session: Session,
    runtime: Runtime,
}

impl Shell {
    fn run(&mut self, args: &ShellArgs) -> Status {
        let command = args.command();
        if command.is_empty() && io::stdin().is_terminal() {
            return self.run_interactive();
        }
        // Reject an invalid command before connecting.
        let line = match command.is_empty() {
            true => None,
            false => match Line::parse(&command) {
                Ok(line) => Some(line),
                Err(failure) => return self.report(&failure),
            },
        };
        if let Err(failure) = self.interruptible(async |session| session.connect().await) {
            return self.report(&failure);
        }
        match line {
            Some(line) => self.execute(&line),
            None => self.read_script(args),
        }
    }

    /// Runs the commands on standard input.
    fn read_script(&mut self, args: &ShellArgs) -> Status {
        self.runtime.spawn(self.session.events.clone().print(self.session.out.format, to_stdout));
        self.runtime.spawn(end_if_idle(self.session.events.clone()));
        let mut status = Status::Success;
        for line in std::iter::from_fn(|| text_file::line(io::stdin().lock()).transpose()) {
            status = match line {
                Ok(line) => {
                    if args.echo && !line.trim().is_empty() {
                        terminal::print_error_unwrapped(&format!("> {line}\n"));
                    }
                    self.run_line(&line).unwrap_or(status)
                }
                Err(error) => {
                    self.session.should_exit = true;
                    self.report(&Failure::Message(format!("cannot read the commands: {error}")))
                }
            };
            let is_enough = args.stop_on_error && status != Status::Success;
            if self.session.should_exit || is_enough || status == Status::Interrupted {
                break;
            }
        }
        status
    }

    /// Runs the interactive prompt.
    fn run_interactive(&mut self) -> Status {
        let mut editor = match Editor::new(self.runtime.handle(), self.session.out.format) {
            Ok(editor) => editor,
            Err(error) => {
                return self.report(&Failure::Message(format!("cannot use the terminal: {error}")));
            }
        };
        let printer = editor.printer();
        self.session.announce = Some(Arc::new(printer.clone()));
        self.runtime.spawn(self.session.events.clone().print(self.session.out.format, printer));
        eprintln!("Connecting to {}; `help` lists the commands, Ctrl-D exits", self.session.servers);
        if let Err(failure) = self.interruptible(async |session| session.connect().await) {
            self.report(&failure);
        }
        let mut status = Status::Success;
        while !self.session.should_exit {
            match editor.read(&self.session.prompt(), self.session.client().ok()) {
                Ok(PromptInput::Line(line)) => status = self.run_line(&line).unwrap_or(status),
                Ok(PromptInput::Nothing) => {}
                Ok(PromptInput::End) => break,
                Err(error) => {
                    return self.report(&Failure::Message(format!("cannot read the terminal: {error}")));
                }
            }
        }
        status
    }

    /// Parses and runs one line. Returns `None` for an empty line.
    fn run_line(&mut self, line: &str) -> Option<Status> {
        let words = match words::split(line) {
            Ok(words) if words.is_empty() => return None,
            words => words,
        };
        self.session.history.push(line.trim().to_owned());
        let line = words.and_then(|words| Line::parse(&words));
        self.session.events.hold();
        let status = match line {
            Ok(line) => self.execute(&line),
            Err(failure) => self.report(&failure),
        };
        self.session.events.release(self.session.out.format, to_stdout);
        Some(status)
    }

    fn execute(&mut self, line: &Line) -> Status {
        let json = self.session.out.format.json;
        self.session.out.format.json |= line.json;
        let done = self.interruptible(async |session| {
            let waiting = session.report_if_disconnected();
            tokio::select! {
                done = line.command.run(session) => done,
                never = waiting => match never {},
            }
        });
        // Results found before the failure are printed too.
        let flushed = self.session.out.flush().map_err(Failure::from);
        let status = match done.and(flushed) {
            Ok(()) => Status::Success,
            Err(failure) => self.report(&failure),
        };
        self.session.out.format.json = json;
        status
    }

    /// Runs `work` so that SIGINT cancels it instead of exiting the shell.
    fn interruptible(&mut self, work: impl AsyncFnOnce(&mut Session) -> Result<()>) -> Result<()> {
        let Shell { session, runtime } = self;
        runtime.block_on(async {
            tokio::select! {
                done = work(session) => done,
                _ = tokio::signal::ctrl_c() => Err(Failure::Interrupted),
            }
        })
    }

    fn report(&mut self, failure: &Failure) -> Status {
        // Standard output was closed by its reader.
        if matches!(failure, Failure::Output(error) if error.kind() == ErrorKind::BrokenPipe) {
            self.session.should_exit = true;
            return Status::Success;
        }
        // Add advice only on a terminal: scripts get exactly zkCli's messages.
        report(failure, self.session.out.format.json, io::stderr().is_terminal())
    }
}

/// Prints the error on standard error.
fn report(failure: &Failure, json: bool, with_advice: bool) -> Status {
    match failure {
        Failure::No => {}
        // The terminal has shown ^C.
        Failure::Interrupted => eprintln!(),
        Failure::Parse(error) if !json || error.exit_code() == 0 => {
            if !terminal::print_if_too_wide(error) {
                // Help goes to standard output. A failure to print it cannot be reported anywhere.
                let _ = error.print();
            }
        }
        _ if json => eprintln!("{}", failure.to_json()),
        _ => {
            eprintln!("{failure}");
            if let Some(advice) = failure.advice().filter(|_| with_advice) {
                eprintln!("  {advice}");
            }
        }
    }
    failure.status()
}

/// Exits on SIGINT while the shell waits for input. Needed because the commands' signal handler replaces the default
/// action.
async fn end_if_idle(events: Events) {
    while tokio::signal::ctrl_c().await.is_ok() {
        if !events.are_held() {
            std::process::exit(Status::Interrupted as i32);
        }
    }
}

fn to_stdout(text: String) {
    // The next command detects a closed standard output.
    let _ = terminal::print_styled(&text);
}

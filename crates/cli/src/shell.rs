//! `ostler shell`: znodes by hand and from scripts, on any server that speaks ZooKeeper's protocol, with zkCli's commands
//! and more (`docs/manual/shell.md`).
//!
//! `words` splits a line, `commands` has a file for each command, and a command acts on a `Session`. It
//! prints through `output`; watches speak through `events`.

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
mod output;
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
use editor::{Editor, Typed};
use events::Events;
use failure::{Failure, Result, Status};
use session::Session;

/// Runs the given command, or the commands on standard input, or a prompt.
///
/// The exit status is that of the last command; `ostler shell --help` lists them.
pub fn run(args: &ShellArgs) -> ExitCode {
    let started = Session::new(args).and_then(|session| {
        // The client runs on its own thread, so that heartbeats go on while this thread waits for a line.
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.map_err(|error| Failure::Message(format!("cannot start: {error}")))?;
        Ok(Shell { session, runtime })
    });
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
            return self.converse();
        }
        // A wrong command is refused before any server is asked.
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

    /// Commands from standard input.
    fn read_script(&mut self, args: &ShellArgs) -> Status {
        self.runtime.spawn(self.session.events.clone().print(self.session.out.look, to_stdout));
        self.runtime.spawn(end_if_idle(self.session.events.clone()));
        let mut status = Status::Success;
        for line in io::stdin().lines() {
            status = match line {
                Ok(line) => {
                    if args.echo && !line.trim().is_empty() {
                        eprintln!("> {line}");
                    }
                    self.type_in(&line).unwrap_or(status)
                }
                Err(error) => {
                    self.session.is_over = true;
                    self.report(&Failure::Message(format!("cannot read the commands: {error}")))
                }
            };
            let is_enough = args.stop_on_error && status != Status::Success;
            if self.session.is_over || is_enough || status == Status::Interrupted {
                break;
            }
        }
        status
    }

    /// Commands from a person.
    fn converse(&mut self) -> Status {
        let mut editor = match Editor::new(self.runtime.handle(), self.session.out.look) {
            Ok(editor) => editor,
            Err(error) => {
                return self.report(&Failure::Message(format!("cannot use the terminal: {error}")));
            }
        };
        let printer = editor.printer();
        self.session.announce = Some(Arc::new(printer.clone()));
        self.runtime.spawn(self.session.events.clone().print(self.session.out.look, printer));
        eprintln!("Connecting to {}; `help` lists the commands, Ctrl-D leaves", self.session.servers);
        if let Err(failure) = self.interruptible(async |session| session.connect().await) {
            self.report(&failure);
        }
        let mut status = Status::Success;
        while !self.session.is_over {
            match editor.read(&self.session.prompt(), self.session.client().ok()) {
                Ok(Typed::Line(line)) => status = self.type_in(&line).unwrap_or(status),
                Ok(Typed::Nothing) => {}
                Ok(Typed::End) => break,
                Err(error) => {
                    return self.report(&Failure::Message(format!("cannot read the terminal: {error}")));
                }
            }
        }
        status
    }

    /// Carries out a line. An empty line does nothing.
    fn type_in(&mut self, line: &str) -> Option<Status> {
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
        self.session.events.release(self.session.out.look, to_stdout);
        Some(status)
    }

    fn execute(&mut self, line: &Line) -> Status {
        let json = self.session.out.look.json;
        self.session.out.look.json |= line.json;
        let done = self.interruptible(async |session| {
            let waiting = session.complain_if_disconnected();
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
        self.session.out.look.json = json;
        status
    }

    /// Lets SIGINT end a command, and not the shell.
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
        // The reader of standard output has gone.
        if matches!(failure, Failure::Output(error) if error.kind() == ErrorKind::BrokenPipe) {
            self.session.is_over = true;
            return Status::Success;
        }
        // Scripts that collect errors get exactly zkCli's words.
        report(failure, self.session.out.look.json, io::stderr().is_terminal())
    }
}

/// Prints the error on standard error.
fn report(failure: &Failure, json: bool, with_advice: bool) -> Status {
    match failure {
        Failure::No => {}
        // The terminal has shown ^C.
        Failure::Interrupted => eprintln!(),
        Failure::Parse(error) if !json || error.exit_code() == 0 => {
            // Help goes to standard output. A failure to print it cannot be reported anywhere.
            let _ = error.print();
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

/// Ends the program at SIGINT while it waits for a line, which nothing else could end then: the signal no longer does so by
/// itself once commands listen to it.
async fn end_if_idle(events: Events) {
    while tokio::signal::ctrl_c().await.is_ok() {
        if !events.are_held() {
            std::process::exit(Status::Interrupted as i32);
        }
    }
}

fn to_stdout(text: String) {
    // The next command notices that the reader has gone.
    let _ = crate::terminal::print_styled(&text);
}

//! The tasks of a program, written as a user would write them.

pub(super) mod holder;
mod requests;
mod watchers;

use std::time::Duration;

use ostler_client::{Chroot, Client, Options, ServerAddress};

use super::program_log::{Note, ProgramLog};
use super::system::System;

/// The root of the programs' znodes, as a chroot.
pub(crate) const ROOT: &str = "/app";
/// Registers, which all programs write.
const REGISTERS: [&str; 3] = ["/r0", "/r1", "/r2"];
/// Parents of znodes that are repeatedly created and deleted.
const SEQUENCE: &str = "/seq";
const NAMES: &str = "/names";
const MEMBERS: &str = "/members";
/// A znode that only the holder of the lock writes.
const FENCED: &str = "/fenced";
/// The same path without the chroot.
pub(crate) const FENCED_AT_SERVERS: &str = "/app/fenced";
/// Length of a generic pause.
const PAUSE: Duration = Duration::from_millis(100);

/// Client settings of a program.
#[derive(Clone, Debug)]
pub(super) struct Settings {
    /// Unique number of the program.
    pub(super) number: usize,
    pub(super) servers: Vec<ServerAddress>,
    pub(super) session_timeout: Duration,
    pub(super) has_successors: bool,
    /// Whether the client queries the outcomes of writes in doubt.
    pub(super) asks: bool,
    pub(super) max_request_bytes: usize,
}

/// Returns a path with the chroot prepended.
fn full(path: &str) -> String {
    format!("{ROOT}{path}")
}

/// Runs the program, starting a new client whenever the previous one ends.
pub(super) async fn run(settings: Settings, system: System, program_log: ProgramLog) {
    let chroot = Chroot::new(ROOT).expect("it is a path");
    loop {
        program_log.next_client(settings.asks);
        let successions = program_log.clone();
        let options = Options::new()
            .session_timeout(settings.session_timeout)
            .successor(settings.has_successors)
            .exactly_once(settings.asks)
            .on_succession(move |succession| {
                successions.note(Note::Succeeded(Box::new(succession.clone())));
            })
            .max_request_bytes(settings.max_request_bytes)
            .transport(system.clone())
            .clock(system.clone())
            .metrics(program_log.clone())
            .seed(program_log.random().number());
        let client = options.start_with(settings.servers.clone(), chroot.clone());
        if prepare(&client, &program_log).await.is_ok() {
            // At most one of them may wait for the client's status: tokio wakes waiting tasks in random order.
            let tasks = [
                tokio::spawn(holder::hold(client.clone(), program_log.clone())),
                tokio::spawn(watchers::watch_once(client.clone(), program_log.clone())),
                tokio::spawn(watchers::watch_all(client.clone(), program_log.clone())),
                tokio::spawn(register(client.clone(), program_log.clone(), settings.number)),
                tokio::spawn(requests::ask(client, program_log.clone())),
            ];
            for task in tasks {
                task.await.expect("tasks neither panic nor are cancelled");
            }
        }
    }
}

/// Waits until the program may start new work. Returns false if its client has ended.
async fn is_wanted(client: &Client, program_log: &ProgramLog) -> bool {
    while !is_over(client) {
        if !program_log.is_quiet() {
            return true;
        }
        tokio::time::sleep(PAUSE).await;
    }
    false
}

/// Returns whether this client has ended for good.
fn is_over(client: &Client) -> bool {
    client.status().borrow().is_final
}

/// Creates the shared znodes. Fails if the client has ended.
async fn prepare(client: &Client, program_log: &ProgramLog) -> Result<(), ()> {
    let _busy = program_log.busy();
    for path in ["/", SEQUENCE, NAMES, MEMBERS, FENCED].into_iter().chain(REGISTERS) {
        while client.ensure_path(path).await.is_err() {
            if is_over(client) {
                return Err(());
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
    Ok(())
}

/// Registers an ephemeral membership znode in every session.
async fn register(client: Client, program_log: ProgramLog, number: usize) {
    let path = format!("{MEMBERS}/{number}");
    while !is_over(&client) {
        let registered = {
            let _busy = program_log.busy();
            client.create_registered(&path, b"", None).await
        };
        match registered {
            Ok((registration, _)) => {
                program_log.note(Note::Registered(full(&path)));
                while !is_over(&client) {
                    tokio::time::sleep(PAUSE * 10).await;
                }
                drop(registration);
            }
            // An ephemeral of this program's previous session may still exist. It is deleted when that session ends.
            Err(_) => tokio::time::sleep(PAUSE * 5).await,
        }
    }
}

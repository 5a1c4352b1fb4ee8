//! Measures a million connected sessions on one frontend, in virtual time and without sockets. Each has an ephemeral znode, watches it,
//! and sends a heartbeat every 10 s. It needs Linux, for the resident memory and the CPU time.
//!
//! `cargo bench -p ostler-engine --bench connected`

mod standalone;

use std::time::Duration;

use ostler_engine::{ConnId, ConnectionEnd};
use ostler_tree::Settings;
use ostler_types::time::Millis;
use ostler_types::{Perms, Xid};
use ostler_wire::{AclEntry, Create, CreateForm, Request};
use standalone::{Standalone, TIMEOUT_MS, connect_request};

const SESSIONS: usize = 1_000_000;
/// An iteration of the event loop, in which the sessions of one group act.
const STEP_MS: Millis = Millis(10);
const GROUPS: usize = (TIMEOUT_MS.get() / 3 / STEP_MS.get()) as usize;
const STEPS_PER_TICK: usize = 5;
const EPHEMERAL: i32 = 1;

fn resident_kib() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").expect("this is Linux");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("it has this line");
    line.trim().trim_end_matches(" kB").parse().expect("it is a number")
}

fn cpu_time() -> Duration {
    let stat = std::fs::read_to_string("/proc/thread-self/schedstat").expect("this is Linux");
    Duration::from_nanos(
        stat.split(' ').next().and_then(|ns| ns.parse().ok()).expect("it starts with a number"),
    )
}

fn open(server: &mut Standalone, number: usize) -> ConnId {
    let (path, mut bytes) = (format!("/{number:07}"), connect_request());
    let acl =
        Some(vec![AclEntry { perms: Perms::ALL, scheme: Some("world".into()), id: Some("anyone".into()) }]);
    let create =
        Create { form: CreateForm::Create, path: (&*path).into(), data: None, acl, flags: EPHEMERAL };
    Request::Create(create).encode(Xid(1), &mut bytes);
    Request::Exists { path: (&*path).into(), watch: true }.encode(Xid(2), &mut bytes);
    let id = server.frontend.open(([10, 0, (number >> 16) as u8, 1], number as u16).into(), server.now);
    server.frontend.receive(id, &bytes, server.now);
    id
}

/// Runs the event loop for `rounds` of all groups, and prints a row.
fn measure(server: &mut Standalone, phase: &str, rounds: usize, mut act: impl FnMut(&mut Standalone, usize)) {
    let (began, mut slowest) = (cpu_time(), Duration::ZERO);
    for step in 0..rounds * GROUPS {
        let step_began = cpu_time();
        server.now += STEP_MS;
        act(server, step % GROUPS);
        if step % STEPS_PER_TICK == 0 {
            server.core.tick(server.now);
        }
        // The frontend does a bounded amount of work in each iteration, and is due at once while more is left.
        loop {
            while server.decide() {}
            server.frontend.process_inbox(server.now);
            server.answer();
            if server.frontend.next_deadline() > server.now {
                break;
            }
        }
        slowest = slowest.max(cpu_time() - step_began);
    }
    let (seconds, virtual_seconds) =
        ((cpu_time() - began).as_secs_f64(), rounds as u64 * TIMEOUT_MS.get() / 3_000);
    let kib = resident_kib() as f64 / SESSIONS as f64;
    println!("| {phase} | {virtual_seconds} | {seconds:.1} | {} | {kib:.2} |", slowest.as_millis());
}

fn main() {
    // `cargo test --benches` runs this without the argument.
    if !std::env::args().any(|argument| argument == "--bench") {
        return;
    }
    let (server, mut groups) = (&mut Standalone::new(Settings::EXPIRY_EVIDENCE), Vec::<Vec<ConnId>>::new());
    let (size, mut ping) = (SESSIONS / GROUPS, Vec::new());
    Request::Ping.encode(Xid::PING, &mut ping);
    println!(
        "| phase | duration, s | CPU time, s | slowest step, ms | KiB for each session |\n|---|--:|--:|--:|--:|"
    );
    measure(server, "they open", 1, |server, group| {
        groups.push((0..size).map(|at| open(server, group * size + at)).collect());
    });
    measure(server, "they idle", 6, |server, group| {
        groups[group].iter().for_each(|&id| server.frontend.receive(id, &ping, server.now));
    });
    assert_eq!(server.state.read().sessions().len(), SESSIONS);
    assert_eq!(server.frontend.watch_table().count(), SESSIONS);
    measure(server, "they disconnect", 1, |server, group| {
        groups[group]
            .iter()
            .for_each(|&id| _ = server.frontend.remove(id, ConnectionEnd::PeerClosed, server.now));
    });
    measure(server, "they expire", 3, |_, _| ());
    assert_eq!(server.state.read().sessions().len(), 0);
}

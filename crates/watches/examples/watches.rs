//! Measures the memory of a watch, the time to set, fire and remove it, and the longest single operation.
//!
//! `cargo run --release -p ostler-watches --example watches [ORDER SESSIONS PATHS TABLES]` (Linux: reads the process's
//! resident size from /proc). A server has one table for each I/O thread. The orders are:
//!
//! * `by-session`, `by-path`, `random`: every session watches every path.
//! * `sparse`: every path has one watcher.
//! * `small`: like `by-path`, repeated, and only the times are printed.

use std::time::{Duration, Instant};

use ostler_types::EventType;
use ostler_watches::{ConnId, Modes, WatchTable};

const CASES: [&str; 9] = [
    "by-session 5000 20000 8",
    "by-path 5000 20000 8",
    "random 5000 20000 8",
    "sparse 100 1000000 1",
    "sparse 100 10000000 1",
    "small 1 1000 1",
    "small 3 1000 1",
    "small 30 100 1",
    "small 1000 10 1",
];
/// A prime above any number of watches, so that its multiples visit each of them once.
const STRIDE: u64 = 2_654_435_761;

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let [order, sessions, paths, tables] = &arguments[..] {
        let [sessions, paths, tables] = [sessions, paths, tables].map(|it| it.parse().expect("a number"));
        print!("{}: ", arguments.join(" "));
        let server = Server::new(sessions, paths, tables);
        return if order == "small" { measure_small(server) } else { measure(server, order) };
    }
    // Run each case in its own process, because memory freed by one case would hide the next one's usage.
    let program = std::env::current_exe().expect("the path of this program");
    for case in CASES {
        let status = std::process::Command::new(&program).args(case.split(' ')).status();
        assert!(status.expect("this program starts").success());
    }
}

fn measure(mut server: Server, order: &str) {
    let (sessions, paths) = (server.sessions, server.paths);
    let watches = if order == "sparse" { paths } else { sessions * paths };
    let before = status_bytes("VmRSS:");
    let peak = || (status_bytes("VmHWM:") - before) as f64;
    let mut setting = Stopwatch::start();
    for number in 0..watches {
        let (session, path) = match order {
            "by-session" => (number / paths, number % paths),
            "by-path" => (number % sessions, number / sessions),
            "random" => (number * STRIDE % watches / paths, number * STRIDE % watches % paths),
            "sparse" => (number % sessions, number),
            _ => panic!("unknown order"),
        };
        server.set(session, path);
        if number % 16 == 0 {
            setting.lap();
        }
    }
    let (set_ns, filled) = (setting.ns_each(watches), peak());
    assert_eq!(server.tables.iter().map(WatchTable::count).sum::<usize>() as u64, watches);
    let estimate: usize = server.tables.iter().map(WatchTable::bytes).sum();

    // Churn: a tenth of the paths fire and a tenth of the sessions are replaced.
    let watchers = |path| if order == "sparse" { path % sessions..path % sessions + 1 } else { 0..sessions };
    let mut firing = Stopwatch::start();
    for path in (0..paths).step_by(10) {
        firing.skip();
        server.fire(path);
        firing.lap();
        watchers(path).rev().for_each(|session| server.set(session, path));
    }
    for session in (0..sessions).step_by(10) {
        server.close(session);
        server.sweep(&mut Stopwatch::start());
        let (first, step) = if order == "sparse" { (session, sessions) } else { (0, 1) };
        (first..paths).step_by(step as usize).for_each(|path| server.set(session, path));
    }
    let churned = peak();

    let mut removing = Stopwatch::start();
    (0..sessions).for_each(|session| server.close(session));
    let closing = removing.lap();
    removing.longest = Duration::ZERO;
    server.sweep(&mut removing);
    let each = |bytes| bytes / watches as f64;
    println!(
        "{:.1} bytes a watch (estimate {:.1}), {:.1} after churn ({:.0} MiB); set {set_ns:.0} ns, remove {:.0} ns; \
         longest: 16 sets {:.1?}, event {:.1?}, closing all sessions {closing:.1?}, sweep {:.1?}",
        each(filled),
        each(estimate as f64),
        each(churned),
        churned / f64::from(1 << 20),
        removing.ns_each(watches),
        setting.longest,
        firing.longest,
        removing.longest,
    );
}

/// Prints the times of the fastest round, which other processes have disturbed least.
fn measure_small(mut server: Server) {
    let (sessions, paths) = (server.sessions, server.paths);
    let fill = |server: &mut Server| {
        (0..sessions * paths).for_each(|number| server.set(number % sessions, number / sessions));
    };
    let mut least = [Duration::MAX; 3];
    for _ in 0..300 {
        let mut stopwatch = Stopwatch::start();
        fill(&mut server);
        let setting = stopwatch.lap();
        (0..paths).for_each(|path| server.fire(path));
        let firing = stopwatch.lap();
        fill(&mut server);
        stopwatch.skip();
        (0..sessions).for_each(|session| server.close(session));
        server.sweep(&mut Stopwatch::start());
        let times = [setting, firing, stopwatch.lap()];
        least = [0, 1, 2].map(|at| least[at].min(times[at]));
    }
    let [set, fire, remove] = least.map(|time| time.as_nanos() as f64 / (sessions * paths) as f64);
    println!("set {set:.0} ns, fire {fire:.0} ns, remove {remove:.0} ns");
}

struct Server {
    sessions: u64,
    paths: u64,
    tables: Vec<WatchTable>,
    /// All paths, each [`PATH_BYTES`] long.
    text: String,
    notified: Vec<ConnId>,
}

const PATH_BYTES: usize = "/directory-000000/0000000000".len();

fn path_in(text: &str, number: u64) -> &str {
    &text[number as usize * PATH_BYTES..][..PATH_BYTES]
}

impl Server {
    fn new(sessions: u64, paths: u64, tables: u64) -> Server {
        let mut text = String::with_capacity(paths as usize * PATH_BYTES);
        text.extend((0..paths).map(|number| format!("/directory-{:06}/{number:010}", number / 1_000)));
        let tables = (0..tables).map(|_| WatchTable::default()).collect();
        Server { sessions, paths, tables, text, notified: Vec::new() }
    }

    fn connection(&self, session: u64) -> (usize, ConnId) {
        let tables = self.tables.len() as u32;
        ((session as u32 % tables) as usize, ConnId(session as u32 / tables))
    }

    fn set(&mut self, session: u64, path: u64) {
        let (table, connection) = self.connection(session);
        self.tables[table].add(connection, path_in(&self.text, path), Modes::DATA);
    }

    fn fire(&mut self, path: u64) {
        self.notified.clear();
        for table in &mut self.tables {
            table.trigger(EventType::NodeDataChanged, path_in(&self.text, path), &mut self.notified);
        }
        assert!(!self.notified.is_empty());
    }

    fn close(&mut self, session: u64) {
        let (table, connection) = self.connection(session);
        self.tables[table].remove_connection(connection);
    }

    fn sweep(&mut self, stopwatch: &mut Stopwatch) {
        for table in &mut self.tables {
            while !table.is_swept() {
                table.sweep();
                stopwatch.lap();
            }
        }
    }
}

struct Stopwatch {
    start: Instant,
    lap_start: Instant,
    longest: Duration,
}

impl Stopwatch {
    fn start() -> Stopwatch {
        Stopwatch { start: Instant::now(), lap_start: Instant::now(), longest: Duration::ZERO }
    }

    fn lap(&mut self) -> Duration {
        let now = Instant::now();
        let lap = now - std::mem::replace(&mut self.lap_start, now);
        self.longest = self.longest.max(lap);
        lap
    }

    fn skip(&mut self) {
        self.lap_start = Instant::now();
    }

    fn ns_each(&self, count: u64) -> f64 {
        self.start.elapsed().as_nanos() as f64 / count as f64
    }
}

fn status_bytes(key: &str) -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("needs Linux");
    let line = status.lines().find_map(|line| line.strip_prefix(key)).expect("proc(5)");
    line.trim_end_matches("kB").trim().parse::<u64>().expect("proc(5)") << 10
}

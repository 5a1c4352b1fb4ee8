//! Three servers whose containers are full answer every route, word and command, restart, and refill an empty disk.
//!
//! A seed chooses the shape of the data and the limit. `MEMORY_SEEDS=FIRST..END` replaces the fixed seeds.

use std::ops::Range;

use ostler_client::connection::{Client, Error};
use ostler_server::config::{Overrides, Word, standalone_default};
use ostler_types::{CreateMode, ErrorCode, Perms, SessionId, open_acl};
use ostler_wire::multi::WriteOp;
use ostler_wire::{AclEntry, Create, CreateForm, Request};

use crate::container::Container;
use crate::ensemble::{Ensemble, HTTP};
use crate::http;
use crate::server::{block_on, subcommands, text, wait_for};

const SERVERS: [u8; 3] = [1, 2, 3];
/// ACLs, ephemerals, watches and churn.
const FIXED_SEEDS: &str = "2..6";
/// The fixed seeds have the first. In the smallest, the test build of a command cannot even start beside a full server.
const LIMITS_MIB: [u64; 5] = [128, 64, 256, 512, 1_024];
/// Requests in a multi, or in flight.
const BATCH: usize = 200;
static VALUE: [u8; 3_000] = [b'x'; 3_000];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    Wide,
    Deep,
    Acls,
    Ephemerals,
    Watches,
    Churn,
}

const SHAPES: [Shape; 6] =
    [Shape::Wide, Shape::Deep, Shape::Acls, Shape::Ephemerals, Shape::Watches, Shape::Churn];

/// The arguments of every command that reads a running server or its files. The others have none.
const COMMANDS: &[(&str, &[&str])] = &[
    ("bench", &[]),
    ("check", &["DATA"]),
    ("completions", &[]),
    ("config", &["SERVER"]),
    ("dev", &[]),
    ("drain", &[]),
    ("drill", &[]),
    ("events", &["SERVER --auth-file AUTH"]),
    ("export-zookeeper", &[]),
    ("import-zookeeper", &[]),
    ("kubernetes", &[]),
    ("leader", &["--server SERVER"]),
    ("man", &[]),
    ("members", &["SERVER"]),
    ("move", &[]),
    ("proxy", &[]),
    ("rebalance", &["SERVER --dry-run --auth-file AUTH"]),
    ("reconfig", &[]),
    ("recover", &[]),
    ("serve", &[]),
    ("session", &["list SERVER --auth-file AUTH", "explain SESSION --server SERVER --auth-file AUTH"]),
    ("shell", &["SERVER ls /all", "SERVER export /all FILE"]),
    (
        "snapshot",
        &[
            "save FILE.snap SERVER --auth-file AUTH",
            "restore-subtree /all --from FILE.snap --dry-run --server SERVER --auth-file AUTH",
        ],
    ),
    ("status", &["SERVER"]),
    ("super-user", &[]),
    ("tenant", &["list SERVER --auth-file AUTH"]),
    ("tls", &[]),
    ("top", &["SERVER --count 1"]),
    ("undrain", &[]),
    ("upgrade-check", &["SERVER"]),
    ("watches", &["SERVER"]),
];

/// The data of one seed.
struct Filler {
    client: Client,
    shape: Shape,
    /// The parent of most znodes, whose name has a length of the seed's choice.
    parent: String,
    value_bytes: usize,
    /// The number of the next znode.
    next: usize,
}

impl Filler {
    fn create(&self, number: usize) -> WriteOp<'static> {
        let mut acl =
            vec![AclEntry { perms: Perms::ALL, scheme: Some("world".into()), id: Some("anyone".into()) }];
        if self.shape == Shape::Acls {
            let id = Some(format!("user-{number}:hash").into());
            acl.push(AclEntry { perms: Perms::READ, scheme: Some("digest".into()), id });
        }
        let path = match self.shape {
            Shape::Deep => format!("{}/{}{}", self.parent, number / 20, "/d".repeat(number % 20)),
            _ => format!("{}/{number}", self.parent),
        };
        let (data, flags) = (Some(&VALUE[..self.value_bytes]), i32::from(self.shape == Shape::Ephemerals));
        WriteOp::Create(Create { form: CreateForm::Create, path: path.into(), data, acl: Some(acl), flags })
    }

    async fn add(&self, numbers: Range<usize>) -> Result<(), Error> {
        if self.shape != Shape::Watches {
            return self.client.multi(numbers.map(|number| self.create(number)).collect()).await.map(drop);
        }
        let mut replies = Vec::new();
        for number in numbers {
            let path = format!("{}/{number:0>100}", self.parent).into();
            replies.push(self.client.start(&Request::Exists { path, watch: true }).await);
        }
        for reply in replies {
            match reply.await {
                Err(error) if error.code() != Some(ErrorCode::NoNode) => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Adds znodes or watches until the servers refuse, and returns their numbers.
    async fn fill(&mut self) -> Range<usize> {
        let first = self.next;
        loop {
            match self.add(self.next..self.next + BATCH).await {
                Ok(()) => self.next += BATCH,
                Err(error) if error.code() == Some(ErrorCode::ThrottledOp) => return first..self.next,
                Err(error) => panic!("{error}"),
            }
        }
    }

    /// Leaves a tenth of the znodes of several sizes.
    async fn churn(&mut self) {
        for value_bytes in [700, 2_000, 300] {
            let doomed = Vec::from_iter(self.fill().await.filter(|number| number % 10 > 0));
            for numbers in doomed.chunks(BATCH) {
                let delete = |number| WriteOp::Delete {
                    path: format!("{}/{number}", self.parent).into(),
                    version: -1,
                };
                self.client.multi(numbers.iter().map(delete).collect()).await.unwrap();
            }
            self.value_bytes = value_bytes;
        }
    }
}

fn call_routes(ensemble: &Ensemble, id: u8, parent: &str, session: SessionId) {
    let config = standalone_default(&Overrides::default()).unwrap().config.admin.unwrap();
    let routes = ostler_admin::http::admin_routes(&config, Default::default(), &Default::default());
    for (path, ..) in
        routes.table().filter(|(_, method, _)| method.as_ref().is_some_and(|method| method == "GET"))
    {
        let targets = match path.strip_prefix("/api/v1/") {
            Some("search") => vec![format!("{path}?text=1&limit=500")],
            Some("words/") => vec![format!("{path}srvr")],
            Some("servers/") => vec![format!("{path}{id}")],
            Some("sessions") => vec![format!("{path}?paged=false"), format!("{path}?path={parent}")],
            Some("sessions/") => vec![format!("{path}{session}")],
            Some(resource) if resource.starts_with("znode") => vec![format!("{path}?path={parent}")],
            _ => vec![path.to_owned()],
        };
        for target in targets {
            let response =
                http::get(ensemble.http_address(id), &target, "Authorization: digest super:secret\r\n");
            let http::Response { status, body } =
                response.unwrap_or_else(|error| panic!("{target}: {error}"));
            let is_answered = match status {
                503 => body.contains("memory"),
                _ => status == 200 || !path.starts_with("/api/") && status != 400,
            };
            assert!(is_answered, "{target}: {status} {body}");
        }
    }
}

fn run_commands(ensemble: &Ensemble, id: u8, session: SessionId) {
    let path = |path: std::path::PathBuf| path.display().to_string();
    let words = [
        ("SERVER", ensemble.address(id).to_string()),
        ("SESSION", session.to_string()),
        ("AUTH", path(ensemble.auth_file())),
        ("DATA", path(ensemble.data_dir(id))),
        ("FILE", path(ensemble.server_dir(id).join("output"))),
    ];
    for (name, line) in COMMANDS.iter().flat_map(|(name, lines)| lines.iter().map(move |line| (name, line))) {
        let expand = |word: &str| {
            let value = words.iter().find_map(|(name, value)| Some(value.clone() + word.strip_prefix(name)?));
            value.unwrap_or_else(|| word.to_owned())
        };
        let output =
            ensemble.container(id).command().arg(name).args(line.split(' ').map(expand)).output().unwrap();
        // 2 is a usage error, and a signal has no code.
        assert!(
            output.status.code().is_some_and(|code| code != 2),
            "{name} {line}: {}",
            text(&output.stderr)
        );
    }
}

fn znodes(ensemble: &Ensemble, id: u8) -> u64 {
    wait_for("the count of znodes", || {
        ensemble
            .word(id, "srvr")
            .lines()
            .find_map(|line| line.strip_prefix("Node count: ")?.parse::<u64>().ok())
    })
}

fn check(seed: u64) {
    let choice = |salt: u64, count: usize| {
        (((seed + 1) * salt).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40) as usize % count
    };
    let shape = SHAPES[seed as usize % SHAPES.len()];
    let limit = LIMITS_MIB[seed as usize / SHAPES.len() % LIMITS_MIB.len()] << 20;
    println!("seed {seed}: {shape:?} in {} MiB", limit >> 20);
    let Some(mut ensemble) = Ensemble::in_containers(3, limit) else { return };
    ensemble.form(&SERVERS, &format!("{HTTP}\npreAllocSize=65536"));
    let id = SERVERS[choice(3, SERVERS.len())];
    let parent = format!("/all/{}", "p".repeat([1, 30, 300][choice(5, 3)]));
    let runtime = crate::server::background_runtime();
    let filler = runtime.block_on(async {
        let client = ensemble.client(id).await;
        for path in ["/all", &parent] {
            client.create(path, b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        }
        let mut filler = Filler { client, shape, parent, value_bytes: [0, 50, 400][choice(7, 3)], next: 0 };
        if shape == Shape::Churn {
            filler.churn().await;
        }
        filler.fill().await;
        filler
    });
    assert!(filler.next > 10_000, "only {} fit", filler.next);

    let session = filler.client.session().id;
    call_routes(&ensemble, id, &filler.parent, session);
    for word in Word::ALL {
        // `stmk` has an argument.
        let argument = if *word == Word::Stmk { "\0".repeat(8) } else { String::new() };
        // There are no digests before the first 128 transactions.
        assert!(!ensemble.word(id, &format!("{word}{argument}")).is_empty() || *word == Word::Hash, "{word}");
    }
    run_commands(&ensemble, id, session);

    assert_eq!(ensemble.container(id).kills(), 0);
    let count = znodes(&ensemble, id);
    SERVERS.into_iter().for_each(|id| ensemble.kill(id));
    SERVERS.into_iter().for_each(|id| ensemble.start(id));
    let follower = ensemble.wait_until_all_serve() % 3 + 1;
    ensemble.kill(follower);
    ensemble.replace_disk(follower);
    ensemble.start(follower);
    ensemble.wait_until_all_vote();
    // The ephemerals' session may have expired by now.
    assert!(shape == Shape::Ephemerals || znodes(&ensemble, follower) == count);
    assert_eq!(SERVERS.map(|id| ensemble.container(id).kills()), [0; 3]);
}

#[test]
fn nothing_is_killed() {
    let seeds = std::env::var("MEMORY_SEEDS").unwrap_or_else(|_| FIXED_SEEDS.to_owned());
    let (first, end) = seeds.split_once("..").expect("MEMORY_SEEDS is FIRST..END");
    (first.parse().unwrap()..end.parse().unwrap()).for_each(check);
}

#[test]
fn every_command_is_listed() {
    let mut names = subcommands(&[]);
    names.sort_unstable();
    assert_eq!(names, Vec::from_iter(COMMANDS.iter().map(|(name, _)| *name)));
}

#[test]
fn data_that_does_not_fit_names_a_limit_at_which_it_starts() {
    let dir = tempfile::tempdir().unwrap();
    let config = crate::server::write_config(dir.path(), "snapCount=10000");
    let server = crate::server::Server::start(dir.path(), "snapCount=10000");
    block_on(async {
        let filler = Filler {
            client: server.client().await,
            shape: Shape::Acls,
            parent: String::new(),
            value_bytes: 400,
            next: 0,
        };
        for first in (0..100_000).step_by(BATCH) {
            filler.add(first..first + BATCH).await.unwrap();
        }
    });
    server.stop();
    let Some(small) = Container::or_skip(48 << 20) else { return };
    let output = small.command().arg("serve").arg(&config).output().unwrap();
    let said = text(&output.stderr);
    assert_eq!((output.status.code(), small.kills()), (Some(ostler_server::EXIT_DATA), 0), "{said}");
    let mib: u64 =
        said.split_once("raise the limit to ").unwrap().1.split(' ').next().unwrap().parse().unwrap();
    assert!(mib < 200, "{said}");
    let large = Container::or_skip(mib << 20).unwrap();
    let server = large.start(&config);
    block_on(async {
        server.client().await.create("/more", b"", &open_acl(), CreateMode::Persistent).await.unwrap()
    });
    server.stop();
}

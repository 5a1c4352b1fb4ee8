//! Writes the seeds of every target into `corpus/TARGET/` below the directory given, made of what the tests of other
//! crates keep: the golden exchanges, golden files, example configurations.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

fn main() -> io::Result<()> {
    let Some(corpus) = std::env::args_os().nth(1).map(PathBuf::from) else {
        eprintln!("usage: seeds DIRECTORY");
        std::process::exit(2);
    };
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates");
    let mut seeds = Seeds { corpus, written: 0 };
    golden_exchanges(&mut seeds, &crates.join("../testing/testkit/golden"))?;
    storage(&mut seeds, &crates.join("storage/tests/golden"))?;
    snapshots(&mut seeds, &crates.join("tree/tests/golden"))?;
    zookeeper_files(&mut seeds, &crates.join("zkfiles/tests/golden"))?;
    key_stores(&mut seeds, &crates.join("tls/tests/stores"))?;
    configurations(&mut seeds)?;
    values(&mut seeds)?;
    peers(&mut seeds)?;
    for seed in 0..8u64 {
        let mut state = seed + 1;
        let bytes: Vec<u8> = (0..400).map(|_| xorshift(&mut state) as u8).collect();
        seeds.add("tree_model", &format!("random-{seed}"), &bytes)?;
    }
    println!("{} seeds", seeds.written);
    Ok(())
}

struct Seeds {
    corpus: PathBuf,
    written: usize,
}

impl Seeds {
    fn add(&mut self, target: &str, name: &str, bytes: &[u8]) -> io::Result<()> {
        let dir = self.corpus.join(target);
        fs::create_dir_all(&dir)?;
        self.written += 1;
        fs::write(dir.join(format!("seed-{name}")), bytes)
    }
}

/// Each exchange as a stream of what the client sent and one of what it got, each request for a whole server, and
/// each write as a command in a log entry.
fn golden_exchanges(seeds: &mut Seeds, dir: &Path) -> io::Result<()> {
    for file in files(dir, "txt")? {
        let name = stem(&file);
        let (mut sent, mut got, mut steps, mut commands) = (vec![64], vec![64], vec![], vec![]);
        let mut sequence = 0;
        // The two handshakes.
        let mut proxied = vec![0, 1, 1];
        for line in fs::read_to_string(&file)?.lines() {
            // `A> chunks  # remark`; what is masked is zeros.
            let line = line.split("  #").next().unwrap_or_default();
            let Some((connection, chunks)) = line.split_once([' ']) else { continue };
            match connection.as_bytes() {
                [_, b'>'] => {
                    let bytes = bytes_of(chunks);
                    if bytes.len() > 2000 {
                        continue;
                    }
                    sent.extend_from_slice(&bytes);
                    if let Some((head, body)) = bytes.get(4..).and_then(|payload| payload.split_at_checked(8))
                    {
                        let op = i32::from_be_bytes([head[4], head[5], head[6], head[7]]);
                        let known = ostler_wire::OpCode::ALL.iter().position(|known| known.code() == op);
                        steps.push(10);
                        steps.push(known.map_or(op as u8, |at| at as u8));
                        chunk(&mut steps, body);
                        sequence += 1;
                        if sequence > 1 {
                            proxied.push(2);
                            chunk(&mut proxied, &bytes);
                        }
                        chunk(&mut commands, &write_command(sequence, op, body));
                    }
                }
                [_, b'<'] => {
                    let bytes = bytes_of(chunks);
                    got.extend_from_slice(&bytes);
                    if let Some(reply) = bytes.get(8..).filter(|_| sequence > 1) {
                        // Every eighth request is pending during a move.
                        proxied.extend_from_slice(if sequence % 8 == 0 { &[7, 1, 2, 6] } else { &[6] });
                        chunk(&mut proxied, reply);
                    }
                }
                _ => {}
            }
        }
        seeds.add("client_codec", &format!("{name}-sent"), &sent)?;
        seeds.add("client_codec", &format!("{name}-got"), &got)?;
        seeds.add("frontend", &name, &steps)?;
        seeds.add("proxy", &name, &proxied)?;
        let mut entry = vec![2];
        chunk(&mut entry, &[&[5, 0][..], &commands].concat());
        seeds.add("commands", &name, &entry)?;
    }
    Ok(())
}

/// Kind 5: position, no identities, opcode, body (`docs/reference/log-and-snapshot.md`).
fn write_command(sequence: u64, op: i32, body: &[u8]) -> Vec<u8> {
    let session: i64 = 1 << 56 | 1 << 32 | 1;
    let mut out = vec![5];
    out.extend_from_slice(&session.to_be_bytes());
    out.extend_from_slice(&1u64.to_be_bytes());
    out.extend_from_slice(&sequence.to_be_bytes());
    out.extend_from_slice(&0u32.to_be_bytes());
    out.extend_from_slice(&op.to_be_bytes());
    out.extend_from_slice(body);
    out
}

fn storage(seeds: &mut Seeds, dir: &Path) -> io::Result<()> {
    for version in fs::read_dir(dir)? {
        let version = version?.path();
        for file in files(&version, "wal")? {
            seeds.add("log_reader", &stem(&version), &[&[2], &fs::read(file)?[..]].concat())?;
        }
        for file in files(&version, "snap")? {
            seeds.add(
                "snapshot_reader",
                &format!("file-{}", stem(&version)),
                &[&[0], &fs::read(file)?[..]].concat(),
            )?;
        }
    }
    // Records of every kind, for one segment and for two.
    let mut records = Vec::new();
    for (shape, body) in [
        (3u8, vec![3, 1]),
        (1, vec![1, 0, 0, 0, b'a']),
        (2, vec![1, 2, 4]),
        (5, vec![2, 0, 0, 200]),
        (1, vec![3, 1, 0, 9]),
    ] {
        records.push(shape);
        chunk(&mut records, &body);
    }
    seeds.add("log_reader", "sealed", &[&[0], &records[..]].concat())?;
    let mut two = vec![1];
    chunk(&mut two, &records);
    two.extend_from_slice(&records);
    seeds.add("log_reader", "sealed-two", &two)?;
    two.extend_from_slice(&[0xff, 200, 0, 1]);
    seeds.add("log_reader", "sealed-changed", &two)
}

fn snapshots(seeds: &mut Seeds, dir: &Path) -> io::Result<()> {
    for file in files(dir, "bin")? {
        let records = fs::read(&file)?;
        let name = stem(&file);
        seeds.add("snapshot_reader", &format!("{name}-stream"), &[&[2, 50], &records[..]].concat())?;
        let (mut pieces, mut rest) = (vec![3, 50], &records[..]);
        while let Some((length, tail)) = rest.split_first_chunk::<4>() {
            let (record, after) = tail.split_at(u32::from_be_bytes(*length) as usize);
            chunk(&mut pieces, record);
            rest = after;
        }
        seeds.add("snapshot_reader", &format!("{name}-records"), &pieces)?;
        let mut blocks = vec![1, 2, 3, 0, 1, 0, 0];
        for block in records.chunks(500) {
            blocks.push(0);
            chunk(&mut blocks, block);
        }
        seeds.add("snapshot_reader", &format!("{name}-blocks"), &blocks)?;
    }
    Ok(())
}

/// Real snapshots and logs as they are, the logs also as payloads.
fn zookeeper_files(seeds: &mut Seeds, dir: &Path) -> io::Result<()> {
    for server in ["old", "stopped", "gzip", "snappy"] {
        for file in fs::read_dir(dir.join(server).join("version-2"))? {
            let file = file?;
            let (name, bytes) = (file.file_name().to_string_lossy().into_owned(), fs::read(file.path())?);
            let kind = match name.split('.').collect::<Vec<_>>()[..] {
                ["log", _] => 3,
                [.., "gz"] => 1,
                [.., "snappy"] => 2,
                _ => 0,
            };
            seeds.add("zookeeper_files", &format!("{server}-{name}"), &[&[kind], &bytes[..]].concat())?;
            if kind == 3 {
                let (mut payloads, mut rest) = (vec![4], &bytes[16..]);
                while let Some(length @ 1..) =
                    rest.get(8..).and_then(|r| r.first_chunk()).map(|l| u32::from_be_bytes(*l))
                {
                    let end = 12 + length as usize;
                    chunk(&mut payloads, &rest[12..end]);
                    rest = &rest[end + 1..];
                }
                seeds.add("zookeeper_files", &format!("{server}-{name}-payloads"), &payloads)?;
            }
        }
    }
    let keeper = |name: &str| fs::read(dir.join("keeper").join(name));
    let snapshot = keeper("snapshots/snapshot_50.bin.zstd")?;
    let log = zstd::decode_all(&keeper("log/changelog_49_100048.bin.zstd")?[..])?;
    seeds.add("zookeeper_files", "keeper-packed", &[&[6], &snapshot[..]].concat())?;
    seeds.add(
        "zookeeper_files",
        "keeper-snapshot",
        &[&[7], &zstd::decode_all(&snapshot[..])?[..]].concat(),
    )?;
    seeds.add("zookeeper_files", "keeper-log", &[&[8], &log[..]].concat())?;
    let (mut payloads, mut rest) = (vec![9], &log[..]);
    while let Some(length) =
        rest.get(29..).and_then(|rest| rest.first_chunk()).map(|l| u64::from_le_bytes(*l))
    {
        let end = 37 + length as usize;
        chunk(&mut payloads, &rest[37..end]);
        rest = &rest[end..];
    }
    seeds.add("zookeeper_files", "keeper-payloads", &payloads)?;
    seeds.add(
        "zookeeper_files",
        "znodes",
        b"\x05\x07\0\x01\0d\x02\0\x01\0a\x03\x02\0\x01\0\x02\0dd\x01\x01\x01\0b\x01",
    )
}

/// Each store as it is, JKS stores without their frame, and certificates with the list that revokes one of them.
fn key_stores(seeds: &mut Seeds, dir: &Path) -> io::Result<()> {
    let revoked = fs::read(dir.join("revoked.pem"))?;
    for extension in ["pem", "p12", "jks"] {
        for file in files(dir, extension)? {
            let (name, content) = (stem(&file), fs::read(&file)?);
            seeds.add("key_stores", &format!("{name}-{extension}"), &[&[0], &content[..]].concat())?;
            if content.starts_with(&[0xfe, 0xed]) {
                seeds.add(
                    "key_stores",
                    &format!("{name}-entries"),
                    &[&[1], &content[8..content.len() - 20]].concat(),
                )?;
            }
            if let Some(certificate) = certificate(&content) {
                let length = (certificate.len() as u16).to_le_bytes();
                seeds.add(
                    "key_stores",
                    &format!("{name}-peer"),
                    &[&[2], &length[..], &certificate, &revoked].concat(),
                )?;
            }
        }
    }
    Ok(())
}

/// The last certificate of a PEM file, as bytes.
fn certificate(pem: &[u8]) -> Option<Vec<u8>> {
    use ostler_tls::rustls::pki_types::{CertificateDer, pem::PemObject as _};
    CertificateDer::pem_slice_iter(pem).last()?.ok().map(|certificate| certificate.to_vec())
}

fn configurations(seeds: &mut Seeds) -> io::Result<()> {
    let one = b"dataDir=/d\nclientPort=2181\ntickTime=2000\nmaxClientCnxns=60\n4lw.commands.whitelist=*\nextendedTypesEnabled=true\n";
    let members = b"server.1=a:2888:3888:participant;0.0.0.0:2181\nserver.2=b:2888:3888;2181\nserver.3=[::1]:2888:3888:observer;2181\n";
    let ensemble = b"# comment\ndataDir: /d\\u0065\ninitLimit=10\nsyncLimit 5\nreconfigEnabled=true\n";
    seeds.add("config", "one", one)?;
    seeds.add("config", "ensemble", &[&ensemble[..], members, b"\0\0", b"2\n"].concat())?;
    seeds.add(
        "config",
        "dynamic",
        &[
            &ensemble[..],
            b"dynamicConfigFile=/zoo.cfg.dynamic.100000000\0",
            members,
            b"version=100000000\n\0",
            b"1\n",
        ]
        .concat(),
    )?;
    seeds.add("config", "tenant", b"subtree=/a\nweight=3\nmaxWatches=9\nidentity=sasl:u\nnetwork=::1/64")?;
    seeds.add("config", "line", b"a:2888:3888:participant;127.0.0.1:2181")?;
    let mut every = Vec::new();
    for section in ostler_server::config::sections() {
        for setting in section.1 {
            every.extend_from_slice(format!("{}=1\n", setting.name).as_bytes());
        }
    }
    seeds.add("config", "every", &every)
}

fn values(seeds: &mut Seeds) -> io::Result<()> {
    let texts = [
        "true",
        "1.5GiB",
        "1h 30min ago",
        "@1797732600.25",
        "yesterday 2:05pm",
        "2026-W49-2T14:05:30,25+01:00",
        "2026.12.20 14:05:30.123456",
        "Sun Dec 20 02:05:30 PM CET 2026",
        "zk://a:1, [fe80::1%eth0]:2/app",
    ];
    texts.iter().enumerate().try_for_each(|(at, text)| seeds.add("values", &at.to_string(), text.as_bytes()))
}

fn peers(seeds: &mut Seeds) -> io::Result<()> {
    use ostler_engine::{PeerFrame, Report};
    use ostler_server::peers::{
        Greeting, Hello, Myself, PROTOCOL, PeerStatus, Purpose, Refusal, RefusalCode, Versions,
    };
    use ostler_types::{LogIndex, SessionId, Term};
    let from = Myself {
        cluster_id: Some(1),
        node_id: 2,
        server_id: 3.into(),
        incarnation: 4,
        last_index: 5,
        last_term: 6,
        features: Versions { oldest: 1, newest: 1 },
        members: "server.1=a:1:2".into(),
    };
    let hello = Hello {
        from,
        versions: PROTOCOL,
        to_server_id: 1.into(),
        purpose: Purpose::Link,
        software: "Ostler".into(),
    };
    let frames = [
        PeerFrame::Forward { term: Term(3), commands: Default::default(), tickets: Default::default() },
        PeerFrame::Usage(Vec::new()),
        PeerFrame::Waits(Vec::new()),
        PeerFrame::Watched(Vec::new()),
        PeerFrame::EditedLines(
            [(1.into(), ostler_types::member::ServerSpec::parse("a:1:2;3").unwrap())].into(),
        ),
        PeerFrame::Prospective(4.into()),
        PeerFrame::Report(Report {
            number: 1,
            touches: vec![(SessionId(1), 2)],
            checkpoint: Some((LogIndex(1), 2)),
            ..Report::default()
        }),
        PeerFrame::ReportAck { number: 1, commit: LogIndex(2) },
        PeerFrame::SnapshotFailed { index: LogIndex(2) },
        PeerFrame::Diverged { index: LogIndex(2), expected: 3 },
    ];
    let mut messages: Vec<Vec<u8>> = frames.iter().map(|frame| frame.encode().to_vec()).collect();
    messages.push(Greeting::Hello(hello.clone()).encode());
    messages.push(
        Greeting::Answer { hello, version: 1, standing: PeerStatus::Replaceable { node_id: 9 } }.encode(),
    );
    messages.push(Greeting::Refusal(Refusal { code: RefusalCode::Data, reason: "no".into() }).encode());
    // Consensus messages: version, type, flags, nine numbers, context, entries; with a frame's version and kind, and bare.
    for (kind, flags, tail) in [(3u8, 0u8, 1u8), (5, 0, 0), (7, 2, 2), (8, 0, 0)] {
        let mut message = vec![1, kind, flags];
        (0..9u64).for_each(|number| message.extend_from_slice(&number.to_be_bytes()));
        message.extend_from_slice(&[0, 0, 0, 1, 9]);
        if tail == 1 {
            message.extend_from_slice(&[0, 0, 0, 1]);
            message.extend_from_slice(&[0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 1, b'd']);
        } else {
            message.extend_from_slice(&[0; 4]);
        }
        if tail == 2 {
            message.extend_from_slice(&[
                0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 3, 0, 1, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0,
                1, b't',
            ]);
        }
        messages.push([&[1, 1], &message[..]].concat());
        messages.push(message);
    }
    let mut all = vec![1, 7];
    for (number, message) in messages.iter().enumerate() {
        seeds.add("peer_codec", &format!("message-{number}"), &[&[2], &message[..]].concat())?;
        chunk(&mut all, message);
    }
    // A link is opened, and resumed from its start after a fragment, an urgent message and a request.
    let (open, resume) = ([&[1][..], &[0; 8]].concat(), [&[2][..], &[0; 24]].concat());
    let mut link = vec![3];
    for (kind, payload) in [(3, &open[..]), (0x81, b"f"), (0, b"u"), (3, &[3]), (3, &resume), (0x92, b"f")] {
        link.push(kind);
        chunk(&mut link, payload);
    }
    seeds.add("peer_codec", "link", &link)?;
    seeds.add("peer_codec", "frames", &all)
}

fn chunk(out: &mut Vec<u8>, bytes: &[u8]) {
    let length = bytes.len().min(u16::MAX.into());
    out.extend_from_slice(&(length as u16).to_le_bytes());
    out.extend_from_slice(&bytes[..length]);
}

/// The bytes of a line's chunks, zeros for what is masked.
fn bytes_of(chunks: &str) -> Vec<u8> {
    let mut out = Vec::new();
    for word in chunks.split(|c: char| c.is_whitespace() || "{}".contains(c)) {
        let masked = match word.split([':', '+']).next() {
            Some("sid" | "zxid" | "time") => 8,
            Some("pw") => 16,
            _ => 0,
        };
        out.resize(out.len() + masked, 0);
        if masked == 0 && word.len() % 2 == 0 && word.bytes().all(|b| b.is_ascii_hexdigit()) {
            let digits = (0..word.len()).step_by(2);
            out.extend(digits.map(|at| u8::from_str_radix(&word[at..at + 2], 16).expect("two digits")));
        }
    }
    out
}

fn files(dir: &Path, extension: &str) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|found| found == extension) {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

fn stem(path: &Path) -> String {
    path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
}

fn xorshift(state: &mut u64) -> u64 {
    *state ^= *state << 13;
    *state ^= *state >> 7;
    *state ^= *state << 17;
    *state >> 24
}

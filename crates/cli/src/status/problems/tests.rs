use ostler_analysis::limits::{LimitKind, Subject, rank_notes};
use ostler_diagnosis::health::note::{self, Kind};
use ostler_diagnosis::health::urgency::Urgency;

use super::super::members::Member;
use super::super::{MORE, State, report};
use super::*;

const TERMINAL: Page = Page { colours: false, width: Some(80) };
const DAY: u64 = 86_400;

fn read(host: &str, answers: &[&str]) -> Vec<ServerStatus> {
    let answer = |(port, answer): (usize, &&str)| ServerStatus {
        member: Member::named(format!("{host}:{port}").parse().unwrap()),
        state: State::read(answer),
    };
    (1..).zip(answers).map(answer).collect()
}

/// Returns the answers of five servers, of which the last does not serve.
fn with_ten_problems(host: &str) -> Vec<ServerStatus> {
    let limit = |kind: LimitKind, name: &str, left, seconds_left: Option<u64>| {
        let (path, identity) = if kind.is_of_znode() { (Some(name), None) } else { (None, Some(name)) };
        let subject = Subject {
            path: path.map(String::from),
            identity: identity.map(String::from),
            ..Subject::default()
        };
        Limit { kind, subject, left, seconds_left, is_distant: false }
    };
    let limits = [
        limit(
            LimitKind::ValueSize,
            "/日本語/\u{1b}[31m/とても長い名前のノード/とても長い名前のノード/設定",
            900,
            None,
        ),
        limit(LimitKind::ValueSize, "/b", 1_000, None),
        limit(
            LimitKind::BlockNumbers,
            "/clickhouse/tables/01/events/block_numbers/all",
            50_000_000,
            Some(20 * DAY),
        ),
        limit(LimitKind::Xids, "sasl:ann", 5_000, Some(3_600)),
        limit(LimitKind::AuthorityCertificate, "CN=Old CA", 2 * DAY, Some(2 * DAY)),
    ];
    let differ = Note::new(
        Kind::SettingsDiffer,
        format!("the members differ in {}", "a setting, ".repeat(9)),
        "finish it",
    );
    let answer = |mode: &str, mut notes: Vec<Note>| {
        notes.push(differ.clone());
        rank_notes(&mut notes, &limits);
        format!(
            "Zookeeper version: 3.9.5-ostler-0.7.0, built on 2026-11-20 00:00 UTC\nZxid: 0x100000005\nMode: {mode}\n{}{}",
            note::to_lines(&notes),
            String::from_iter(limits.iter().map(Limit::line))
        )
    };
    let damaged =
        "it could not start again: /etc/ostler/tls/keys.pem: invalid content: no end of the section";
    let filling = Note::new(Kind::DiskFilling, "the disk will be full in 3 days", "free space");
    let answers = [
        answer("leader", vec![Note::new(Kind::Drained, "it is drained", "undrain it")]),
        answer("follower", vec![Note::new(Kind::NextStart, damaged, "repair the file")]),
        answer("follower", vec![Note { urgency: Urgency::of(Kind::DiskFilling, Some(3 * DAY)), ..filling }]),
        answer(
            "follower",
            vec![Note::new(Kind::CreatesRefused, "creates are refused: no memory", "add some")],
        ),
        format!("not currently serving\nReason: it waits{}; start the others\n", " and waits".repeat(12)),
    ];
    read(host, &answers.each_ref().map(String::as_str))
}

#[test]
fn ten_problems_are_ten_lines_in_the_order_of_their_urgency() {
    assert_eq!(
        text(&with_ten_problems("zk"), Scope::Some, Detail::Brief(MORE), TERMINAL),
        "\
Critical: 10 problems, with 4 of 5 servers serving.
! zk:4: creates are refused: no memory.
- 4 of these 5 servers are serving.
- Certificate authority CN=Old CA: expires in 2 days.
- zk:3: the disk will be full in 3 days.
- zk:2: it could not start again.
- 4 servers: the members differ in a setting, a setting, a setting, a setting…
- Request counter (xid) sasl:ann: 5000 left, about 60 minutes.
- Block numbers /clickhouse/tabl…lock_numbers/all: 50000000 left, about 20 days.
- Size of a value /日本語/\\u{1b}[31…名前のノード/設定: 900 bytes left (+1 more).
- zk:1: it is drained.
For causes and remedies, add --verbose.
"
    );
}

#[test]
fn ten_problems_fit_into_a_terminal() {
    for host in ["zk", "127.0.0.1", "zookeeper-0.zookeeper-headless.production.svc.cluster.local"] {
        for width in [60, 80, 200] {
            let page = Page { width: Some(width), ..TERMINAL };
            let shown = report(&with_ten_problems(host), Scope::Some, Detail::Brief(MORE), page);
            assert_eq!(shown.lines().count(), 19, "{shown}");
            assert!(shown.lines().all(|line| columns(line) <= width) && !shown.contains('\u{1b}'), "{shown}");
        }
    }
}

#[test]
fn details_have_every_cause_entry_and_remedy() {
    let shown = text(&with_ten_problems("zk"), Scope::Some, Detail::Verbose, Page::default());
    assert_eq!(shown.matches("\n  Remedy: ").count(), 10, "{shown}");
    for part in
        ["no end of the section.\n  Remedy: Repair the file.\n", "  The value of /b is 1000 bytes below"]
    {
        assert!(shown.contains(part), "{shown}");
    }
}

#[test]
fn srvr_responses_are_summarized() {
    let summary =
        |answers: &[&str], scope| text(&read("zk", answers), scope, Detail::Verbose, Page::default());
    let [leader, follower, alone, read_only] =
        ["leader", "follower", "standalone", "read-only"].map(|mode| format!("Zxid: 0x1\nMode: {mode}\n"));
    assert_eq!(summary(&[&leader, &follower], Scope::Ensemble), "Healthy: 2 of 2 servers are up.\n");
    assert_eq!(summary(&[&alone], Scope::Some), "Healthy: the server is up.\n");
    assert_eq!(summary(&[&follower], Scope::Some), "The server is up.\n");
    let cut_off = summary(&[&leader, &read_only], Scope::Some);
    assert!(
        cut_off.contains("\n- 1 of these 2 servers is serving.\n") && cut_off.contains("zk:2 is running"),
        "{cut_off}"
    );
    let full = format!("{leader}Trouble: writes are refused: the disk is full; free some space\n");
    assert_eq!(
        summary(&[&full, &follower], Scope::Ensemble),
        "Critical: 1 problem, with 2 of 2 servers serving.\n\n\
         ! zk:1: writes are refused: the disk is full.\n  Remedy: Free some space.\n"
    );
    let closed = summary(&[""], Scope::Some);
    assert!(
        closed.contains("\n- The server did not report its status: connection closed without a response"),
        "{closed}"
    );
}

use super::*;

fn at(kind: LimitKind, path: &str, left: u64) -> Limit {
    Limit::new(kind, Subject { path: Some(path.to_owned()), ..Subject::default() }, left)
}

#[test]
fn the_list_is_bounded_and_has_each_subject_once() {
    let of = |server: u64| {
        (0..30_u64).rev().map(move |n| (at(LimitKind::ListSize, &format!("/{n}"), 10 * n + server), server))
    };
    let all = || [2, 1].into_iter().flat_map(of).chain([(at(LimitKind::ValueSize, "/0", 999), 2)]);
    for merged in [merge(all()), merge(all().map(|(limit, server)| (limit.redacted(), server)))] {
        let first: Vec<_> = [0, 1, PER_KIND]
            .map(|at| &merged[at])
            .iter()
            .map(|(limit, servers)| (limit.left, &servers[..]))
            .collect();
        assert_eq!((merged.len(), first), (1 + PER_KIND, vec![(1, &[1, 2][..]), (11, &[1, 2]), (999, &[2])]));
    }
}

#[test]
fn the_time_follows_the_last_ten_minutes() {
    let mut trends = Trends::default();
    let mut clause = |left, seconds: u64| {
        let mut limits = vec![at(LimitKind::BlockNumbers, "/p", left)];
        trends.estimate(&mut limits, seconds * 1_000);
        limits[0].clause()
    };
    assert_eq!(clause(1_000, 0), "/p has 1000 block numbers left");
    assert_eq!(clause(900, 20), "/p has 900 block numbers left: about 3 minutes at the current rate");
    assert_eq!((21..700).position(|seconds| !clause(900, seconds).contains("rate")), Some(630 - 21));
}

#[test]
fn a_redacted_entry_names_no_client_and_no_path() {
    use LimitKind::*;
    let secret = || Some("secret".to_owned());
    for kind in [
        BlockNumbers,
        SequenceNumbers,
        Xids,
        ValueSize,
        ListSize,
        RequestSize,
        Silence,
        ClientCertificate,
        OldPassword,
    ] {
        let limit = Limit::new(
            kind,
            Subject { path: secret(), session: secret(), client: secret(), identity: secret() },
            5,
        );
        let shown = serde_json::to_value(limit.redacted().described(Vec::new())).unwrap();
        assert!(limit.clause().contains("secret") && !shown.to_string().contains("secret"), "{shown}");
        assert_eq!(shown["kind"], kind.name());
    }
}

#[test]
fn durations_use_minutes_hours_or_days() {
    assert_eq!(
        [5, 119, 120, 47 * 60, 75 * 60].map(|minutes| duration(minutes * 60)),
        ["5 minutes", "119 minutes", "2 hours", "47 hours", "3 days"]
    );
}

#[test]
fn a_line_has_one_colon_and_no_role_and_keeps_names() {
    let limit = at(LimitKind::ListSize, "/leader: #1 - \\#\n\u{c}ollower", 7);
    let line = limit.line();
    assert_eq!([":", "\n", "leader", "follower"].map(|word| line.matches(word).count()), [1, 1, 0, 0]);
    assert_eq!(Limit::from_line(&line), Some(limit));
}

/// Returns the seconds of two hours at which the entry appears or disappears.
fn changes(kind: LimitKind, left: impl Fn(u64) -> u64) -> Vec<u64> {
    let (mut trends, mut was_distant) = (Trends::default(), true);
    let has_changed = |&seconds: &u64| {
        let mut limits = [at(kind, "/p", left(seconds))];
        trends.estimate(&mut limits, seconds * 1_000);
        std::mem::replace(&mut was_distant, limits[0].is_distant) != was_distant
    };
    (0..7_200).filter(has_changed).collect()
}

#[test]
fn a_limit_that_is_years_away_is_no_warning() {
    const LEFT: u64 = 147_000_000;
    for kind in [LimitKind::Xids, LimitKind::SequenceNumbers] {
        assert_eq!(changes(kind, |seconds| LEFT - seconds * 3 / 2), [0; 0], "three years");
        assert_eq!(changes(kind, |_| LEFT), [0; 0], "idle");
        assert_eq!(changes(kind, |seconds| LEFT - seconds * 100), [3], "17 days");
        assert_eq!(changes(kind, |seconds| LEFT - seconds.min(600) * 100), [3], "a burst");
        assert_eq!(changes(kind, |_| 1_000), [0], "idle, but close");
        assert_eq!(changes(kind, |seconds| 900_000 - seconds / 1_000), [0], "slow, but close");
        assert_eq!(changes(kind, |_| 0), [0]);
    }
    assert_eq!(changes(LimitKind::BlockNumbers, |_| 50_000_000), [0]);
    assert_eq!(changes(LimitKind::BlockNumbers, |seconds| 100_000_000 - seconds * 100), [0]);
    assert_eq!(changes(LimitKind::BlockNumbers, |seconds| 100_000_000 - seconds), [0]);

    let distant = Limit { is_distant: true, ..at(LimitKind::Xids, "/a", 5) };
    let mut notes = Vec::new();
    rank_notes(&mut notes, std::slice::from_ref(&distant));
    assert!(notes.is_empty());
    let near = at(LimitKind::Xids, "/b", 9);
    assert_eq!(merge([(distant.clone(), 1), (near.clone(), 1)]), [(near, vec![1]), (distant, vec![1])]);
}

#[test]
fn a_reconnect_keeps_the_rate_of_xids() {
    let mut trends = Trends::default();
    let mut is_distant = |port: u16, left, now_ms| {
        let (session, client) = (Some("0x1".to_owned()), Some(format!("10.0.0.7:{port}")));
        let mut limits =
            [Limit::new(LimitKind::Xids, Subject { session, client, ..Subject::default() }, left)];
        trends.estimate(&mut limits, now_ms);
        limits[0].is_distant
    };
    assert!(is_distant(1, 100_000_000, 0));
    assert!(!is_distant(2, 99_000_000, 5_000));
}

#[test]
fn the_list_and_the_problems_have_one_order() {
    use LimitKind::*;
    use ostler_diagnosis::health::{Health, Name, Notes, Scope, Server, Service};
    let in_hours = |kind, hours: u64| Limit { seconds_left: Some(hours * 3_600), ..at(kind, "/p", 9) };
    let ranked = [
        in_hours(ListSize, 1),
        in_hours(AuthorityCertificate, 48),
        at(BlockNumbers, "/b", 0),
        in_hours(Xids, 2),
        in_hours(SequenceNumbers, 200),
        in_hours(ServerCertificate, 300),
        at(ValueSize, "/p", 9),
        at(OldPassword, "/p", 0),
    ];
    let merged = merge(ranked.iter().rev().map(|limit| (limit.clone(), 1)));
    assert_eq!(Vec::from_iter(merged.into_iter().map(|(limit, _)| limit)), ranked);

    let mut notes = vec![OldPassword.note(), Xids.note()];
    rank_notes(&mut notes, &ranked);
    let service = Service::Full { leads: true };
    let server = Server { name: Name::Number(1), votes: true, service, zxid: None, notes: Notes::default() };
    let problems = Health::with_notes(&[server], &[notes], Scope::Ensemble, "").problems;
    let remedies = Vec::from_iter(problems.into_iter().map(|problem| problem.remedy));
    assert_eq!(remedies, ranked.map(|limit| limit.kind.note().advice()));
}

#[test]
fn one_cause_is_one_entry() {
    let certificate = |port: u64, left| {
        let (client, identity) = (Some(format!("10.0.0.7:{port}")), Some("CN=proxy".to_owned()));
        (
            Limit::new(
                LimitKind::ClientCertificate,
                Subject { client, identity, ..Subject::default() },
                left,
            ),
            port,
        )
    };
    let seen = [certificate(1, 900), certificate(2, 901), certificate(3, 900), certificate(4, 5_000)];
    for merged in [merge(seen.clone()), merge(seen.map(|(limit, server)| (limit.redacted(), server)))] {
        assert_eq!(Vec::from_iter(merged.into_iter().map(|(_, servers)| servers)), [vec![1, 2, 3], vec![4]]);
    }
    let (mut elsewhere, _) = certificate(1, 900);
    elsewhere.subject.client = Some("10.0.0.8:1".to_owned());
    assert_eq!(merge([certificate(1, 900), (elsewhere, 1)]).len(), 2);
    let ending = at(LimitKind::SequenceNumbers, "/p", 5);
    assert_eq!(merge([(at(LimitKind::BlockNumbers, "/p", 0), 1), (ending.clone(), 1)]), [(ending, vec![1])]);
}

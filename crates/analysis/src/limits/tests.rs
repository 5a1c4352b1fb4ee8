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
        let first: Vec<_> = merged[..3].iter().map(|(limit, servers)| (limit.left, &servers[..])).collect();
        assert_eq!((merged.len(), first), (1 + PER_KIND, vec![(999, &[2][..]), (1, &[1, 2]), (11, &[1, 2])]));
    }
}

#[test]
fn the_time_follows_the_last_ten_minutes() {
    let mut trends = Trends::default();
    let mut clause = |left, seconds: u64| {
        let mut limits = [at(LimitKind::SequenceNumbers, "/p", left)];
        trends.estimate(&mut limits, seconds * 1_000);
        limits[0].clause()
    };
    assert_eq!(clause(1_000, 0), "/p has 1000 sequence numbers left");
    assert_eq!(clause(900, 20), "/p has 900 sequence numbers left: about 3 minutes at the current rate");
    assert_eq!((21..700).position(|seconds| !clause(900, seconds).contains("rate")), Some(630 - 21));
}

#[test]
fn a_redacted_entry_names_no_client_and_no_path() {
    use LimitKind::*;
    let secret = || Some("secret".to_owned());
    for kind in
        [SequenceNumbers, Xids, ValueSize, ListSize, RequestSize, Silence, ClientCertificate, OldPassword]
    {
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

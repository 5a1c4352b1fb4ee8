//! A few short runs of every scenario. `cargo run -p ostler-sim --profile checked -- --seeds 1000 --jobs 2` runs more.

use ostler_sim::{Kind, Options, Promise, Scenario, TriggeredFault, run};

/// Executes a run and returns its trace hash. Panics with the end of the trace if a promise is violated.
fn keeps_its_promises(options: Options) -> u64 {
    match run(options.clone(), false) {
        Ok(outcome) => outcome.trace_hash,
        Err(failure) => {
            // Repeat the run, keeping the trace.
            let tail = run(options.clone(), true).err().map(|failure| failure.tail).unwrap_or_default();
            let last = tail[tail.len().saturating_sub(60)..].join("\n");
            panic!("{options}: {}\n{last}", failure.why);
        }
    }
}

fn short(scenario: Scenario, seed: u64) -> Options {
    // Long enough to exercise every checker.
    Options { faults_ms: 20_000, clients: 5, ..Options::of(scenario, seed) }
}

#[test]
fn every_scenario_keeps_the_promises_and_the_same_seed_gives_the_same_trace() {
    let start = |(seed, &scenario): (u64, &Scenario)| {
        std::thread::spawn(move || {
            let first = keeps_its_promises(short(scenario, seed));
            assert_eq!(first, keeps_its_promises(short(scenario, seed)), "{scenario}");
            first
        })
    };
    let runs = Vec::from_iter((300..).zip(Scenario::ALL).map(start));
    let traces = std::collections::BTreeSet::from_iter(runs.into_iter().map(|run| run.join().unwrap()));
    assert_eq!(traces.len(), Scenario::ALL.len(), "other seeds give other traces");
}

#[test]
fn runs_under_pressure_keep_the_promises_and_are_repeated_by_their_seeds() {
    for seed in 0..Scenario::rotation().len() as u64 {
        let options = Options::pressed(Scenario::pressed(seed), seed);
        assert_eq!(keeps_its_promises(options.clone()), keeps_its_promises(options));
    }
}

#[test]
fn pressure_adds_faults_and_a_reseed_resets_coverage() {
    let usual = Options { faults_ms: 12_000, clients: 2, programs: 0, ..Options::of(Scenario::Chaos, 5) };
    let pressed = Options { pressure: 16, ..usual.clone() };
    let turned = Options { turns: [6_000_000].into(), ..pressed.clone() };
    let [usual, pressed, turned] = [usual, pressed, turned].map(|options| run(options, false).unwrap());
    let [few, many] = [&usual, &pressed].map(|outcome| outcome.faults.values().sum::<u64>());
    assert!(many > 2 * few, "{many} faults and {few}");
    assert!(usual.reach.is_empty() && pressed.reach.values().any(|&at| at < 6_000_000));
    assert!(turned.reach.values().min().is_some_and(|&at| at >= 6_000_000));
}

#[test]
fn three_servers_and_everything_goes_wrong() {
    for seed in 0..4 {
        keeps_its_promises(Options { faults_ms: 20_000, ..Options::new(4 * seed) });
    }
}

#[test]
fn clients_of_servers_that_stay_do_not_notice_a_change_of_leader() {
    for seed in 100..102 {
        keeps_its_promises(Options { faults_ms: 20_000, ..Options::of(Scenario::LeaderChanges, seed) });
    }
}

#[test]
fn proxies_move_sessions_and_replay_their_requests() {
    let options = Options::of(Scenario::Chaos, 35);
    assert!(options.is_proxied);
    let outcome = run(options, false).unwrap_or_else(|failure| panic!("{}", failure.why));
    for what in ["moved: connection_lost", "moved: rebalanced", "replayed reads", "replayed writes"] {
        assert!(outcome.proxies[what] > 0, "{what}: {:?}", outcome.proxies);
    }
}

#[test]
fn no_client_starves_during_floods() {
    for (scenario, is_tight) in [(Scenario::Calm, true), (Scenario::Chaos, false)] {
        let options = Options { greedy: 12, is_tight, faults_ms: 12_000, ..Options::of(scenario, 17) };
        let outcome = run(options, false).unwrap_or_else(|failure| panic!("{}", failure.why));
        assert!(outcome.checks[&Promise::Fairness] > 0);
        assert_eq!(outcome.rare.contains_key("floods during faults"), scenario == Scenario::Chaos);
    }
}

#[test]
fn servers_restart_behind_the_entries_that_they_have_applied() {
    let only = Some([Kind::SlowMinority, Kind::LaggingPowerCut].into());
    let options = Options { servers: 3, is_tight: false, only, ..Options::of(Scenario::Degraded, 2) };
    let outcome = run(options, false).unwrap_or_else(|failure| panic!("{}", failure.why));
    assert!(outcome.faults.contains_key(&Kind::LaggingPowerCut), "{:?}", outcome.faults);
    assert!(outcome.checks[&Promise::Unnoticed] > 0);
}

#[test]
fn a_power_cut_keeps_two_membership_entries_without_their_commit_index() {
    let is_torn = |seed| {
        let options =
            Options { servers: 3, programs: 0, is_tight: false, ..short(Scenario::TornChanges, seed) };
        let outcome = run(options, false).unwrap_or_else(|failure| panic!("seed {seed}: {}", failure.why));
        outcome.rare.contains_key("torn writes that kept two membership entries without their commit index")
    };
    assert!((0..20).any(is_torn));
}

#[test]
fn clients_reach_the_ends_of_counters() {
    let options = Options { servers: 3, clients: 6, faults_ms: 15_000, ..Options::of(Scenario::Calm, 10) };
    let outcome = run(options, false).unwrap_or_else(|failure| panic!("{}", failure.why));
    for what in ["writes after the last sequence number", "writes after version -1 was skipped"] {
        assert!(outcome.rare.contains_key(what), "{what}: {:?}", outcome.rare);
    }
}

#[test]
fn clients_reach_the_limits_of_tenants() {
    let options = Options { servers: 3, clients: 12, faults_ms: 15_000, ..Options::of(Scenario::Calm, 5) };
    let outcome = run(options, false).unwrap_or_else(|failure| panic!("{}", failure.why));
    for what in ["reads refused at a tenant's limit", "writes refused at a tenant's limit"] {
        assert!(outcome.rare.contains_key(what), "{what}: {:?}", outcome.rare);
    }
}

#[test]
fn ensembles_of_one_three_five_and_seven() {
    for servers in [1, 3, 5, 7] {
        keeps_its_promises(Options { servers, ..short(Scenario::Chaos, 200) });
    }
}

#[test]
fn a_majority_is_lost_only_when_there_is_an_ensemble() {
    // With this seed the servers bootstrap late. Reads without a quorum must still be checked.
    keeps_its_promises(Options { is_proxied: false, ..Options::of(Scenario::NoQuorum, 711249) });
}

#[test]
fn a_lagging_server_sends_earlier_events_while_a_connection_waits_for_its_lease() {
    keeps_its_promises(Options { servers: 5, ..Options::of(Scenario::FlakyNetwork, 63000999) });
}

#[test]
fn a_fault_waits_for_its_trigger_and_a_reseed_keeps_earlier_events() {
    let aim: TriggeredFault = "crash@lead.0+1000".parse().unwrap();
    let options = Options { faults_ms: 6_000, aims: [aim].into(), ..Options::of(Scenario::Calm, 12) };
    assert!(options.to_string().ends_with("--aim crash@lead.0+1000"), "{options}");
    let first = run(options.clone(), false).unwrap();
    assert_eq!(first.faults.into_iter().collect::<Vec<_>>(), [(Kind::Crash, 1)]);
    let turned = Options { turns: [5_000_000].into(), ..options.clone() };
    assert_ne!(first.trace_hash, keeps_its_promises(turned));
    let late = Options { turns: [u64::MAX].into(), ..options };
    assert_eq!(first.trace_hash, keeps_its_promises(late));
}

#[test]
fn options_are_a_command_line_and_faults_can_be_left_out() {
    let options = Options {
        faults_ms: 6_000,
        only: Some([Kind::Crash].into()),
        without: [0].into(),
        most_faults: Some(2),
        ..Options::of(Scenario::Chaos, 8)
    };
    let text = options.to_string();
    for word in
        ["--seed 8", "--scenario chaos", "--faults-ms 6000", "--only crash", "--without 0", "--most-faults 2"]
    {
        assert!(text.contains(word), "{text}");
    }
    let outcome = run(options, false).unwrap();
    assert_eq!(
        outcome.faults.into_iter().collect::<Vec<_>>(),
        [(Kind::Crash, 1)],
        "of two the first is left out"
    );
}

//! Three servers with a round trip between them.

use super::*;

const DISTANT_RUN_US: u64 = 10_000_000;

/// Returns the mean latency of writes. `clients` wait for their replies, and `per_second` further writes arrive at random.
fn latency_us(fsync_us: u64, round_trip_us: u64, clients: u64, per_second: u64, knows_lag: bool) -> u64 {
    let (mut group, mut batch, mut seed) = (GroupCommit::default(), BatchBuilder::default(), 1);
    let first = |client| {
        Reverse((random(&mut seed, if client < clients { 3 * fsync_us } else { DISTANT_RUN_US }), client))
    };
    let mut arrivals: BinaryHeap<_> =
        (0..clients + per_second * DISTANT_RUN_US / 1_000_000).map(first).collect();
    let (mut waiting, mut latencies, mut syncs, mut commits) =
        (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    let (mut durable, mut committed) = (0, 0);
    for now in (0..DISTANT_RUN_US).step_by(50) {
        while arrivals.peek().is_some_and(|&Reverse((at, _))| at <= now) {
            waiting.extend(arrivals.pop());
            batch.append(&[0, 0, 0, 1, 0]);
        }
        durable += usize::from(syncs.get(durable).is_some_and(|&at| at <= now));
        committed += usize::from(commits.get(committed).is_some_and(|&at| at <= now));
        group.set_time(now);
        if knows_lag {
            group.observe_log(LogIndex(durable as u64), LogIndex(committed as u64));
        }
        if group.is_due(syncs.len() - durable, &batch) && !batch.is_empty() {
            batch.take(usize::MAX, 0, None);
            group.proposed(&batch);
            let [sync, commit] =
                [0, round_trip_us].map(|delay| now + fsync_us + delay + random(&mut seed, fsync_us / 16));
            syncs.push(sync);
            commits.push(commit);
            for Reverse((arrived, client)) in waiting.drain(..) {
                let back = commit + round_trip_us * u64::from(client % 3 > 0) + 100 + random(&mut seed, 300);
                latencies.push(back - arrived);
                arrivals.extend((client < clients).then_some(Reverse((back, client))));
            }
        }
    }
    latencies.iter().sum::<u64>() / latencies.len() as u64
}

#[test]
fn the_clients_of_all_servers_share_each_fsync() {
    for clients in [4, 16, 128] {
        let latency = latency_us(8_000, 4_000, clients, 0, true);
        assert!(latency < 17_500, "{clients}: {latency}");
    }
}

#[test]
fn other_loads_lose_little_by_the_wait() {
    for (fsync_us, round_trip_us) in
        [(2_000, 1_000), (8_000, 2_000), (8_000, 4_000), (8_000, 7_500), (2_000, 8_000)]
    {
        for (clients, per_second) in
            [(1, 0), (2, 0), (4, 0), (16, 0), (16, 50), (4, 200), (0, 50), (0, 300), (0, 3_000)]
        {
            let [before, after] = [false, true]
                .map(|knows_lag| latency_us(fsync_us, round_trip_us, clients, per_second, knows_lag));
            // In a mixed load, the random arrivals wait for the others.
            let percent = if clients > 0 && per_second > 0 { 105 } else { 101 };
            assert!(
                after <= before * percent / 100,
                "{fsync_us} {round_trip_us} {clients} {per_second}: {before} {after}"
            );
        }
    }
}

//! Derives a plan from a seed.

use fastrand::Rng;

/// Returns the options of the seed's plan.
pub fn plan(seed: u64) -> String {
    let rng = &mut Rng::with_seed(seed);
    let servers = pick(rng, "1 3 3 3 3 5");
    let timeout = if rng.u8(..3) == 0 { 6 } else { 10 };
    let mut options = vec![format!("--servers {servers} --timeout {timeout}")];
    if rng.u8(..4) == 0 {
        options.push("--tls".into());
    }
    if rng.u8(..5) == 0 {
        options.push(format!("--memory {}", pick(rng, "128 256")));
    }
    if rng.u8(..10) == 0 {
        options.push(blackouts(rng, timeout * 1_000));
        options.push("--load readers:clients=30,size=100B,rest=200ms".into());
        return options.join(" ");
    }
    if rng.u8(..4) == 0 {
        options.push("--dead-client --seconds 12".into());
    }
    if rng.u8(..4) == 0 {
        options.push("--moving-client".into());
    }
    let (mut conditions, targets) = if servers == "1" {
        (vec![disk(rng), process(rng)], "all")
    } else {
        let outage = format!("outage:at={}s,for={}ms", rng.u8(1..3), pick(rng, "500 1300 2000 3000"));
        (
            vec![disk(rng), disk(rng), process(rng), link(rng), link(rng), outage],
            "leader follower minority all",
        )
    };
    rng.shuffle(&mut conditions);
    conditions.truncate(rng.u8(1..=3).into());
    options.extend(conditions.iter().map(|text| format!("--condition {text},on={}", pick(rng, targets))));
    options.extend(load(rng).map(|text| format!("--load {text}")));
    options.join(" ")
}

/// Returns the options of a plan with all libraries. These plans are a series of their own.
pub fn library_plan(seed: u64) -> String {
    let rng = &mut Rng::with_seed(seed);
    let timeout_ms = 1_000 * rng.u64(6..=18);
    let (faults, length_ms) = match rng.u8(..3) {
        0 => resume_without_commits(rng, timeout_ms),
        1 => resume_before_election(rng, timeout_ms),
        _ => short_interruption(rng, timeout_ms),
    };
    let (timeout, seconds) = (timeout_ms / 1_000, length_ms.div_ceil(1_000));
    format!("--libraries --rng-seed {seed} --timeout {timeout} --seconds {seconds} {faults}")
}

/// A follower's clients have to move while the only remaining majority has a bad disk. Returns the options and their length in ms.
fn resume_without_commits(rng: &mut Rng, timeout_ms: u64) -> (String, u64) {
    let disk = pick(rng, "stalled-disk: stalled-disk: slow-disk:sync=1s, slow-disk:sync=3s,");
    let (on, lasts) = (pick(rng, "follower follower leader"), rng.u64(timeout_ms * 3 / 5..timeout_ms));
    let (loss, at) = (pick(rng, "down down down pause outage"), rng.u64(200..1_500));
    let faults =
        format!("--condition {disk}on={on},for={lasts}ms --condition {loss}:on=last-follower,at={at}ms");
    (faults, lasts + timeout_ms / 2)
}

/// Holders resume late, and the servers that know of it fail before they can commit it.
fn resume_before_election(rng: &mut Rng, timeout_ms: u64) -> (String, u64) {
    let resume = rng.u64(timeout_ms * 3 / 4..timeout_ms * 19 / 20);
    let (stall, crash) = (resume - rng.u64(300..1_200), resume + rng.u64(500..1_800));
    let (absence, loss) = (pick(rng, "outage outage down"), pick(rng, "outage outage unplug pause down"));
    let (absent, restart) = (crash - stall, rng.u64(300..1_000));
    let stalled = absent + restart;
    let faults = format!(
        "--late-resume {resume}ms --condition stalled-disk:on=follower,at={stall}ms,for={stalled}ms \
         --condition {absence}:on=last-follower,at={stall}ms,for={absent}ms \
         --condition down:on=follower,at={crash}ms,for={restart}ms --condition {loss}:on=leader,at={crash}ms"
    );
    (faults, crash + timeout_ms)
}

/// A server or its links pause while all disks are equally slow, which idle servers have not noticed.
fn short_interruption(rng: &mut Rng, timeout_ms: u64) -> (String, u64) {
    let sync = pick(rng, "20ms 500ms 1s 2s");
    let fault = pick(rng, "pause:on=leader pause:on=last-follower outage:on=leader outage:on=all");
    let (at, lasts) = (rng.u64(2_000..6_000), rng.u64(500..=3_000));
    let idle = if rng.bool() { format!("--idle {}ms", at + lasts) } else { String::new() };
    let faults =
        format!("{idle} --condition slow-disk:sync={sync},at=2s --condition {fault},at={at}ms,for={lasts}ms");
    (faults, at + lasts + timeout_ms)
}

/// Returns four blackouts, each twice as long as the one before. The last takes between half of the timeout and all of it.
fn blackouts(rng: &mut Rng, timeout_ms: u64) -> String {
    let first = rng.u64(timeout_ms / 16..=timeout_ms / 8);
    // TCP's backoff can prolong the silence to twice the blackout.
    let every = 3 * first;
    let end = (1 + 2 + 4) * every + 8 * first;
    format!("--condition blackout:for={first}ms,every={every}ms,grow=100% --seconds {}", end.div_ceil(1_000))
}

fn disk(rng: &mut Rng) -> String {
    match rng.u8(..8) {
        0..3 => format!("slow-disk:sync={}", pick(rng, "20ms 50ms 200ms 500ms 2s")),
        3..5 => format!("decaying-disk:sync={}", pick(rng, "300ms 1s 2s")),
        5..7 => format!("stalled-disk:at={}s,for={}s", rng.u8(..3), rng.u8(1..7)),
        _ => format!("full-disk:at=1s,for={}s", rng.u8(2..6)),
    }
}

fn process(rng: &mut Rng) -> String {
    match rng.u8(..5) {
        0..2 => format!("pause:at=1s,for={}ms,every={}s", pick(rng, "300 1200 2500"), rng.u8(4..9)),
        2..4 => format!("cpu:share={}%", pick(rng, "20 50")),
        _ => format!("down:at=1s,for={}s", rng.u8(1..4)),
    }
}

fn link(rng: &mut Rng) -> String {
    let (round_trip, loss) = (pick(rng, "2 10 30 80 160"), pick(rng, "0 0 0.1 1"));
    format!("link:rtt={round_trip}ms,loss={loss}%,rate={}MB", pick(rng, "1 2 10 100"))
}

fn load(rng: &mut Rng) -> Option<String> {
    match rng.u8(..5) {
        0..2 => Some(format!("values:size={}", pick(rng, "30kB 100kB 300kB 1MB"))),
        2 => Some(format!("multis:creates={},size={}", pick(rng, "50 200 700"), pick(rng, "10B 1kB"))),
        3 => Some(format!("readers:{}", pick(rng, "clients=20,size=1MB clients=100,size=100kB"))),
        _ => None,
    }
}

pub fn pick(rng: &mut Rng, words: &'static str) -> &'static str {
    rng.choice(words.split(' ').collect::<Vec<_>>()).expect("splitting yields at least one word")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plans::plan::Plan;

    #[test]
    fn library_seeds_give_valid_plans_of_every_kind() {
        let plans: String =
            (0..200).map(|seed| Plan::parse(&library_plan(seed)).unwrap().to_string()).collect();
        for part in ["late-resume", "stalled-disk:on=leader", "slow-disk:sync=2s", "timeout 6", "timeout 18"]
        {
            assert!(plans.contains(part), "{part}");
        }
    }

    #[test]
    fn seeds_give_valid_plans_of_every_kind() {
        let plans: String = (0..200).map(|seed| Plan::parse(&plan(seed)).unwrap().to_string()).collect();
        let parts = "servers 1,servers 5,tls,memory,dead-client,slow-,decaying-,stalled-,full-,link,outage,\
                     blackout,moving-client,pause,cpu,down,values,multis,readers";
        for part in parts.split(',') {
            assert!(plans.contains(part), "{part}");
        }
    }
}

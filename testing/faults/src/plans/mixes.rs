//! Derives a mix from a seed: plans that together run all workloads under every kind of fault once.

use std::ops::Range;

use fastrand::Rng;

use super::condition::Condition;
use super::parameters::Parsed;
use super::plan::{Options, Plan};
use super::seeds::pick;

const WORKLOADS: &str = "register,set,queue,lock,membership,watch";
/// The default length of a plan: enough for several snapshots.
const SECONDS: u64 = 20;
/// The default session timeout in seconds: short enough for sessions to expire during a fault.
const TIMEOUT: u64 = 4;
/// Milliseconds between two chances for a fault to start.
const GAP: Range<u64> = 100..2_500;

pub struct Mixer<'a> {
    pub options: &'a Options,
    /// The kinds of conditions to use. Empty stands for all that are possible.
    pub kinds: &'a [String],
    pub has_namespaces: bool,
    pub has_library: bool,
}

impl Mixer<'_> {
    /// Returns the options of each plan of the seed's mix.
    pub fn plans(&self, seed: u64) -> Parsed<Vec<String>> {
        let rng = &mut Rng::with_seed(seed);
        let (servers, timeout) = (self.options.servers.unwrap_or(3), self.options.timeout.unwrap_or(TIMEOUT));
        let common = format!("--servers {servers} --timeout {timeout} --workload {WORKLOADS}");
        let base = Plan::parse(&common)?;
        let one = if seed % 2 == 1 || servers == 1 { "free-leader" } else { "free-follower" };
        // A majority needs three servers, so smaller ensembles omit these faults.
        let many = if servers < 3 { "majority" } else { "majority all" };
        let mut waiting = Vec::new();
        for text in conditions(rng, one, many, timeout * 1_000) {
            let condition: Condition = text.parse()?;
            let is_possible = condition.least_servers() <= servers;
            let plan = Plan { conditions: vec![condition.clone()], ..base.clone() };
            let is_wanted = match self.kinds {
                [] => self.has_namespaces || !plan.needs_namespaces(),
                kinds => kinds.iter().any(|wanted| wanted == kind(&condition)),
            };
            if is_possible && is_wanted && (self.has_library || !plan.needs_library()) {
                waiting.push(condition);
            }
        }
        if let Some(missing) = self.kinds.iter().find(|&wanted| !waiting.iter().any(|it| kind(it) == wanted))
        {
            return Err(format!(
                "a mix with --servers {servers} has no fault {missing}; --list prints its plans"
            ));
        }
        rng.shuffle(&mut waiting);
        let mut plans = Vec::new();
        while !waiting.is_empty() {
            let schedule =
                schedule(&mut waiting, servers, self.options.seconds.unwrap_or(SECONDS) * 1_000, rng);
            let client = if (seed % 2 + plans.len() as u64) % 2 == 1 { "stock" } else { "own" };
            plans.push(format!("{common} --client {client} --rng-seed {} {schedule}", rng.u32(1..)));
        }
        Ok(plans)
    }
}

/// Returns a condition of every kind, without its start. `one` is the target of those that affect one server, and `many`
/// lists the targets of those that end the service.
fn conditions(rng: &mut Rng, one: &'static str, many: &'static str, timeout_ms: u64) -> Vec<String> {
    let mut one_or_all = || if rng.u8(..4) == 0 { "all" } else { one };
    let [far, full, slow, stalled, back, ahead, jump] = std::array::from_fn(|_| one_or_all());
    let (delay, usual) = (rng.u64(1..80), || 500..7_000);
    let mut past = || format!("clock-back:by={}min,", rng.u64(1..30 * 24 * 60));
    let pasts = [past(), past()];
    let mut future = || format!("clock-ahead:by={}d,", rng.u64(1..20 * 365));
    let futures = [future(), future()];
    let timed: [(&str, &str, Range<u64>); _] = [
        ("down:", one, 1..4_000),
        ("down:", pick(rng, many), 1..3_000),
        ("stop:", one, 1..4_000),
        ("pause:", one, 50..1_000),
        ("pause:", one, timeout_ms + 500..timeout_ms + 2_500),
        ("pause:", pick(rng, many), 500..6_000),
        ("unplug:", one, usual()),
        ("partition:", pick(rng, "minority majority"), usual()),
        (&format!("partition:drop={},peers={},", pick(rng, "in out"), pick(rng, "1 2 8")), one, usual()),
        ("partition:peers=1,", one, usual()),
        (&format!("link:rtt={}ms,jitter={delay}ms,loss={}%,", 2 * delay, rng.u8(..8)), one, usual()),
        // An election takes several round trips.
        ("link:rtt=600ms,", far, 3_000..10_000),
        (pick(rng, "half-open: silent-restart:"), one, usual()),
        ("full-disk:", full, usual()),
        (&format!("slow-disk:sync={}ms,", rng.u64(5..500)), slow, usual()),
        ("stalled-disk:", stalled, usual()),
        ("read-only-disk:", one, usual()),
        (&pasts[0], back, usual()),
        (&futures[0], ahead, usual()),
        (if rng.bool() { &pasts[1] } else { &futures[1] }, jump, 10..200),
        ("reconfig:", one, 1..5_000),
    ];
    let timed =
        timed.into_iter().map(|(fault, on, lasts)| format!("{fault}on={on},for={}ms", rng.u64(lasts)));
    timed
        .chain([
            format!("corrupt:on={one}"),
            format!("wipe:on={one}"),
            "restore".into(),
            "lost-writes".into(),
        ])
        .collect()
}

/// Takes conditions from `waiting` until a plan of `length_ms` is full, and returns its options. Two conditions may overlap if
/// each affects one server.
fn schedule(waiting: &mut Vec<Condition>, servers: u8, length_ms: u64, rng: &mut Rng) -> String {
    let may_overlap = |it: &Condition| servers > 1 && it.on.is_single() && !it.fault.is_exclusive();
    let (mut options, mut now, mut end) = (String::new(), 0, 0);
    // The end of each active condition, and whether another may join it.
    let mut active: Vec<(u64, bool)> = Vec::new();
    while !waiting.is_empty() {
        now += rng.u64(GAP);
        active.retain(|&(end, _)| end >= now);
        let has_room = matches!(active[..], [(_, true)]) && rng.bool();
        let Some(next) = waiting.iter().position(|it| active.is_empty() || has_room && may_overlap(it))
        else {
            continue;
        };
        let until = now + waiting[next].end().as_millis() as u64;
        if until >= length_ms && !options.is_empty() {
            break;
        }
        let condition = waiting.remove(next);
        let separator = if condition.text.contains(':') { ',' } else { ':' };
        options += &format!(" --condition {}{separator}at={}ms", condition.text, now.min(length_ms - 1));
        active.push((until, may_overlap(&condition)));
        end = end.max(until);
    }
    format!("--seconds {}{options}", end / 1_000 + 1)
}

fn kind(condition: &Condition) -> &str {
    condition.text.split(':').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    fn mix(seed: u64, servers: &str, kinds: &[String], has_namespaces: bool) -> Parsed<Vec<Plan>> {
        let options = &Options::parse_from(["plan", "--servers", servers]);
        let texts = Mixer { options, kinds, has_namespaces, has_library: true }.plans(seed)?;
        texts.iter().map(|text| Plan::parse(text)).collect()
    }

    #[test]
    fn every_fault_runs_its_course_in_a_valid_plan() {
        for seed in 0..30 {
            let plans = mix(seed, "3", &[], true).unwrap();
            assert_eq!(plans.iter().map(|plan| plan.conditions.len()).sum::<usize>(), 25);
            assert!(plans.iter().all(|plan| plan.conditions.iter().all(|it| it.end() <= plan.length)));
            assert_ne!(plans[0].client, plans[1].client);
        }
    }

    #[test]
    fn a_mix_needs_privileges_only_on_request() {
        for (seed, servers) in (0..30).zip(["1", "2", "5"].into_iter().cycle()) {
            assert!(!mix(seed, servers, &[], false).unwrap().iter().any(Plan::needs_namespaces));
        }
    }

    #[test]
    fn an_impossible_fault_is_refused() {
        assert_eq!(mix(1, "3", &["wipe".into()], false).unwrap()[0].conditions.len(), 1);
        assert!(mix(1, "1", &["wipe".into()], false).is_err());
    }
}

//! Known defects. Their findings are reported but fail no run. Remove an entry together with its cause.

use super::condition::{Fault, Target};
use super::judge::{Finding, Measure};
use super::plan::{Plan, System};

/// Returns the known cause of a finding.
pub fn cause(plan: &Plan, finding: &Finding) -> Option<&'static str> {
    let proxied = finding.system == System::Proxied;
    let interrupted = [Fault::Down, Fault::Pause, Fault::Outage].into_iter().any(|fault| plan.has(fault));
    let all_disks_slow = plan.conditions.iter().any(|c| {
        c.on == Target::All
            && matches!(c.fault, Fault::SlowDisk(_) | Fault::DecayingDisk(_) | Fault::StalledDisk)
    });
    Some(match &finding.measure {
        Measure::Disconnects if proxied && interrupted && !plan.loads.is_empty() => {
            "the proxy cannot move a session with large requests or replies in flight"
        }
        Measure::Disconnects if proxied && all_disks_slow => {
            "the proxy treats servers with slow disks as failed"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::cases::CASES;

    fn is_known(plan: &str, system: System, measure: Measure) -> bool {
        cause(&Plan::parse(plan).unwrap(), &Finding { system, measure, text: String::new() }).is_some()
    }

    #[test]
    fn a_cause_covers_only_its_own_symptom() {
        let of = |system, measure| is_known("--condition slow-disk:on=all,sync=3s", system, measure);
        assert!(of(System::Proxied, Measure::Disconnects));
        assert!(!of(System::Proxied, Measure::Gap));
        assert!(!of(System::Ostler, Measure::Disconnects));
    }

    #[test]
    fn no_named_case_is_excused_for_direct_clients() {
        use Measure::*;
        for (name, plan) in CASES {
            for measure in [Guarantee, Write, Sync, Bulk, Gap, Disconnects, Lock, Elections, Bytes, Serving] {
                assert!(!is_known(plan, System::Ostler, measure), "{name}");
            }
        }
    }
}

//! Removes steps from a failing plan while it keeps failing (Zeller's delta debugging).

use super::plan::Plan;
use super::step::Step;

/// Returns the shortest failing plan that was found. `fails` runs a plan, and returns the number of steps that it
/// started if it failed.
pub fn shrink(plan: &Plan, started: usize, mut fails: impl FnMut(&Plan) -> Option<usize>) -> Plan {
    let truncated =
        |plan: &Plan, length| Plan::new(plan.steps()[..length].to_vec()).unwrap_or_else(|_| plan.clone());
    let mut best = truncated(plan, started);
    let mut size = best.steps().len();
    loop {
        size = size.div_ceil(2);
        let (mut from, before) = (0, best.steps().len());
        while from < best.steps().len() {
            let is_kept = |&(at, step): &(usize, &Step)| {
                !(from..from + size).contains(&at) || matches!(step, Step::Form(_))
            };
            let steps = best.steps().iter().enumerate().filter(is_kept).map(|(_, step)| step.clone());
            let shorter = Plan::new(steps.collect()).expect("`form` is kept");
            match (shorter.steps().len() < best.steps().len()).then(|| fails(&shorter)).flatten() {
                Some(started) => best = truncated(&shorter, started),
                None => from += size,
            }
        }
        if size == 1 && best.steps().len() == before {
            return best;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_steps_that_cause_the_failure_remain() {
        let plan =
            "standalone 1; form 1,2,3; restart 1; wipe 2; backup; settle; restart 3; export; wipe 1; settle";
        let fails = |plan: &Plan| {
            let position = |text| plan.steps().iter().position(|step| step.to_string() == text);
            position("wipe 2").and(position("export")).map(|at| at + 1)
        };
        assert_eq!(shrink(&plan.parse().unwrap(), 8, fails).to_string(), "form 1,2,3; wipe 2; export");
    }

    #[test]
    fn a_failure_that_does_not_recur_keeps_the_steps_up_to_it() {
        let plan = "form 1,2,3; restart 1; wipe 2; backup".parse().unwrap();
        assert_eq!(shrink(&plan, 3, |_| None).to_string(), "form 1,2,3; restart 1; wipe 2");
    }
}

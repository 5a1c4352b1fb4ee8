//! A plan: the steps of one life cycle. Its text form separates them by semicolons or line breaks.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::step::Step;
use crate::plans::parameters::Parsed;

/// Preparations, one `form`, and any other steps.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Plan(Vec<Step>);

impl Plan {
    pub fn new(steps: Vec<Step>) -> Parsed<Plan> {
        let mut rest = steps.iter().skip_while(|step| step.is_preparation());
        if !matches!(rest.next(), Some(Step::Form(_))) {
            return Err(
                "a plan needs a `form` step, which only `install`, `with`, `preset` and `standalone` may precede"
                    .into(),
            );
        }
        match rest.find(|step| step.is_preparation() || matches!(step, Step::Form(_))) {
            Some(step) => Err(format!("`{step}` cannot follow `form`")),
            None => Ok(Plan(steps)),
        }
    }

    pub fn steps(&self) -> &[Step] {
        &self.0
    }
}

impl FromStr for Plan {
    type Err = String;

    fn from_str(text: &str) -> Parsed<Plan> {
        let steps = text.split([';', '\n']).map(str::trim).filter(|step| !step.is_empty());
        let parse = |step: &str| step.parse().map_err(|error| format!("`{step}`: {error}"));
        Plan::new(steps.map(parse).collect::<Parsed<_>>()?)
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(Step::to_string).collect::<Vec<_>>().join("; "))
    }
}

impl From<Plan> for String {
    fn from(plan: Plan) -> String {
        plan.to_string()
    }
}

impl TryFrom<String> for Plan {
    type Error = String;

    fn try_from(text: String) -> Parsed<Plan> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_prints_the_text_that_reproduces_it() {
        let text = "install old; with secret-file; standalone 1; standalone 2 written; form 1,2,3; edit 1,2,3,4o on 4,1; await-edit; undo-edit; \
                    edit 1,2,4; mistake 1 port; reconfig 1,2,3; restart 1; wipe 2; copy 1 to 2; save-directory 3; \
                    restore-directory 3; reinstall 1; reinstall 2 written; move-leader 3; try upgrade-check 1; backup; \
                    restore 2; upgrade 1; export; take-over; fault 1 down:for=1s; fault leader pause:at=1s,for=2s; \
                    fault all outage:for=1s; settle; recover 1,2; restore 3 beside 1,2; save-disk 1; roll-back 1; clone 1; \
                    clone 2 readdressed; lab 3 copy 3; lab 1,2,3 restore 1,2; reuse 3; partition 1,8 for 500ms; await-faults; \
                    remove-copies; move 2; reboot 7; damage 1 key-path; renew 1,2 other-ca; reset-links; \
                    filter observers; repair; roll tls; rotate-ca 2; in-lab members 1,2,4o; in-lab wipe 1; in-lab move-leader 2; \
                    in-lab mistake 3; swap-volume 2,3; image 1,2; await-service 6,7; lines 6; lines 6,7 naming 3; firewall on; \
                    firewall off; right-lines; upgrade-all; curator";
        assert_eq!(text.replace("; ", "\n").parse::<Plan>().unwrap().to_string(), text);
    }

    #[test]
    fn mistakes_are_refused() {
        for text in [
            "",
            "wipe 1; form 1",
            "form 1; form 1",
            "form 1; standalone 2",
            "form 1o",
            "form 1,6",
            "form 1; wipe",
            "form 1; fault 1 pause",
            "form 1; fault 1 full-disk:for=1s",
            "form 1; fault 1 pause:for=1s,on=leader",
        ] {
            assert!(text.parse::<Plan>().is_err(), "{text}");
        }
    }
}

//! Tells a paused process from an unreachable host, by whether the host answered while the process was silent.

use serde::{Deserialize, Serialize};

/// Returns the verdict about a silent `process`, which is "client" or "proxy", with its limits and its remedy.
pub(super) fn verdict(process: &str, host_answers: Option<bool>) -> String {
    match host_answers {
        Some(true) => format!(
            "Its host still answered, so the {process} process was paused or blocked: garbage collection, CPU starvation, a stop \
             signal, or a callback blocking its thread. Check the {process}'s log and CPU limit at that time. A load balancer or \
             sidecar that terminates TCP answers too, and would hide a network fault behind it. A fault that ended just \
             before the expiry also looks like a pause, as may a path that drops only large packets."
        ),
        Some(false) => format!(
            "Its host did not answer either, or only some of its packets arrived, so the host or the network path was unreachable: a \
             failed host or link, a suspended virtual machine, a firewall or NAT that drops the connection's packets, or a link that \
             drops large ones (MTU). Check the {process}'s host and the network at that time."
        ),
        None => format!(
            "The evidence does not decide whether the {process} process was paused (garbage collection, CPU starvation, a callback \
             blocking its thread) or the network dropped its packets (a firewall, a failed host or link). Check the {process}'s log \
             and host at that time."
        ),
    }
}

/// The verdicts about a group of silent sessions.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
pub(crate) struct Verdicts {
    paused: u32,
    unreachable: u32,
}

impl Verdicts {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Verdicts::default()
    }

    pub(crate) fn add(&mut self, host_answers: Option<bool>) {
        self.paused = self.paused.saturating_add(u32::from(host_answers == Some(true)));
        self.unreachable = self.unreachable.saturating_add(u32::from(host_answers == Some(false)));
    }

    /// Returns the clause that describes why `sessions` were lost, unless none has a verdict.
    pub(crate) fn clause(self, sessions: u32, is_of_proxy: bool) -> Option<String> {
        let failure = if is_of_proxy { "their proxy stopped responding" } else { "heartbeats stopped" };
        let undecided = sessions.saturating_sub(self.paused).saturating_sub(self.unreachable);
        let all = [
            (self.paused, "process paused or blocked"),
            (self.unreachable, "host or network unreachable"),
            (undecided, "undecided"),
        ];
        let parts =
            all.iter().filter(|(count, _)| *count > 0).map(|&(count, verdict)| match count == sessions {
                true => verdict.to_owned(),
                false => format!("{verdict} for {count}"),
            });
        (!self.is_empty()).then(|| format!("{failure} ({})", parts.collect::<Vec<_>>().join(", ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_counts_its_verdicts_unless_they_agree() {
        let clause = |all: &[Option<bool>]| {
            let mut verdicts = Verdicts::default();
            all.iter().for_each(|&answers| verdicts.add(answers));
            verdicts.clause(all.len() as u32, false)
        };
        assert_eq!(clause(&[None, None]), None);
        assert_eq!(clause(&[Some(false); 2]).unwrap(), "heartbeats stopped (host or network unreachable)");
        assert_eq!(
            clause(&[Some(true), None, Some(true)]).unwrap(),
            "heartbeats stopped (process paused or blocked for 2, undecided for 1)"
        );
    }
}

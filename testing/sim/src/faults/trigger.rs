//! Triggers: server events at which a fault does most harm, and faults that wait for them.

use std::fmt;
use std::str::FromStr;

use super::Fault;
use super::kind::Kind;
use super::named::named;
use crate::world::{Event, World};
use crate::{Micros, Random};

named! {
    /// A server event that can trigger a fault.
    Trigger {
        /// The process has restarted with existing data.
        Start = "start",
        /// A link to another server is established.
        Link = "link",
        /// The server sends its first report to a leader since it started.
        Report = "report",
        /// A new term or vote is being written to disk, and has not been sent yet.
        Vote = "vote",
        /// The server becomes leader.
        Lead = "lead",
        /// The server loses its leader.
        Orphan = "orphan",
        /// The server is asked to hand over its leadership.
        HandOver = "hand-over",
        /// A session expiry is being written to disk.
        Expiry = "expiry",
        /// A client reconnects with an existing session.
        Return = "return",
        /// The server starts writing a snapshot.
        Snapshot = "snapshot",
        /// The server starts fetching another server's snapshot.
        Fetch = "fetch",
        /// The server is about to install a fetched snapshot.
        Install = "install",
        /// The server has applied a membership change.
        Members = "members",
        /// The server joins an ensemble.
        Join = "join",
        /// The disk has no space for more entries.
        Full = "full",
    }
}

/// A fault that waits for a trigger. `Display` gives its command-line form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TriggeredFault {
    pub kind: Kind,
    pub trigger: Trigger,
    /// Occurrences of the trigger to skip, on any server.
    pub passed: u32,
    /// Delay between the trigger and the fault.
    pub delay: Micros,
}

impl fmt::Display for TriggeredFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TriggeredFault { kind, trigger, passed, delay } = self;
        write!(f, "{kind}@{trigger}.{passed}+{delay}")
    }
}

impl FromStr for TriggeredFault {
    type Err = String;

    fn from_str(text: &str) -> Result<TriggeredFault, String> {
        let form = || {
            "expected FAULT@TRIGGER.N+US; crash@vote.0+150 is a crash 150 us after the first vote".to_owned()
        };
        let (kind, rest) = text.split_once('@').ok_or_else(form)?;
        let (trigger, rest) = rest.split_once('.').ok_or_else(form)?;
        let (passed, delay) = rest.split_once('+').ok_or_else(form)?;
        let kind: Kind = kind.parse().map_err(|others| format!("unknown fault {kind}; {others}"))?;
        if !kind.may_wait() {
            return Err(format!("{kind} cannot wait for a trigger"));
        }
        Ok(TriggeredFault {
            kind,
            trigger: trigger.parse().map_err(|others| format!("unknown trigger {trigger}; {others}"))?,
            passed: passed.parse().map_err(|_| form())?,
            delay: delay.parse().map_err(|_| form())?,
        })
    }
}

impl Kind {
    /// Returns whether the fault can wait for a trigger and then hit the server on which it fired.
    pub(crate) fn may_wait(self) -> bool {
        use Kind::*;
        matches!(
            self,
            Crash
                | PowerCut
                | CrashAtEffect
                | CrashAtDisk
                | Pause
                | LongPause
                | Stop
                | HandOver
                | Block
                | Isolate
                | Partition
                | BreakLink
                | FlakyLink
                | SlowLink
                | SlowServer
                | TwiceSent
                | SlowDisk
                | StalledDisk
                | SlowMinority
                | LaggingPowerCut
                | NarrowLinks
                | DiskError
        )
    }
}

/// Upper bounds for the delay after a trigger. An fsync takes 0.2 to 3 ms, and a message half of that.
pub(super) const DELAYS: [Micros; 4] = [200, 3_000, 50_000, 1_000_000];

impl TriggeredFault {
    /// Draws a trigger and a delay for a fault of this kind.
    pub(crate) fn draw(kind: Kind, random: &mut Random) -> TriggeredFault {
        let trigger = random.pick(Trigger::ALL);
        let longest = random.pick(&DELAYS);
        TriggeredFault { kind, trigger, passed: random.below(4) as u32, delay: random.below(longest) }
    }
}

impl World {
    /// Fires a trigger on a server, and schedules the faults that waited for it.
    pub(crate) fn trigger(&mut self, server: usize, trigger: Trigger) {
        self.record_step(Some(server), trigger.name());
        let mut due = Vec::new();
        self.faults.waiting.retain_mut(|(aim, left)| {
            let is_due = aim.trigger == trigger && *left == 0;
            if is_due {
                due.push(*aim);
            } else if aim.trigger == trigger {
                *left -= 1;
            }
            !is_due
        });
        for aim in due {
            self.at(aim.delay, Event::Fault(Fault::Aimed { aim, server }));
        }
    }

    /// Injects a triggered fault, if it is still possible.
    pub(super) fn aimed(&mut self, aim: TriggeredFault, server: usize) {
        if self.is_calm || !self.is_disk_verified() {
            return;
        }
        if self.inject_on(aim.kind, Some(server)) {
            self.note(format_args!("that was {aim}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_that_waits_is_read_back() {
        let aim = TriggeredFault { kind: Kind::Crash, trigger: Trigger::Vote, passed: 2, delay: 150 };
        assert_eq!(aim.to_string(), "crash@vote.2+150");
        assert_eq!("crash@vote.2+150".parse(), Ok(aim));
        for (text, why) in [
            ("crash", "expected FAULT@"),
            ("crash@vote", "expected FAULT@"),
            ("crash@vote.x+1", "expected FAULT@"),
            ("weather@vote.0+1", "valid values: crash"),
            ("crash@noon.0+1", "valid values: start"),
            ("storm@vote.0+1", "cannot wait"),
        ] {
            let refusal = text.parse::<TriggeredFault>().unwrap_err();
            assert!(refusal.contains(why), "{text}: {refusal}");
        }
    }
}

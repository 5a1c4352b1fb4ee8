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
    Moment {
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
pub struct Aim {
    pub kind: Kind,
    pub moment: Moment,
    /// Occurrences of the trigger to skip, on any server.
    pub passed: u32,
    /// Delay between the trigger and the fault.
    pub delay: Micros,
}

impl fmt::Display for Aim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Aim { kind, moment, passed, delay } = self;
        write!(f, "{kind}@{moment}.{passed}+{delay}")
    }
}

impl FromStr for Aim {
    type Err = String;

    fn from_str(text: &str) -> Result<Aim, String> {
        let form = || {
            "expected FAULT@TRIGGER.N+US; crash@vote.0+150 is a crash 150 us after the first vote".to_owned()
        };
        let (kind, rest) = text.split_once('@').ok_or_else(form)?;
        let (moment, rest) = rest.split_once('.').ok_or_else(form)?;
        let (passed, delay) = rest.split_once('+').ok_or_else(form)?;
        let kind: Kind = kind.parse().map_err(|others| format!("unknown fault {kind}; {others}"))?;
        if !kind.may_wait() {
            return Err(format!("{kind} cannot wait for a trigger"));
        }
        Ok(Aim {
            kind,
            moment: moment.parse().map_err(|others| format!("unknown trigger {moment}; {others}"))?,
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
                | DiskError
        )
    }
}

/// Upper bounds for the delay after a trigger. An fsync takes 0.2 to 3 ms, and a message half of that.
pub(super) const DELAYS: [Micros; 4] = [200, 3_000, 50_000, 1_000_000];

impl Aim {
    /// Draws a trigger and a delay for a fault of this kind.
    pub(crate) fn draw(kind: Kind, random: &mut Random) -> Aim {
        let moment = random.pick(Moment::ALL);
        let longest = random.pick(&DELAYS);
        Aim { kind, moment, passed: random.below(4) as u32, delay: random.below(longest) }
    }
}

impl World {
    /// Fires a trigger on a server, and schedules the faults that waited for it.
    pub(crate) fn moment(&mut self, server: usize, moment: Moment) {
        self.reaches(Some(server), moment.name());
        let mut due = Vec::new();
        self.faults.waiting.retain_mut(|(aim, left)| {
            let is_due = aim.moment == moment && *left == 0;
            if is_due {
                due.push(*aim);
            } else if aim.moment == moment {
                *left -= 1;
            }
            !is_due
        });
        for aim in due {
            self.at(aim.delay, Event::Fault(Fault::Aimed { aim, server }));
        }
    }

    /// Injects a triggered fault, if it is still possible.
    pub(super) fn aimed(&mut self, aim: Aim, server: usize) {
        if self.is_calm || !self.is_delicate_over() {
            return;
        }
        if self.strike(aim.kind, Some(server)) {
            self.note(format_args!("that was {aim}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_that_waits_is_read_back() {
        let aim = Aim { kind: Kind::Crash, moment: Moment::Vote, passed: 2, delay: 150 };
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
            let refusal = text.parse::<Aim>().unwrap_err();
            assert!(refusal.contains(why), "{text}: {refusal}");
        }
    }
}

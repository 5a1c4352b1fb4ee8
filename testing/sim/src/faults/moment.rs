//! Moments in the life of a server at which a fault does most harm, and faults that wait for them.

use std::fmt;
use std::str::FromStr;

use super::Fault;
use super::kind::Kind;
use super::named::named;
use crate::world::{Event, World};
use crate::{Micros, Random};

named! {
    /// A moment at which a server should not be disturbed.
    Moment {
        /// Its process has started, on the data of the one before.
        Start = "start",
        /// It has a link to another server.
        Link = "link",
        /// It reports to a leader for the first time since it has started.
        Report = "report",
        /// A new term, or its vote, is on the way to its disk. Nobody has heard of it yet.
        Vote = "vote",
        /// It leads.
        Lead = "lead",
        /// It knows of no leader any more.
        Orphan = "orphan",
        /// It is asked to hand over.
        HandOver = "hand-over",
        /// The expiry of a session is on the way to its disk.
        Expiry = "expiry",
        /// A client returns to it with a session.
        Return = "return",
        /// It begins to write a snapshot.
        Snapshot = "snapshot",
        /// It begins to fetch another server's snapshot.
        Fetch = "fetch",
        /// It has that snapshot, and is about to take it for its state.
        Install = "install",
        /// It has applied a change of the members.
        Members = "members",
        /// It gets a place in an ensemble.
        Join = "join",
        /// Its disk has no room for more entries.
        Full = "full",
    }
}

/// A fault that waits for a moment. Displayed, it is as on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Aim {
    pub kind: Kind,
    pub moment: Moment,
    /// So many such moments pass before, on any server.
    pub passed: u32,
    /// Between the moment and the fault.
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
            "a fault that waits for a moment looks like crash@vote.0+150: at the first vote, after 150 us"
                .to_owned()
        };
        let (kind, rest) = text.split_once('@').ok_or_else(form)?;
        let (moment, rest) = rest.split_once('.').ok_or_else(form)?;
        let (passed, delay) = rest.split_once('+').ok_or_else(form)?;
        let kind: Kind = kind.parse().map_err(|others| format!("there is no fault {kind}; {others}"))?;
        if !kind.may_wait() {
            return Err(format!("{kind} hits no server at a moment of its own"));
        }
        Ok(Aim {
            kind,
            moment: moment.parse().map_err(|others| format!("there is no moment {moment}; {others}"))?,
            passed: passed.parse().map_err(|_| form())?,
            delay: delay.parse().map_err(|_| form())?,
        })
    }
}

impl Kind {
    /// Whether it can wait for a moment, and then hit the server whose moment it is.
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

/// Between a moment and its fault at most. A disk needs 0.2 to 3 ms for an fsync, and a message half of that.
pub(super) const DELAYS: [Micros; 4] = [200, 3_000, 50_000, 1_000_000];

impl Aim {
    /// A fault of this kind, at any moment.
    pub(crate) fn draw(kind: Kind, random: &mut Random) -> Aim {
        let moment = random.pick(Moment::ALL);
        let longest = random.pick(&DELAYS);
        Aim { kind, moment, passed: random.below(4) as u32, delay: random.below(longest) }
    }
}

impl World {
    /// A moment of a server has come. The faults that waited for it follow.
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

    /// A fault that has waited happens, if it still can.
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
            ("crash", "looks like"),
            ("crash@vote", "looks like"),
            ("crash@vote.x+1", "looks like"),
            ("weather@vote.0+1", "there are crash"),
            ("crash@noon.0+1", "there are start"),
            ("storm@vote.0+1", "hits no server"),
        ] {
            let refusal = text.parse::<Aim>().unwrap_err();
            assert!(refusal.contains(why), "{text}: {refusal}");
        }
    }
}

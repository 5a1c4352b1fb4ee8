//! Independent decoder of log entries, following `docs/reference/log-and-snapshot.md`.

use ostler_types::{AuthId, SessionId};

use super::ModelSettings;

/// A command, with the fields that change the state or that the checkers need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    RegisterBoot {
        server: u8,
        boot: u32,
    },
    CreateSession {
        server: u8,
        boot: u32,
        number: u64,
        timeout_ms: u32,
        secret: Hash,
    },
    Attach {
        session: SessionId,
        seen: u64,
        timeout_ms: u32,
        server: u8,
        secret: Option<NewSecret>,
    },
    End {
        session: SessionId,
        condition: Condition,
        cause: u8,
        last_heard_ms: i64,
        owner: u8,
    },
    Write {
        at: Position,
        /// The request's xid, if its outcome is to be recorded.
        xid: Option<i32>,
        /// The identities of the request.
        who: Vec<AuthId>,
        form: Form,
        op: i32,
        body: Vec<u8>,
    },
    Refused {
        at: Position,
        error: i32,
    },
    /// The cleaner removes a znode, provided that it was created and last written at these zxids.
    Clean {
        czxid: i64,
        mzxid: i64,
        path: String,
    },
    Configure(ModelSettings),
    /// Sets the zxid that the next transaction follows.
    Bootstrap {
        zxid: i64,
    },
    /// A standalone server becomes the first member. Each member has an id, a node id and a configuration line.
    Adopt(Vec<(i64, u64, String)>),
    ForgetMembers,
    /// Begins a change from the membership of this version to edited lines, each with its server's id.
    FollowLines {
        version: i64,
        lines: Vec<(i64, String)>,
    },
    /// Gives the members of this version other addresses.
    Relocate {
        version: i64,
        lines: Vec<(i64, String)>,
    },
    Finish {
        begun: u64,
    },
    Abandon {
        begun: u64,
    },
    Replace {
        server: u8,
        node: u64,
    },
}

/// SHA-256 of a secret.
pub type Hash = [u8; 32];

/// A new secret for a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewSecret {
    /// The secret is sent to the client.
    Offered(Hash),
    /// The client has presented the secret.
    Shown(Hash),
}

/// The interpretation of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    Plain,
    /// A reconfig that may name any server.
    AnyId,
    /// The session's program registers its name, which is the path.
    OfProgram,
    /// Restores a subtree from the steps in the znodes whose paths begin with the write's data.
    PutBack,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub session: SessionId,
    pub generation: u64,
    pub sequence: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    Always,
    Generation(u64),
    InSequence(u64, u64),
}

/// An entry that changes the nodes of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeChange {
    pub step: Step,
    pub node: u64,
    /// The node's server, if the entry names it.
    pub server: Option<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Votes,
    Learns,
    Leaves,
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    fn number<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    fn u8(&mut self) -> Option<u8> {
        self.number().map(u8::from_be_bytes)
    }

    fn u32(&mut self) -> Option<u32> {
        self.number().map(u32::from_be_bytes)
    }

    fn i32(&mut self) -> Option<i32> {
        self.number().map(i32::from_be_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.number().map(u64::from_be_bytes)
    }

    fn i64(&mut self) -> Option<i64> {
        self.number().map(i64::from_be_bytes)
    }

    fn text(&mut self) -> Option<String> {
        let length = self.u32()?;
        String::from_utf8(self.take(length as usize)?.to_vec()).ok()
    }

    fn identities(&mut self) -> Option<Vec<AuthId>> {
        let length = self.u32()?;
        let mut all = Reader(self.take(length as usize)?);
        let mut identities = Vec::new();
        while !all.0.is_empty() {
            identities.push(AuthId::new(all.text()?, all.text()?));
        }
        Some(identities)
    }

    fn session(&mut self) -> Option<SessionId> {
        self.i64().map(SessionId)
    }

    fn position(&mut self) -> Option<Position> {
        Some(Position { session: self.session()?, generation: self.u64()?, sequence: self.u64()? })
    }

    fn rules(&mut self) -> Option<ModelSettings> {
        let switches = self.u8()?;
        let has = |bit: u8| switches & (1 << bit) != 0;
        Some(ModelSettings {
            skips_acl: has(0),
            enforces_quota: has(1),
            has_extended_types: has(2),
            keeps_digests: has(3),
            may_reconfigure: has(4),
            may_be_alone: has(5),
            never_used_ms: self.i64()?,
            level: self.u32()?,
        })
    }

    fn command(&mut self) -> Option<Command> {
        let length = self.u32()?;
        let mut body = Reader(self.take(length as usize)?);
        let command = body.body()?;
        body.0.is_empty().then_some(command)
    }

    /// Decodes a command without its length prefix.
    fn body(&mut self) -> Option<Command> {
        Some(match self.u8()? {
            kind @ (1 | 10) => {
                let command = Command::RegisterBoot { server: self.u8()?, boot: self.u32()? };
                // The nonce distinguishes two boots that chose the same number.
                self.take(if kind == 10 { 8 } else { 0 })?;
                command
            }
            2 => Command::CreateSession {
                server: self.u8()?,
                boot: self.u32()?,
                number: self.u64()?,
                timeout_ms: self.u32()?,
                secret: self.number()?,
            },
            kind @ (3 | 16) => Command::Attach {
                session: self.session()?,
                seen: self.u64()?,
                timeout_ms: self.u32()?,
                server: self.u8()?,
                secret: match kind {
                    3 => None,
                    _ if self.u8()? == 0 => Some(NewSecret::Offered(self.number()?)),
                    _ => Some(NewSecret::Shown(self.number()?)),
                },
            },
            kind @ (4 | 23) => Command::End {
                session: self.session()?,
                condition: match (self.u8()?, self.u64()?, self.u64()?) {
                    (0, _, _) => Condition::Always,
                    (1, generation, _) => Condition::Generation(generation),
                    (_, generation, sequence) => Condition::InSequence(generation, sequence),
                },
                cause: self.u8()?,
                last_heard_ms: self.i64()?,
                // The evidence for an expiry follows. It has no effect on the state.
                owner: self.take(if kind == 23 { 29 } else { 1 })?[0],
            },
            kind @ (5 | 15) => self.write(kind, Form::Plain)?,
            18 => self.prefixed_write(Form::AnyId)?,
            20 | 21 => self.prefixed_write(Form::OfProgram)?,
            22 => self.prefixed_write(Form::PutBack)?,
            6 => Command::Refused { at: self.position()?, error: self.i32()? },
            7 => Command::Clean {
                czxid: self.i64()?,
                mzxid: self.i64()?,
                path: String::from_utf8(self.rest()).ok()?,
            },
            8 => Command::Configure(self.rules()?),
            9 => Command::Bootstrap { zxid: self.i64()? },
            kind @ (11 | 19) => Command::Adopt(self.members(kind == 19)?),
            12 => Command::Finish { begun: self.u64()? },
            13 => {
                let command = Command::Abandon { begun: self.u64()? };
                // The result for the client.
                self.take(4)?;
                command
            }
            14 => Command::Replace { server: self.u8()?, node: self.u64()? },
            17 => Command::ForgetMembers,
            24 => Command::FollowLines { version: self.i64()?, lines: self.lines()? },
            25 => {
                let version = self.i64()?;
                // The id of the deployment, which no client sees.
                self.take(8)?;
                Command::Relocate { version, lines: self.lines()? }
            }
            _ => return None,
        })
    }

    fn lines(&mut self) -> Option<Vec<(i64, String)>> {
        Some(self.members(true)?.into_iter().map(|(id, _, line)| (id, line)).collect())
    }

    fn members(&mut self, has_long_ids: bool) -> Option<Vec<(i64, u64, String)>> {
        let mut members = Vec::new();
        for _ in 0..self.u8()? {
            let id = if has_long_ids { self.i64()? } else { self.u8()?.into() };
            members.push((id, self.u64()?, self.text()?));
        }
        Some(members)
    }

    fn prefixed_write(&mut self, form: Form) -> Option<Command> {
        match self.u8()? {
            kind @ (5 | 15) => self.write(kind, form),
            _ => None,
        }
    }

    fn write(&mut self, kind: u8, form: Form) -> Option<Command> {
        Some(Command::Write {
            at: self.position()?,
            xid: if kind == 15 { Some(self.i32()?) } else { None },
            who: self.identities()?,
            form,
            op: self.i32()?,
            body: self.rest(),
        })
    }

    fn rest(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.0).to_vec()
    }
}

/// The timestamps of an entry.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stamp {
    /// Wall time.
    pub time_ms: i64,
    /// Time witnessed by leaders.
    pub witnessed_ms: Option<i64>,
}

/// Decodes the timestamps and commands of an entry. Returns `None` if it is not a batch.
pub fn read(data: &[u8]) -> Option<(Stamp, Vec<Command>)> {
    let mut reader = Reader(data);
    let version = reader.u8()?;
    let time_ms = reader.i64()?;
    let witnessed_ms = match version {
        1 => None,
        2 => Some(reader.i64()?),
        _ => return None,
    };
    let (stamp, count) = (Stamp { time_ms, witnessed_ms }, reader.u32()?);
    let commands: Option<Vec<Command>> = (0..count).map(|_| reader.command()).collect();
    reader.0.is_empty().then_some((stamp, commands?))
}

/// Reads an entry that changes the nodes of the log.
pub fn read_node_change(data: &[u8]) -> Option<NodeChange> {
    let mut reader = Reader(data);
    let (1, step) = (reader.u8()?, reader.u8()?) else { return None };
    let step = match step {
        0 => Step::Votes,
        1 => Step::Leaves,
        2 => Step::Learns,
        _ => return None,
    };
    let node = reader.u64()?;
    // Any other context names no server.
    let server = match *reader.0 {
        [1, server @ 1..=254] => Some(server),
        _ => None,
    };
    Some(NodeChange { step, node, server })
}

#[cfg(test)]
mod tests {
    use ostler_tree as tree;

    use super::*;

    const SESSION: SessionId = SessionId(7);
    const AT: Position = Position { session: SESSION, generation: 2, sequence: 3 };
    const LINE: &str = "a:1:2:participant;0.0.0.0:3";

    /// Returns the kind codes of a command in the log. A new command fails to compile here, as a reminder to extend the
    /// model.
    fn kinds(command: &tree::Command<'_>) -> &'static [u8] {
        match command {
            tree::Command::RegisterBoot { .. } => &[1, 10],
            tree::Command::CreateSession { .. } => &[2],
            tree::Command::Attach { .. } => &[3, 16],
            tree::Command::EndSession { .. } => &[4, 23],
            tree::Command::Write { .. } => &[5, 15, 18, 20, 21, 22],
            tree::Command::Refused { .. } => &[6],
            tree::Command::Clean { .. } => &[7],
            tree::Command::Configure(_) => &[8],
            tree::Command::Bootstrap { .. } => &[9],
            tree::Command::AdoptMembers { .. } => &[11, 19],
            tree::Command::FinishReconfig { .. } => &[12],
            tree::Command::AbandonReconfig { .. } => &[13],
            tree::Command::BeginReplace { .. } => &[14],
            tree::Command::ForgetMembers => &[17],
            tree::Command::FollowLines { .. } => &[24],
            tree::Command::Relocate { .. } => &[25],
        }
    }

    fn u32(number: u32) -> Vec<u8> {
        number.to_be_bytes().to_vec()
    }

    fn u64(number: u64) -> Vec<u8> {
        number.to_be_bytes().to_vec()
    }

    fn text(text: &str) -> Vec<u8> {
        [u32(text.len() as u32), text.as_bytes().to_vec()].concat()
    }

    /// An entry with one command.
    fn entry(kind: u8, fields: &[Vec<u8>]) -> Vec<u8> {
        let command = [vec![kind], fields.concat()].concat();
        [vec![2], u64(70), u64(80), u32(1), u32(command.len() as u32), command].concat()
    }

    /// Encodes a write without its kind.
    fn write(xid: Option<i32>) -> Vec<u8> {
        let who = [text("ip"), text("::1")].concat();
        let xid = xid.map_or_else(Vec::new, |xid| u32(xid.cast_unsigned()));
        [u64(7), u64(2), u64(3), xid, u32(who.len() as u32), who, u32(2), b"body".to_vec()].concat()
    }

    #[test]
    fn every_command_is_read_as_it_is_documented() {
        let written = |xid, form| {
            let (who, body) = (vec![AuthId::new("ip", "::1")], b"body".to_vec());
            Command::Write { at: AT, xid, who, form, op: 2, body }
        };
        let attach = |secret| Command::Attach { session: SESSION, seen: 2, timeout_ms: 4, server: 1, secret };
        let end =
            |condition| Command::End { session: SESSION, condition, cause: 2, last_heard_ms: 8, owner: 1 };
        let rules = ModelSettings {
            skips_acl: false,
            enforces_quota: true,
            has_extended_types: false,
            keeps_digests: false,
            may_reconfigure: true,
            may_be_alone: true,
            never_used_ms: 6,
            level: 2,
        };
        let hash = |byte| vec![byte; 32];
        let attached = || [u64(7), u64(2), u32(4), vec![1]].concat();
        let ended = |condition| [u64(7), vec![condition], u64(2), u64(3), vec![2], u64(8), vec![1]].concat();
        let golden: [(u8, &[Vec<u8>], Command); 27] = [
            (1, &[vec![1], u32(2)], Command::RegisterBoot { server: 1, boot: 2 }),
            (10, &[vec![1], u32(2), u64(3)], Command::RegisterBoot { server: 1, boot: 2 }),
            (
                2,
                &[vec![1], u32(2), u64(3), u32(4), hash(5)],
                Command::CreateSession { server: 1, boot: 2, number: 3, timeout_ms: 4, secret: [5; 32] },
            ),
            (3, &[attached()], attach(None)),
            (16, &[attached(), vec![0], hash(6)], attach(Some(NewSecret::Offered([6; 32])))),
            (16, &[attached(), vec![1], hash(7)], attach(Some(NewSecret::Shown([7; 32])))),
            (4, &[ended(0)], end(Condition::Always)),
            (4, &[ended(1)], end(Condition::Generation(2))),
            (4, &[ended(2)], end(Condition::InSequence(2, 3))),
            (5, &[write(None)], written(None, Form::Plain)),
            (15, &[write(Some(-9))], written(Some(-9), Form::Plain)),
            (18, &[vec![5], write(None)], written(None, Form::AnyId)),
            (20, &[vec![15], write(Some(9))], written(Some(9), Form::OfProgram)),
            (21, &[vec![5], write(None)], written(None, Form::OfProgram)),
            (22, &[vec![5], write(None)], written(None, Form::PutBack)),
            (
                6,
                &[u64(7), u64(2), u64(3), u32((-8_i32).cast_unsigned())],
                Command::Refused { at: AT, error: -8 },
            ),
            (
                7,
                &[u64(1), u64(2), b"/a".to_vec()],
                Command::Clean { czxid: 1, mzxid: 2, path: "/a".to_owned() },
            ),
            (8, &[vec![0b11_0010], u64(6), u32(2)], Command::Configure(rules)),
            (9, &[u64(5)], Command::Bootstrap { zxid: 5 }),
            (11, &[vec![1, 3], u64(9), text(LINE)], Command::Adopt(vec![(3, 9, LINE.to_owned())])),
            (
                19,
                &[vec![1], u64(1_000), u64(9), text(LINE)],
                Command::Adopt(vec![(1_000, 9, LINE.to_owned())]),
            ),
            (12, &[u64(5)], Command::Finish { begun: 5 }),
            (13, &[u64(5), u32((-13_i32).cast_unsigned())], Command::Abandon { begun: 5 }),
            (14, &[vec![1], u64(9)], Command::Replace { server: 1, node: 9 }),
            (17, &[], Command::ForgetMembers),
            (
                24,
                &[u64(5), vec![1], u64(3), u64(0), text(LINE)],
                Command::FollowLines { version: 5, lines: vec![(3, LINE.to_owned())] },
            ),
            (
                25,
                &[u64(5), u64(9), vec![1], u64(3), u64(0), text(LINE)],
                Command::Relocate { version: 5, lines: vec![(3, LINE.to_owned())] },
            ),
        ];
        assert_eq!(kinds(&tree::Command::ForgetMembers), [17]);
        for (kind, fields, expected) in golden {
            let entry = entry(kind, fields);
            let (stamp, commands) = read(&entry).unwrap_or_else(|| panic!("kind {kind}"));
            assert_eq!((stamp.time_ms, stamp.witnessed_ms), (70, Some(80)));
            assert_eq!(commands, [expected]);
            assert!(read(&entry[..entry.len() - 1]).is_none(), "kind {kind}, cut short");
        }
    }

    #[test]
    fn a_change_of_nodes_names_a_server_or_none() {
        let read = |rest: &[u8]| read_node_change(&[&[1, 2, 0, 0, 0, 0, 0, 0, 0, 9], rest].concat());
        let change = NodeChange { step: Step::Learns, node: 9, server: None };
        assert_eq!(read(&[1, 3]), Some(NodeChange { server: Some(3), ..change }));
        assert_eq!(read(&[]), Some(change));
        assert_eq!(read_node_change(&[2, 0, 0, 0, 0, 0, 0, 0, 0, 9]), None);
    }
}

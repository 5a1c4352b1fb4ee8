//! Persists the recorder's contents across restarts (`docs/reference/log-and-snapshot.md`, "The sessions file").

use ostler_tree::EndCause;
use ostler_types::time::MonoTime;
use ostler_types::{SessionId, Slot, Zxid};

use super::connection::{Connection, ConnectionHistory, SERVER_ENDED};
use super::ended::Ended;
use super::identities::{IdentityId, IdentityTable};
use super::{Recorder, Records};
use crate::command::{CommandError, Fields};

const VERSION: u8 = 1;

impl Recorder {
    /// Serializes all records except the stalls.
    pub fn save(&self, now: MonoTime) -> Vec<u8> {
        let records = &mut *self.records.lock();
        // This scans every connection, which is acceptable because saves are infrequent.
        if records.names.is_full() {
            records.drop_unused_names();
        }
        let mut out = Vec::with_capacity(100 * (records.histories.len() + records.ended.len()));
        out.push(VERSION);
        out.extend_from_slice(&self.wall_ms(now).to_be_bytes());
        put_count(&mut out, records.names.all().len());
        for name in records.names.all() {
            put_text(&mut out, name);
        }
        put_count(&mut out, records.histories.len());
        for (session, history) in &records.histories {
            out.extend_from_slice(&session.0.to_be_bytes());
            put_history(&mut out, history);
        }
        put_count(&mut out, records.ended.len());
        for session in records.past.oldest_first(&records.ended) {
            out.extend_from_slice(&session.0.to_be_bytes());
            put_ended(&mut out, &records.ended[&session]);
        }
        out
    }

    /// Loads the records that an earlier run has [saved](Self::save), and marks their open connections as ended.
    ///
    /// # Errors
    /// The data is malformed or has an unknown version. The recorder is then unchanged.
    pub fn load(&self, bytes: &[u8]) -> Result<(), CommandError> {
        let fields = &mut Fields(bytes);
        let version = fields.u8("version")?;
        if version != VERSION {
            return Err(CommandError::Unknown {
                what: "version of the record of sessions",
                value: version.into(),
            });
        }
        fields.i64("time")?;
        let mut records = Records::default();
        let mut names = IdentityTable::default();
        let mut known = vec![IdentityId::default()];
        for _ in 0..fields.u32("number of names")? {
            known.push(names.keep(fields.text("name")?));
        }
        records.names = names;
        for _ in 0..fields.u32("number of sessions")? {
            let session = SessionId(fields.i64("session")?);
            records.histories.insert(session, history(fields, &known)?);
        }
        for _ in 0..fields.u32("number of ended sessions")? {
            let session = SessionId(fields.i64("session")?);
            records.add_ended(session, ended(fields, &known)?);
        }
        if !fields.0.is_empty() {
            return Err(CommandError::Malformed("end of the record of sessions"));
        }
        records.evict(&self.settings, None);
        *self.records.lock() = records;
        Ok(())
    }
}

fn put_count(out: &mut Vec<u8>, count: usize) {
    out.extend_from_slice(&(count as u32).to_be_bytes());
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    put_count(out, text.len());
    out.extend_from_slice(text.as_bytes());
}

fn put_history(out: &mut Vec<u8>, history: &ConnectionHistory) {
    out.push(history.0.len() as u8);
    for connection in &history.0 {
        let &Connection {
            opened_ms,
            closed_ms,
            address,
            generation,
            timeout_ms,
            silent_ms,
            longest_gap_ms,
            gap_over_cs,
            gaps,
            oversized,
            throttled,
            port,
            identity,
            end,
        } = connection;
        out.extend_from_slice(&opened_ms.to_be_bytes());
        out.extend_from_slice(&closed_ms.to_be_bytes());
        out.extend_from_slice(&address);
        for number in [generation, timeout_ms, silent_ms, longest_gap_ms, gap_over_cs] {
            out.extend_from_slice(&number.to_be_bytes());
        }
        for number in [gaps, oversized, throttled, port, identity.0] {
            out.extend_from_slice(&number.to_be_bytes());
        }
        out.push(end);
    }
}

fn history(fields: &mut Fields<'_>, known: &[IdentityId]) -> Result<ConnectionHistory, CommandError> {
    let mut history = ConnectionHistory::default();
    for _ in 0..fields.u8("number of connections")? {
        let short = |fields: &mut Fields<'_>| fields.array("short number").map(u16::from_be_bytes);
        let mut connection = Connection {
            opened_ms: fields.i64("beginning")?,
            closed_ms: fields.i64("end")?,
            address: fields.array("address")?,
            generation: fields.u32("generation")?,
            timeout_ms: fields.u32("timeout")?,
            silent_ms: fields.u32("silence")?,
            longest_gap_ms: fields.u32("gap")?,
            gap_over_cs: fields.u32("gap")?,
            gaps: short(fields)?,
            oversized: short(fields)?,
            throttled: short(fields)?,
            port: short(fields)?,
            identity: known.get(usize::from(short(fields)?)).copied().unwrap_or(IdentityId::MANY),
            end: fields.u8("end of a connection")?,
        };
        if connection.end == 0 {
            connection.end = SERVER_ENDED;
        }
        history.add(connection);
    }
    Ok(history)
}

fn put_ended(out: &mut Vec<u8>, ended: &Ended) {
    let Ended {
        at_ms,
        cause,
        zxid,
        last_heard_ms,
        owner,
        timeout_ms,
        attached,
        stalled_ms,
        ephemerals,
        paths,
        asked_again,
        history,
    } = ended;
    out.push(cause.map_or(0, |cause| cause as u8));
    out.push(owner.0);
    for number in [*at_ms, zxid.0, *last_heard_ms, *attached as i64] {
        out.extend_from_slice(&number.to_be_bytes());
    }
    for number in [*timeout_ms, *ephemerals, stalled_ms.unwrap_or(u32::MAX)] {
        out.extend_from_slice(&number.to_be_bytes());
    }
    let (first_ms, times) = asked_again.unwrap_or_default();
    out.extend_from_slice(&first_ms.to_be_bytes());
    put_count(out, times as usize);
    out.push(paths.len() as u8);
    for path in paths {
        put_text(out, path);
    }
    put_history(out, history);
}

fn ended(fields: &mut Fields<'_>, known: &[IdentityId]) -> Result<Ended, CommandError> {
    let cause = match fields.u8("cause")? {
        0 => None,
        code => Some(EndCause::from_code(code).ok_or(CommandError::Malformed("cause"))?),
    };
    Ok(Ended {
        cause,
        owner: Slot(fields.u8("owner")?),
        at_ms: fields.i64("time")?,
        zxid: Zxid(fields.i64("zxid")?),
        last_heard_ms: fields.i64("last heard")?,
        attached: fields.u64("attaches")?,
        timeout_ms: fields.u32("timeout")?,
        ephemerals: fields.u32("number of ephemerals")?,
        stalled_ms: Some(fields.u32("stalls")?).filter(|&stalled| stalled != u32::MAX),
        asked_again: Some((fields.i64("coming back")?, fields.u32("coming back")?))
            .filter(|again| again.1 > 0),
        paths: {
            let count = fields.u8("number of paths")?;
            (0..count).map(|_| fields.text("path").map(Box::from)).collect::<Result<_, _>>()?
        },
        history: history(fields, known)?,
    })
}

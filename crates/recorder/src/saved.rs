//! Persists the recorder's contents across restarts (`docs/reference/log-and-snapshot.md`, "The sessions file").

use bytes::{Buf as _, TryGetError};
use ostler_tree::{EndCause, EphemeralParent};
use ostler_types::time::MonoTime;
use ostler_types::{SessionId, Slot, Zxid};
use parking_lot::MutexGuard;

use super::connection::{Connection, ConnectionHistory, Marks, SERVER_ENDED};
use super::ended::Ended;
use super::identities::{IdentityId, IdentityTable};
use super::notes::{Incidents, LargePacket, Notes, Series};
use super::{Recorder, Records, SESSIONS_PER_STEP, scan_live};
use crate::ClientKind;
use crate::evidence::{Evidence, Finding};

/// Version 1 has no findings, parents, evidence or notes. Version 2 has no kinds of clients.
const VERSION: u8 = 3;

/// Saved records cannot be loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    /// They were saved by a later release.
    #[error("the file has version {0}, which this version of Ostler does not know")]
    Version(u8),
    /// They are truncated or inconsistent.
    #[error("the file is malformed")]
    Malformed,
}

impl From<TryGetError> for LoadError {
    fn from(_: TryGetError) -> LoadError {
        LoadError::Malformed
    }
}

impl Recorder {
    /// Serializes all records except the stalls. Calls must not overlap.
    pub fn save(&self, now: MonoTime) -> Vec<u8> {
        self.save_in_steps(now, || ())
    }

    /// Each session is saved as it is in its own step.
    pub(super) fn save_in_steps(&self, now: MonoTime, mut between_steps: impl FnMut()) -> Vec<u8> {
        let mut records = self.records.lock();
        records.has_unsaved_findings = false;
        records.names.clear_marks();
        let mut live = Vec::with_capacity(records.histories.len());
        let mut histories =
            Section::after(Vec::with_capacity(100 * (records.histories.len() + records.ended.len())));
        let mut notes = Section::after(Vec::new());
        let mut add_details = |records: &Records, session, history: &ConnectionHistory| {
            history.0.iter().for_each(|connection| records.names.mark(connection.identity));
            records.notes.get(&session).inspect(|it| put_notes(notes.begin(session), it));
        };
        scan_live(&mut records, &mut between_steps, |records, session, history| {
            live.push(session);
            put_history(histories.begin(session), history);
            add_details(records, session, history);
        });
        let past = Vec::from_iter(records.past.closed.iter().chain(&records.past.others).copied());
        let mut ends = Section::after(histories.finish());
        for step in past.chunks(SESSIONS_PER_STEP) {
            MutexGuard::unlocked_fair(&mut records, &mut between_steps);
            let unsaved = step.iter().filter(|session| live.binary_search(session).is_err());
            for (&session, ended) in unsaved.filter_map(|session| records.ended.get_key_value(session)) {
                put_ended(ends.begin(session), ended);
                add_details(&records, session, &ended.history);
            }
        }
        let names = records.names.sweep();
        drop(records);
        let mut head = vec![VERSION];
        head.extend_from_slice(&self.wall_ms(now).to_be_bytes());
        put_count(&mut head, names.len());
        names.iter().for_each(|name| put_text(&mut head, name));
        let mut out = ends.finish();
        out.splice(..0, head);
        out.extend(notes.finish());
        out
    }

    /// Loads the records that an earlier run has [saved](Self::save), and marks their open connections as ended.
    ///
    /// # Errors
    /// The data is malformed or has an unknown version. The recorder is then unchanged.
    pub fn load(&self, bytes: &[u8]) -> Result<(), LoadError> {
        let fields = &mut &*bytes;
        let version = fields.try_get_u8()?;
        if !(1..=VERSION).contains(&version) {
            return Err(LoadError::Version(version));
        }
        fields.try_get_i64()?;
        let mut records = Records::default();
        let mut names = IdentityTable::default();
        let mut known = vec![IdentityId::default()];
        for _ in 0..fields.try_get_u32()? {
            known.push(names.keep(text(fields)?));
        }
        records.names = names;
        for _ in 0..fields.try_get_u32()? {
            let session = SessionId(fields.try_get_i64()?);
            records.histories.insert(session, history(fields, version, &known)?);
        }
        for _ in 0..fields.try_get_u32()? {
            let session = SessionId(fields.try_get_i64()?);
            records.add_ended(session, ended(fields, version, &known)?);
        }
        for _ in 0..if version > 1 { fields.try_get_u32()? } else { 0 } {
            let (session, loaded) = (SessionId(fields.try_get_i64()?), notes(fields)?);
            records.note(session, |notes| *notes = loaded);
        }
        if !fields.is_empty() {
            return Err(LoadError::Malformed);
        }
        records.evict(&self.settings, None);
        *self.records.lock() = records;
        Ok(())
    }
}

/// A count and that many records, each of one session.
struct Section {
    bytes: Vec<u8>,
    start: usize,
    count: u32,
}

impl Section {
    fn after(mut bytes: Vec<u8>) -> Section {
        let start = bytes.len();
        put_count(&mut bytes, 0);
        Section { bytes, start, count: 0 }
    }

    fn finish(mut self) -> Vec<u8> {
        self.bytes[self.start..][..size_of::<u32>()].copy_from_slice(&self.count.to_be_bytes());
        self.bytes
    }

    fn begin(&mut self, session: SessionId) -> &mut Vec<u8> {
        self.count += 1;
        self.bytes.extend_from_slice(&session.0.to_be_bytes());
        &mut self.bytes
    }
}

fn put_count(out: &mut Vec<u8>, count: usize) {
    out.extend_from_slice(&(count as u32).to_be_bytes());
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    put_count(out, text.len());
    out.extend_from_slice(text.as_bytes());
}

fn text<'a>(fields: &mut &'a [u8]) -> Result<&'a str, LoadError> {
    let length = fields.try_get_u32()? as usize;
    fields.split_off(..length).and_then(|text| std::str::from_utf8(text).ok()).ok_or(LoadError::Malformed)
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
            marks,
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
        out.extend_from_slice(&[end, marks.finding() as u8, marks.client().code()]);
    }
}

fn history(fields: &mut &[u8], version: u8, known: &[IdentityId]) -> Result<ConnectionHistory, LoadError> {
    let mut history = ConnectionHistory::default();
    for _ in 0..fields.try_get_u8()? {
        let short = |fields: &mut &[u8]| fields.try_get_u16();
        let mut connection = Connection {
            opened_ms: fields.try_get_i64()?,
            closed_ms: fields.try_get_i64()?,
            address: fields.try_get_u128()?.to_be_bytes(),
            generation: fields.try_get_u32()?,
            timeout_ms: fields.try_get_u32()?,
            silent_ms: fields.try_get_u32()?,
            longest_gap_ms: fields.try_get_u32()?,
            gap_over_cs: fields.try_get_u32()?,
            gaps: short(fields)?,
            oversized: short(fields)?,
            throttled: short(fields)?,
            port: short(fields)?,
            identity: known.get(usize::from(short(fields)?)).copied().unwrap_or(IdentityId::MANY),
            end: fields.try_get_u8()?,
            marks: Marks::new(
                if version > 1 { Finding::from_code(fields.try_get_u8()?) } else { Finding::None },
                if version > 2 { ClientKind::from_code(fields.try_get_u8()?) } else { ClientKind::Direct },
            ),
        };
        if connection.end == 0 {
            // The client may have resumed its heartbeats after the save.
            let finding =
                if connection.marks.finding() == Finding::None { Finding::None } else { Finding::Uncertain };
            (connection.end, connection.marks) =
                (SERVER_ENDED, Marks::new(finding, connection.marks.client()));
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
        is_clickhouse,
        stalled_ms,
        ephemerals,
        paths,
        parents,
        evidence,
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
    out.push(parents.len() as u8);
    for EphemeralParent { path, deleted, children } in parents {
        put_text(out, path);
        put_count(out, *deleted as usize);
        put_count(out, *children as usize);
    }
    put_option(out, evidence.as_ref(), |out, evidence| evidence.put(out));
    out.push((*is_clickhouse).into());
}

fn ended(fields: &mut &[u8], version: u8, known: &[IdentityId]) -> Result<Ended, LoadError> {
    let cause = match fields.try_get_u8()? {
        0 => None,
        code => Some(EndCause::from_code(code).ok_or(LoadError::Malformed)?),
    };
    Ok(Ended {
        cause,
        owner: Slot(fields.try_get_u8()?),
        at_ms: fields.try_get_i64()?,
        zxid: Zxid(fields.try_get_i64()?),
        last_heard_ms: fields.try_get_i64()?,
        attached: fields.try_get_u64()?,
        timeout_ms: fields.try_get_u32()?,
        ephemerals: fields.try_get_u32()?,
        stalled_ms: Some(fields.try_get_u32()?).filter(|&stalled| stalled != u32::MAX),
        asked_again: Some((fields.try_get_i64()?, fields.try_get_u32()?)).filter(|again| again.1 > 0),
        paths: {
            let count = fields.try_get_u8()?;
            (0..count).map(|_| text(fields).map(Box::from)).collect::<Result<_, _>>()?
        },
        history: history(fields, version, known)?,
        parents: {
            let count = if version > 1 { fields.try_get_u8()? } else { 0 };
            (0..count).map(|_| parent(fields)).collect::<Result<_, _>>()?
        },
        evidence: if version > 1 {
            option(fields, |fields| Ok(Evidence::read(fields)?))?.map(Box::new)
        } else {
            None
        },
        is_clickhouse: version > 1 && fields.try_get_u8()? != 0,
    })
}

fn parent(fields: &mut &[u8]) -> Result<EphemeralParent, LoadError> {
    let path = text(fields)?.to_owned();
    Ok(EphemeralParent { path, deleted: fields.try_get_u32()?, children: fields.try_get_u32()? })
}

fn put_option<T>(out: &mut Vec<u8>, value: Option<T>, put: impl FnOnce(&mut Vec<u8>, T)) {
    out.push(value.is_some().into());
    if let Some(value) = value {
        put(out, value);
    }
}

fn option<'a, T>(
    fields: &mut &'a [u8],
    read: impl FnOnce(&mut &'a [u8]) -> Result<T, LoadError>,
) -> Result<Option<T>, LoadError> {
    (fields.try_get_u8()? != 0).then(|| read(fields)).transpose()
}

fn put_notes(out: &mut Vec<u8>, Notes { requested_ms, stalled_ms, are_xids_exhausted, incidents }: &Notes) {
    put_count(out, *requested_ms as usize);
    put_count(out, *stalled_ms as usize);
    out.push((*are_xids_exhausted).into());
    put_option(out, incidents.as_deref(), |out, Incidents { displaced, oversized, rejected, .. }| {
        put_series(out, displaced);
        put_option(out, oversized.as_ref(), |out, (request, at_ms)| {
            put_packet(out, request);
            out.extend_from_slice(&at_ms.to_be_bytes());
        });
        put_option(out, rejected.as_ref(), |out, (reply, series)| {
            put_packet(out, reply);
            put_series(out, series);
        });
    });
}

fn notes(fields: &mut &[u8]) -> Result<Notes, LoadError> {
    Ok(Notes {
        requested_ms: fields.try_get_u32()?,
        stalled_ms: fields.try_get_u32()?,
        are_xids_exhausted: fields.try_get_u8()? != 0,
        incidents: option(fields, |fields| {
            Ok(Box::new(Incidents {
                denied: None,
                displaced: series(fields)?,
                oversized: option(fields, |fields| Ok((packet(fields)?, fields.try_get_i64()?)))?,
                rejected: option(fields, |fields| Ok((packet(fields)?, series(fields)?)))?,
                reply: None,
                slowed: None,
                limit_reached: None,
            }))
        })?,
    })
}

fn put_series(out: &mut Vec<u8>, Series { times, first_ms, last_ms }: &Series) {
    put_count(out, *times as usize);
    out.extend_from_slice(&first_ms.to_be_bytes());
    out.extend_from_slice(&last_ms.to_be_bytes());
}

fn series(fields: &mut &[u8]) -> Result<Series, LoadError> {
    Ok(Series {
        times: fields.try_get_u32()?,
        first_ms: fields.try_get_i64()?,
        last_ms: fields.try_get_i64()?,
    })
}

fn put_packet(out: &mut Vec<u8>, LargePacket { op, path, bytes }: &LargePacket) {
    out.extend_from_slice(&op.to_be_bytes());
    put_text(out, path);
    put_count(out, *bytes as usize);
}

fn packet(fields: &mut &[u8]) -> Result<LargePacket, LoadError> {
    let op = fields.try_get_i32()?;
    Ok(LargePacket { op, path: text(fields)?.into(), bytes: fields.try_get_u32()? })
}

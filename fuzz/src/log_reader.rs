//! The log, read at a start.

use std::path::Path;
use std::sync::Arc;

use ostler_storage::{DataDir, Disk, ExpectIdentity, Identity, LogOptions, OpenMode, SimDisk, check};

use crate::pieces::Pieces;

const ME: Identity = Identity { cluster_id: 1, node_id: 2 };
const SEGMENT_BYTES: u64 = 4096;
const SEGMENT_HEADER: usize = 128;
const SECTOR: usize = 512;
const END_MARK: u8 = 0xa5;

/// One or two segment files. The first byte's bits say how each is made: bytes as they are, or records whose headers,
/// checksums and padding are made right (`docs/reference/log-and-snapshot.md`), with some bytes changed afterwards. The log is
/// opened or refused; opened again after a power cut it must say the same.
pub fn log_reader(data: &[u8]) {
    let mut pieces = Pieces(data);
    let shape = pieces.byte();
    let disk = Arc::new(SimDisk::new(1));
    let dir = Path::new("/data");
    let ours = dir.join("ostler");
    disk.create_dir_all(&ours).expect("the disk is empty");
    let segments = 1 + u64::from(shape & 1);
    let mut previous = Previous { first_index: u64::from(shape >> 4) + 1, ..Previous::default() };
    for seq in 1..=segments {
        let chunk = if seq == segments { std::mem::take(&mut pieces.0) } else { pieces.chunk() };
        let bytes = if shape & 2 == 0 { sealed(seq, chunk, &mut previous) } else { chunk.to_vec() };
        place(&disk, &ours.join(format!("{seq:016x}.wal")), &bytes);
    }
    disk.sync_dir(&ours).expect("nothing fails");

    let good = check(&*disk, dir, dir).is_good();
    let Some(first) = recover(&disk, dir) else { return };
    assert!(good, "what can be started from is good");
    let (entries, ..) = &first;
    assert!(entries.windows(2).all(|pair| pair[0].index + 1 == pair[1].index), "{entries:?}");
    disk.power_cut(7);
    assert_eq!(recover(&disk, dir), Some(first));
}

type Log = (Vec<ostler_storage::Entry>, Option<ostler_storage::HardState>, u64, u64, Option<u64>);

fn recover(disk: &Arc<SimDisk>, dir: &Path) -> Option<Log> {
    let data_dir = DataDir::open(disk.clone(), dir, dir).expect("nobody else is there");
    let options = LogOptions::with_segment_bytes(SEGMENT_BYTES);
    let recovered = data_dir.recover(ExpectIdentity::OrCreate(ME), options).ok()?.recovered;
    Some((
        recovered.entries,
        recovered.hard_state,
        recovered.first_index,
        recovered.last_index,
        recovered.term_before,
    ))
}

fn place(disk: &SimDisk, path: &Path, bytes: &[u8]) {
    let file = disk.open(path, OpenMode::CreateNew).expect("the name is new");
    file.write_all_at(bytes, 0).expect("there is room");
    file.sync_data().expect("nothing fails");
}

/// What the next segment's header says about this one.
#[derive(Default)]
struct Previous {
    first_index: u64,
    term: u64,
    end: u64,
    hard_state: Option<[u64; 3]>,
}

/// A segment with good records: each a byte (bits 0 and 1 the kind, 2 whether everything before was durable, 3 a kind
/// that does not exist) and a chunk that begins with the record's numbers as bytes. After the byte 0xff, changes: a
/// 16-bit position and a byte.
fn sealed(seq: u64, chunk: &[u8], previous: &mut Previous) -> Vec<u8> {
    let mut pieces = Pieces(chunk);
    let seed = crc32c::crc32c(&ME.cluster_id.to_le_bytes());
    let seed = crc32c::crc32c_append(seed, &ME.node_id.to_le_bytes());
    let mut file = header(seq, previous);
    let mut next = previous.first_index;
    let mut synced_to = SEGMENT_HEADER;
    while !pieces.is_empty() && file.len() < 64 << 10 {
        let shape = pieces.byte();
        if shape == 0xff {
            break;
        }
        let mut body = Pieces(pieces.chunk());
        let start = file.len();
        if shape & 4 != 0 {
            synced_to = start;
        }
        let kind = if shape & 8 == 0 { shape & 3 } else { shape };
        file.resize(start + 32, END_MARK);
        match kind {
            1 => {
                let (term, back) = (u64::from(body.byte()), u64::from(body.byte()));
                let index = next.saturating_sub(back);
                file.extend_from_slice(&term.to_le_bytes());
                file.extend_from_slice(&index.to_le_bytes());
                file.push(body.byte());
                // A byte may stand for many zeros: whole sectors of them matter.
                let zeros = usize::from(body.byte()) * 8;
                file.extend(std::iter::repeat_n(0, zeros));
                (next, previous.term) = (index + 1, term);
            }
            2 => {
                let state = [0; 3].map(|_: u8| u64::from(body.byte()));
                state.iter().for_each(|word| file.extend_from_slice(&word.to_le_bytes()));
                previous.hard_state = Some(state);
            }
            3 => {
                let (index, term) = (u64::from(body.byte()), u64::from(body.byte()));
                file.extend_from_slice(&index.to_le_bytes());
                file.extend_from_slice(&term.to_le_bytes());
                (next, previous.term) = (index + 1, term);
            }
            _ => {}
        }
        file.extend_from_slice(body.0);
        let payload_crc = crc32c::crc32c_append(seed, &file[start + 32..]);
        let payload = (file.len() - start - 32) as u32;
        file.push(END_MARK);
        let zeros = zero_pieces(&file, start);
        let record = &mut file[start..start + 32];
        record[..4].copy_from_slice(&payload.to_le_bytes());
        record[4..8].copy_from_slice(&payload_crc.to_le_bytes());
        record[8..16].copy_from_slice(&seq.to_le_bytes());
        record[16..20].copy_from_slice(&(synced_to as u32).to_le_bytes());
        record[20..24].copy_from_slice(&zeros.to_le_bytes());
        record[24..28].copy_from_slice(&[kind, 1, 0, 0]);
        let crc = crc32c::crc32c_append(seed, &record[..28]);
        record[28..].copy_from_slice(&crc.to_le_bytes());
        file.resize(file.len().next_multiple_of(32), 0);
    }
    (previous.first_index, previous.end) = (next, file.len() as u64);
    file.resize(file.len().next_multiple_of(SEGMENT_BYTES as usize), 0);
    while !pieces.is_empty() {
        let (at, byte) = (usize::from(pieces.word()), pieces.byte());
        let length = file.len();
        file[at % length] = byte;
    }
    file
}

fn header(seq: u64, previous: &Previous) -> Vec<u8> {
    let mut out = Vec::from(b"OSTLRWAL");
    out.extend_from_slice(&1u32.to_le_bytes());
    out.extend_from_slice(&u32::from(previous.hard_state.is_some()).to_le_bytes());
    let [term, vote, commit] = previous.hard_state.unwrap_or_default();
    let Previous { first_index, term: previous_term, end, .. } = *previous;
    for word in
        [seq, ME.cluster_id, ME.node_id, first_index, previous_term, end, term, vote, commit, SEGMENT_BYTES]
    {
        out.extend_from_slice(&word.to_le_bytes());
    }
    out.resize(120, 0);
    let crc = crc32c::crc32c(&out);
    out.extend_from_slice(&crc.to_le_bytes());
    out.extend_from_slice(&[0, 0, 0, END_MARK]);
    out
}

/// How many of the pieces into which sectors cut the record are zero.
fn zero_pieces(file: &[u8], start: usize) -> u32 {
    let (mut at, mut zeros) = (start, 0);
    while at < file.len() {
        let end = file.len().min((at / SECTOR + 1) * SECTOR);
        zeros += u32::from(file[at..end].iter().all(|byte| *byte == 0));
        at = end;
    }
    zeros
}

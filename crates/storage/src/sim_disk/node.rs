//! One file of a [`super::SimDisk`]: its durable contents, its visible contents, and the pending writes between them.

use std::sync::Arc;

use super::Random;

const SECTOR: usize = 512;

#[derive(Clone, Default)]
pub(super) struct Node {
    /// Copies of a disk share it until one of them writes.
    current: Arc<Vec<u8>>,
    /// Writes since the last sync, oldest first.
    pending: Vec<Write>,
    durable_len: usize,
    /// Durable contents, set only after a failed sync. Otherwise they are `current` without the pending writes.
    medium: Option<Vec<u8>>,
}

#[derive(Clone)]
struct Write {
    offset: usize,
    bytes: Vec<u8>,
    /// The overwritten bytes, up to the previous end of the file.
    before: Vec<u8>,
}

impl Node {
    pub(super) fn current(&self) -> &[u8] {
        &self.current
    }

    pub(super) fn memory(&self) -> usize {
        let writes: usize = self.pending.iter().map(|it| it.bytes.capacity() + it.before.capacity()).sum();
        writes + self.current.capacity() + self.medium.as_ref().map_or(0, Vec::capacity)
    }

    /// Whether a power cut would change nothing.
    pub(super) fn is_synced(&self) -> bool {
        self.pending.is_empty() && self.durable_len == self.current.len()
    }

    pub(super) fn write(&mut self, offset: usize, bytes: &[u8]) {
        if bytes.is_empty() {
            return;
        }
        let rest = self.current.get(offset..).unwrap_or_default();
        let write =
            Write { offset, bytes: bytes.to_vec(), before: rest[..bytes.len().min(rest.len())].to_vec() };
        write.apply(Arc::make_mut(&mut self.current));
        self.pending.push(write);
    }

    pub(super) fn set_len(&mut self, len: usize) {
        if let Some(cut) = self.current.get(len..).filter(|cut| !cut.is_empty()) {
            self.pending.push(Write { offset: len, bytes: vec![0; cut.len()], before: cut.to_vec() });
        }
        Arc::make_mut(&mut self.current).resize(len, 0);
    }

    pub(super) fn sync(&mut self) {
        self.durable_len = self.current.len();
        if let Some(medium) = &mut self.medium {
            self.pending.iter().for_each(|write| write.apply(medium));
            medium.resize(self.durable_len, 0);
        }
        self.pending.clear();
    }

    /// The bytes on the medium.
    fn durable(&self) -> Vec<u8> {
        if let Some(medium) = &self.medium {
            return medium.clone();
        }
        let mut medium = self.current.to_vec();
        for write in self.pending.iter().rev().filter(|write| !write.before.is_empty()) {
            put(&mut medium, write.offset, &write.before);
        }
        medium.resize(self.durable_len, 0);
        medium
    }

    /// Simulates a failed sync: some sectors become durable, and the others stay readable but are never written.
    pub(super) fn fail_sync(&mut self, random: &mut Random) {
        let survivors = self.survivors(random);
        self.pending.clear();
        (self.durable_len, self.medium) = (survivors.len(), Some(survivors));
    }

    pub(super) fn power_cut(&mut self, random: &mut Random) {
        if self.medium.is_some() || !self.is_synced() {
            let survivors = self.survivors(random);
            self.damage(|current| *current = survivors);
        }
    }

    pub(super) fn damage(&mut self, change: impl FnOnce(&mut Vec<u8>)) {
        change(Arc::make_mut(&mut self.current));
        self.medium = None;
        self.sync();
    }

    /// Returns the contents of the medium after a partial writeback of the pending writes. The page cache writes each
    /// sector as of some moment, so a sector reflects a prefix of the writes to it.
    fn survivors(&self, random: &mut Random) -> Vec<u8> {
        let style = random.below(4);
        let new_len = if random.below(2) == 0 { self.durable_len } else { self.current.len() };
        let mut medium = self.durable();
        let sectors = self.pending.iter().map(Write::end).max().unwrap_or(0).div_ceil(SECTOR);
        for sector in 0..sectors {
            let range = sector * SECTOR..(sector + 1) * SECTOR;
            let touching: Vec<&Write> = self.pending.iter().filter(|w| w.touches(&range)).collect();
            if touching.is_empty() {
                continue;
            }
            let all = touching.len() as u64;
            let seen = match style {
                0 => 0,
                1 => all,
                2 => random.below(all + 1),
                _ if random.below(8) == 0 => random.below(all),
                _ => all,
            };
            for write in &touching[..seen as usize] {
                write.apply_within(&mut medium, &range);
            }
        }
        medium.resize(new_len, 0);
        medium
    }
}

impl Write {
    fn end(&self) -> usize {
        self.offset + self.bytes.len()
    }

    fn touches(&self, range: &std::ops::Range<usize>) -> bool {
        self.offset < range.end && range.start < self.end()
    }

    fn apply(&self, file: &mut Vec<u8>) {
        self.apply_within(file, &(0..usize::MAX));
    }

    fn apply_within(&self, file: &mut Vec<u8>, range: &std::ops::Range<usize>) {
        let (start, end) = (self.offset.max(range.start), self.end().min(range.end));
        put(file, start, &self.bytes[start - self.offset..end - self.offset]);
    }
}

fn put(file: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    let end = offset + bytes.len();
    if file.len() == offset {
        return file.extend_from_slice(bytes);
    }
    if file.len() < end {
        file.resize(end, 0);
    }
    file[offset..end].copy_from_slice(bytes);
}

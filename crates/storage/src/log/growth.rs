//! Estimates the size of the log after a given index, without storing a size for each entry.

use std::collections::VecDeque;

use super::{Entry, record};

/// A running total of appended bytes, sampled once in each `step` bytes.
pub(super) struct Growth {
    /// An entry's index, and the total up to and including that entry. Both ascend.
    samples: VecDeque<(u64, u64)>,
    total: u64,
    step: u64,
}

impl Growth {
    pub(super) fn new(step: u64) -> Growth {
        Growth { samples: VecDeque::new(), total: 0, step }
    }

    pub(super) fn count(&mut self, entry: &Entry) {
        self.append(entry.index, record::entry_size(entry.data.len()) as u64);
    }

    fn append(&mut self, index: u64, bytes: u64) {
        // The entry may replace the tail of the log.
        while self.samples.pop_back_if(|&mut (sampled, _)| sampled >= index).is_some() {}
        self.total += bytes;
        if self.total - self.samples.back().map_or(0, |&(_, total)| total) >= self.step {
            self.samples.push_back((index, self.total));
        }
    }

    /// Returns the bytes appended after `index`. Never underestimates, and overestimates by less than a step unless
    /// entries were replaced.
    pub(super) fn after(&self, index: u64) -> u64 {
        let covered = self.samples.partition_point(|&(sampled, _)| sampled <= index);
        self.total - covered.checked_sub(1).map_or(0, |last| self.samples[last].1)
    }

    /// Drops the samples that are needed only for indexes before this one.
    pub(super) fn purge(&mut self, index: u64) {
        let covered = self.samples.partition_point(|&(sampled, _)| sampled <= index);
        self.samples.drain(..covered.saturating_sub(1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_after_an_index_are_rounded_up_to_a_sample() {
        let mut growth = Growth::new(100);
        (1..=9).for_each(|index| growth.append(index, 50));
        assert_eq!([0, 1, 2, 5, 9].map(|index| growth.after(index)), [450, 450, 350, 250, 50]);
        growth.purge(5);
        assert_eq!((growth.after(5), growth.samples.len()), (250, 3));
        growth.append(7, 10);
        assert_eq!([6, 7].map(|index| growth.after(index)), [160, 0]);
    }
}

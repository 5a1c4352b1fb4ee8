//! A sparse array of 32-bit words, for bitmaps over ids.
//!
//! Neighbouring ids share a word, and a lone id costs 8 bytes. Unlike a roaring bitmap, this holds several bits for an
//! id, and knows its memory without a scan.

/// An array in which all words are zero at first.
#[derive(Debug, Default)]
pub(crate) struct SparseWords {
    /// Indexes with their words, ascending. The last word is not zero. Other zero words stay for a while, so that
    /// clearing all words in ascending order is not quadratic.
    words: Vec<(u32, u32)>,
    /// Number of words that are not zero.
    used: usize,
}

impl SparseWords {
    pub(crate) fn get(&self, index: u32) -> u32 {
        self.search(index).map_or(0, |at| self.words[at].1)
    }

    /// Replaces a word by `change` of it. Returns the old word.
    #[inline]
    pub(crate) fn update(&mut self, index: u32, change: impl FnOnce(u32) -> u32) -> u32 {
        let at = self.search(index).unwrap_or_else(|at| {
            if self.words.len() == self.words.capacity() {
                // Doubling would leave up to half of the memory unused.
                self.words.reserve_exact(self.words.len() / 4 + 2);
            }
            self.words.insert(at, (index, 0));
            at
        });
        let before = self.words[at].1;
        let after = change(before);
        self.words[at].1 = after;
        self.used = self.used + usize::from(after != 0) - usize::from(before != 0);
        if after == 0 {
            self.trim();
        }
        before
    }

    fn trim(&mut self) {
        while self.words.pop_if(|(_, word)| *word == 0).is_some() {}
        if self.words.capacity() > 3 * self.used + 4 {
            self.words.retain(|&(_, word)| word != 0);
            self.words.shrink_to_fit();
        }
    }

    /// The indexes from `first` on with their words, ascending. It may omit words that are zero.
    pub(crate) fn iter_from(&self, first: u32) -> impl Iterator<Item = (u32, u32)> {
        self.words[self.search(first).unwrap_or_else(|at| at)..].iter().copied()
    }

    /// The last word that is not zero, with its index.
    pub(crate) fn last(&self) -> Option<(u32, u32)> {
        self.words.last().copied()
    }

    /// Memory on the heap.
    pub(crate) fn bytes(&self) -> usize {
        self.words.capacity() * size_of::<(u32, u32)>()
    }

    #[inline]
    fn search(&self, index: u32) -> Result<usize, usize> {
        // Ids are dense and mostly grow, so one probe usually replaces the cache misses of a binary search.
        let end = self.words.len().min(index as usize + 1);
        match self.words[..end].last() {
            Some(&(last, _)) if last == index => Ok(end - 1),
            Some(&(last, _)) if last < index => Err(end),
            _ => self.words[..end].binary_search_by_key(&index, |&(index, _)| index),
        }
    }
}

/// The positions of the bits that are set in a word, ascending.
pub(crate) fn ones(mut word: u32) -> impl Iterator<Item = u32> {
    std::iter::from_fn(move || {
        let bit = (word != 0).then(|| word.trailing_zeros());
        word &= word.wrapping_sub(1);
        bit
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn behaves_like_an_array(steps in prop::collection::vec((0u32..40, 0u32..3), 0..200)) {
            let (mut words, mut model) = (SparseWords::default(), [0; 40]);
            for (index, word) in steps.into_iter().chain((0..40).map(|index| (index, 0))) {
                prop_assert_eq!(words.update(index, |_| word), std::mem::replace(&mut model[index as usize], word));
                prop_assert!((0..40).map(|index| words.get(index)).eq(model));
                let used = || (0..).zip(model).filter(|&(_, word)| word != 0);
                let rest = words.iter_from(index).filter(|&(_, word)| word != 0);
                prop_assert!(rest.eq(used().filter(|&(other, _)| other >= index)));
                prop_assert_eq!(words.last(), used().last());
                prop_assert!(words.bytes() <= 32 * used().count() + 48);
            }
        }
    }
}

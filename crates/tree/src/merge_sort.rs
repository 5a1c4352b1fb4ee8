//! A merge sort that runs in steps. The standard library's sort cannot release the state's lock.

use std::cmp::Ordering;

/// A sort in progress.
#[derive(Clone)]
pub struct MergeSort<T> {
    /// Consists of sorted runs of `width` items.
    items: Vec<T>,
    width: usize,
    /// The output of the current pass, and the number of items that it has taken from the left run of the current pair.
    merged: Vec<T>,
    from_left: usize,
}

impl<T: Copy> MergeSort<T> {
    pub fn new(items: Vec<T>) -> MergeSort<T> {
        MergeSort { items, width: 1, merged: Vec::new(), from_left: 0 }
    }

    /// The items, which are in order once [`sort_some`](Self::sort_some) has returned `false`.
    pub fn items(&self) -> &[T] {
        &self.items
    }

    /// Ends the sort and returns the [items](Self::items).
    pub fn take_items(&mut self) -> Vec<T> {
        std::mem::take(&mut self.items)
    }

    /// Makes up to `most` comparisons, and returns whether it must be called again.
    pub fn sort_some(&mut self, most: usize, compare: impl Fn(T, T) -> Ordering) -> bool {
        let MergeSort { items, width, merged, from_left } = self;
        for _ in 0..most {
            if *width >= items.len() {
                return false;
            }
            let (start, taken) = (merged.len() / (2 * *width) * 2 * *width, merged.len() % (2 * *width));
            let pair = &items[start..items.len().min(start + 2 * *width)];
            let (left, right) = pair.split_at(pair.len().min(*width));
            match (&left[*from_left..], &right[taken - *from_left..]) {
                (&[a, ..], &[b, ..]) if compare(a, b).is_le() => {
                    merged.push(a);
                    *from_left += 1;
                }
                (&[_, ..], &[b, ..]) => merged.push(b),
                (left, right) => {
                    merged.extend(left.iter().chain(right));
                    *from_left = 0;
                }
            }
            if merged.len() == items.len() {
                std::mem::swap(items, merged);
                merged.clear();
                *width *= 2;
            }
        }
        true
    }
}

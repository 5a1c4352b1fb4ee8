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

    /// Sorts until the work has reached `budget`, and returns whether it must be called again. `compare` returns the order
    /// and its work beyond one unit; all work is added to `spent`.
    pub fn sort_some(
        &mut self,
        budget: usize,
        spent: &mut usize,
        compare: impl Fn(T, T) -> (Ordering, usize),
    ) -> bool {
        let MergeSort { items, width, merged, from_left } = self;
        let limit = *spent + budget;
        while *spent < limit {
            *spent += 1;
            if *width >= items.len() {
                return false;
            }
            let (start, taken) = (merged.len() / (2 * *width) * 2 * *width, merged.len() % (2 * *width));
            let pair = &items[start..items.len().min(start + 2 * *width)];
            let (left, right) = pair.split_at(pair.len().min(*width));
            match (&left[*from_left..], &right[taken - *from_left..]) {
                (&[a, ..], &[b, ..]) => {
                    let (order, work) = compare(a, b);
                    *spent += work;
                    merged.push(if order.is_le() { a } else { b });
                    *from_left += usize::from(order.is_le());
                }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn costly_comparisons_end_a_step_early() {
        let steps = |work| {
            let mut sort = MergeSort::new((0..64).rev().collect());
            let mut steps = 1;
            while sort.sort_some(1_000, &mut 0, |a: u8, b| (a.cmp(&b), work)) {
                steps += 1;
            }
            assert!(sort.take_items().into_iter().eq(0..64));
            steps
        };
        // Reversed input takes 32 comparisons in each of 6 passes.
        assert_eq!((steps(0), steps(1_000)), (1, 6 * 32 + 1));
    }
}

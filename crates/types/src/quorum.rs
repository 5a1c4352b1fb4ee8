//! Majorities of a set of voters.
//!
//! Invariant: any two majorities of the same voters have a voter in common. An empty set has no majority.

/// The majorities of one set of voters, such as the current, the target or the listed ones.
///
/// ```
/// use ostler_types::quorum::Quorum;
///
/// assert_eq!(Quorum::of(4).size(), 3);
/// assert!(Quorum::holds([1, 2, 3], |server| server != 2));
/// assert_eq!(Quorum::reached(&mut [7, 9, 4]), Some(7));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorum {
    voters: usize,
}

impl Quorum {
    /// Returns the quorum of this many voters.
    pub const fn of(voters: usize) -> Quorum {
        Quorum { voters }
    }

    /// Returns the size of the smallest majority.
    pub const fn size(self) -> usize {
        self.voters / 2 + 1
    }

    /// Whether this many of the voters are a majority.
    pub const fn is_met_by(self, count: usize) -> bool {
        count >= self.size()
    }

    /// Whether a majority remains without this many of the voters.
    pub const fn is_met_without(self, count: usize) -> bool {
        self.is_met_by(self.voters.saturating_sub(count))
    }

    /// Whether a condition holds for a majority of `voters`.
    pub fn holds<V>(voters: impl IntoIterator<Item = V>, mut condition: impl FnMut(V) -> bool) -> bool {
        let count = |(all, met): (usize, usize), voter| (all + 1, met + usize::from(condition(voter)));
        let (all, met) = voters.into_iter().fold((0, 0), count);
        Quorum::of(all).is_met_by(met)
    }

    /// Returns the highest value that a majority has reached, given one value for each voter. Sorts the values.
    pub fn reached<T: Copy + Ord>(values: &mut [T]) -> Option<T> {
        values.sort_unstable();
        Some(values[values.len().checked_sub(Quorum::of(values.len()).size())?])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn majorities_overlap_and_no_smaller_sets_do() {
        for voters in 0..=6 {
            let is_majority = |set: &u32| Quorum::holds(0..voters, |voter| set >> voter & 1 == 1);
            let majorities: Vec<u32> = (0..1 << voters).filter(is_majority).collect();
            assert!(majorities.iter().all(|a| majorities.iter().all(|b| a & b != 0)), "{voters}");
            assert!(2 * (Quorum::of(voters).size() - 1) <= voters);
        }
    }

    #[test]
    fn half_of_the_voters_are_no_majority() {
        assert_eq!([1, 2, 5].map(|lost| Quorum::of(4).is_met_without(lost)), [true, false, false]);
        assert_eq!(Quorum::reached(&mut [8, 2, 6, 4]), Some(4));
        assert_eq!(Quorum::reached::<u8>(&mut []), None);
    }
}

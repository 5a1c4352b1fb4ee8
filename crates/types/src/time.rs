//! Durations and points on the monotonic clock, both in whole milliseconds.
//!
//! The operators overflow like those of `u64`. `Debug` and `Display` print the bare number.
//!
//! ```
//! use ostler_types::time::{Millis, MonoTime};
//!
//! let start = MonoTime(1_000);
//! let deadline = start + Millis(250) * 2;
//! assert_eq!(deadline - start, Millis(500));
//! assert_eq!(start.since(deadline), Millis::ZERO);
//! ```

use std::fmt;
use std::iter::Sum;
use std::ops::{Add, AddAssign, Div, Mul, Sub, SubAssign};
use std::time::Duration;

/// A duration in milliseconds.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Millis(pub u64);

/// A point on a monotonic clock, in milliseconds since the clock's origin. Unrelated to wall-clock time.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct MonoTime(pub u64);

impl Millis {
    /// The empty duration.
    pub const ZERO: Millis = Millis(0);
    /// The longest duration.
    pub const MAX: Millis = Millis(u64::MAX);

    /// Returns the whole milliseconds of `duration`, which must fit in 64 bits.
    #[inline]
    pub const fn from_duration(duration: Duration) -> Millis {
        Millis(duration.as_millis() as u64)
    }

    /// Returns the same duration as a [`Duration`].
    #[inline]
    pub const fn to_duration(self) -> Duration {
        Duration::from_millis(self.0)
    }

    /// Returns the number of milliseconds.
    #[inline]
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Adds `other`, stopping at [`Millis::MAX`].
    #[inline]
    #[must_use]
    pub const fn saturating_add(self, other: Millis) -> Millis {
        Millis(self.0.saturating_add(other.0))
    }

    /// Subtracts `other`, stopping at zero.
    #[inline]
    #[must_use]
    pub const fn saturating_sub(self, other: Millis) -> Millis {
        Millis(self.0.saturating_sub(other.0))
    }
}

impl MonoTime {
    /// The clock's origin.
    pub const ZERO: MonoTime = MonoTime(0);
    /// The latest point, which no clock reaches.
    pub const MAX: MonoTime = MonoTime(u64::MAX);

    /// Returns the number of milliseconds since the clock's origin.
    #[inline]
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Returns the time elapsed since `earlier`, or zero if `earlier` is later.
    #[inline]
    pub const fn since(self, earlier: MonoTime) -> Millis {
        Millis(self.0.saturating_sub(earlier.0))
    }

    /// Adds `duration`, stopping at [`MonoTime::MAX`].
    #[inline]
    #[must_use]
    pub const fn saturating_add(self, duration: Millis) -> MonoTime {
        MonoTime(self.0.saturating_add(duration.0))
    }

    /// Subtracts `duration`, stopping at the clock's origin.
    #[inline]
    #[must_use]
    pub const fn saturating_sub(self, duration: Millis) -> MonoTime {
        MonoTime(self.0.saturating_sub(duration.0))
    }
}

/// Session timeouts are 32-bit numbers of milliseconds.
impl From<u32> for Millis {
    #[inline]
    fn from(ms: u32) -> Millis {
        Millis(u64::from(ms))
    }
}

/// Implements formatting, and the addition and subtraction of a duration.
macro_rules! common_impls {
    ($type:ident) => {
        impl fmt::Debug for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.0, f)
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }

        impl Add<Millis> for $type {
            type Output = $type;

            #[inline]
            fn add(self, duration: Millis) -> $type {
                $type(self.0 + duration.0)
            }
        }

        impl Sub<Millis> for $type {
            type Output = $type;

            #[inline]
            fn sub(self, duration: Millis) -> $type {
                $type(self.0 - duration.0)
            }
        }

        impl AddAssign<Millis> for $type {
            #[inline]
            fn add_assign(&mut self, duration: Millis) {
                self.0 += duration.0;
            }
        }

        impl SubAssign<Millis> for $type {
            #[inline]
            fn sub_assign(&mut self, duration: Millis) {
                self.0 -= duration.0;
            }
        }
    };
}

common_impls!(Millis);
common_impls!(MonoTime);

impl Sub for MonoTime {
    type Output = Millis;

    #[inline]
    fn sub(self, earlier: MonoTime) -> Millis {
        Millis(self.0 - earlier.0)
    }
}

impl Mul<u64> for Millis {
    type Output = Millis;

    #[inline]
    fn mul(self, factor: u64) -> Millis {
        Millis(self.0 * factor)
    }
}

impl Mul<Millis> for u64 {
    type Output = Millis;

    #[inline]
    fn mul(self, duration: Millis) -> Millis {
        Millis(self * duration.0)
    }
}

impl Div<u64> for Millis {
    type Output = Millis;

    #[inline]
    fn div(self, divisor: u64) -> Millis {
        Millis(self.0 / divisor)
    }
}

impl Sum for Millis {
    #[inline]
    fn sum<I: Iterator<Item = Millis>>(durations: I) -> Millis {
        durations.fold(Millis::ZERO, Add::add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_moves_a_point_in_time() {
        let mut at = MonoTime(100) + Millis(30) - Millis(10);
        assert_eq!(at - MonoTime(100), Millis(20));
        at += Millis(5);
        at -= Millis(25);
        assert_eq!(at, MonoTime(100));
    }

    #[test]
    fn durations_add_and_scale() {
        assert_eq!((2 * Millis(10) + Millis(5) * 3 - Millis(1)) / 4, Millis(8));
        assert_eq!([Millis(1), Millis(2)].into_iter().sum::<Millis>(), Millis(3));
    }

    #[test]
    fn saturating_operations_stop_at_the_limits() {
        assert_eq!(MonoTime(7).since(MonoTime(5)), Millis(2));
        assert_eq!(MonoTime(5).since(MonoTime(7)), Millis::ZERO);
        assert_eq!(MonoTime(5).saturating_sub(Millis(7)), MonoTime::ZERO);
        assert_eq!(MonoTime(5).saturating_add(Millis::MAX), MonoTime::MAX);
        assert_eq!(Millis(5).saturating_sub(Millis(7)), Millis::ZERO);
        assert_eq!(Millis(5).saturating_add(Millis::MAX), Millis::MAX);
    }

    #[test]
    fn conversions_keep_whole_milliseconds() {
        assert_eq!(Millis::from_duration(Duration::from_micros(2_999)), Millis(2));
        assert_eq!(Millis(1_500).to_duration(), Duration::from_millis(1_500));
        assert_eq!(Millis::from(u32::MAX).get(), u64::from(u32::MAX));
    }

    #[test]
    fn both_types_print_the_bare_number() {
        assert_eq!(format!("{0} {0:?} {1:>3} {1:?}", Millis(12), MonoTime(34)), "12 12  34 34");
    }
}

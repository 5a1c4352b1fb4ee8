//! Sizes at which work is split into parts, or another code path takes over. Results do not depend on them.
//!
//! Simulated runs are too small to reach most of them, so the simulator shrinks them. Code reads such a constant through [`scaled`],
//! which is the identity without the feature `simulation`.

/// The value of a threshold whose usual value is `usual`. Equal thresholds stay equal.
#[cfg(not(feature = "simulation"))]
#[inline(always)]
pub fn scaled(usual: usize) -> usize {
    usual
}

#[cfg(feature = "simulation")]
thread_local! {
    static SCALE: std::cell::Cell<Option<Scale>> = const { std::cell::Cell::new(None) };
}

/// A seed, and a function from it and a usual value to a value of at least 1.
#[cfg(feature = "simulation")]
pub type Scale = (u64, fn(u64, usize) -> usize);

/// The value of a threshold whose usual value is `usual`. Equal thresholds stay equal.
#[cfg(feature = "simulation")]
#[inline]
pub fn scaled(usual: usize) -> usize {
    SCALE.get().map_or(usual, |(seed, scale)| scale(seed, usual))
}

/// Sets how thresholds are scaled on this thread. With `None` they have their usual values.
#[cfg(feature = "simulation")]
pub fn set_scale(scale: Option<Scale>) {
    SCALE.set(scale);
}

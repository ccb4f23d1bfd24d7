//! A deterministic random number generator for tests.

/// A linear congruential generator with Knuth's MMIX multiplier. It discards the `shift` lowest
/// bits, which have short periods.
pub(crate) fn numbers(seed: u64, increment: u64, shift: u32) -> impl FnMut() -> u64 {
    let mut state = seed;
    move || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(increment);
        state >> shift
    }
}

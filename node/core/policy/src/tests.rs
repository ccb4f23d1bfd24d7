//! What policies promise, from the outside.

mod bypasses;
mod comparison;
mod golden;
mod oracle;
mod random;
#[cfg(feature = "timing-tests")]
mod speed;

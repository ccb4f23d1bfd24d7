//! Tests of policy parsing and evaluation as a whole.

mod bypasses;
mod comparison;
mod golden;
mod oracle;
mod random;
mod speed;
mod widening;

//! Unit tests of the handler crates that have only a few. A test program of their own would compile
//! each of those crates a second time.

mod catalog;
mod history;
mod identity;
mod sync;

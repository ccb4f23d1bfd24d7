//! Unit tests of the server's crates that have only a few. A test program of their own would link
//! most of the server again.

mod buckets;
mod dev;
mod logging;
mod retention;

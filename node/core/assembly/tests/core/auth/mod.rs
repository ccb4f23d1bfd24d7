//! Userpass and AppRole, tested through a whole core.

#![allow(clippy::unwrap_used, reason = "test helpers fail by panicking")]

mod approle;
mod letter_case;
mod userpass;

//! The handlers of `auth/token/`, tested through a whole core.

#![allow(clippy::unwrap_used, reason = "test helpers fail by panicking")]

mod inheritance;
mod tidy;
mod tokens;

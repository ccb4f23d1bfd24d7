//! The handlers of `auth/token/`, tested through a whole core.

mod inheritance;
mod tidy;
mod tokens;

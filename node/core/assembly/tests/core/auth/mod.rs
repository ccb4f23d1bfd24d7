//! Userpass and AppRole, tested through a whole core.

mod approle;
mod letter_case;
mod userpass;

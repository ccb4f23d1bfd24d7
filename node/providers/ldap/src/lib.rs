//! The LDAP auth method and secrets engine, for OpenLDAP, Active Directory and RACF.
//!
//! A caller's text reaches a filter or a DN only after escaping. A rotation commits its password
//! before it sends it to the directory, so a crash cannot lose it.

mod client;
mod connection;
mod directory;
mod restore;
mod root;
mod template;

mod auth;
mod secrets;

pub use auth::auth;
pub use secrets::{engine, import, openldap};

#[cfg(test)]
mod tests;

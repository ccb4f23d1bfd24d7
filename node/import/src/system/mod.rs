//! The records below `core/` and `sys/`, except for tokens, leases and MFA.

pub(crate) mod audit;
pub(crate) mod behavior;
pub(crate) mod damage;
pub(crate) mod leftovers;
pub(crate) mod mounts;
pub(crate) mod namespaces;
pub(crate) mod policies;
pub(crate) mod settings;

#[cfg(test)]
mod tests;

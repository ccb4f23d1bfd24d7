//! The handlers of `sys/`, tested through a whole core.

mod authorization;
mod ceremonies;
mod clock;
mod cluster;
mod cors;
mod key_notices;
pub(crate) mod managed_keys;
mod mounts;
mod name_rotation;
mod password_policies;
mod pause;
mod plugins;
mod policies;
mod policy_versions;
mod quotas;
mod safe_defaults;
mod safeguards;
mod tools;
mod trash;
mod trial;
mod ui_headers;
mod user_interface;
mod version_history;

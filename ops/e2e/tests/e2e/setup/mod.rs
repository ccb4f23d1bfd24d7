//! `conclaved setup`, `add-node` and `recover-admin`.

mod addresses;
mod audit_log;
mod first_node;
mod guide;
mod interrupted;
mod joining;
mod machine;
mod no_problems;
mod production;
mod readiness;
mod recovery;
mod shared_settings;

//! Auto-unseal, combined seals and seal migration, with real server processes.

mod fakes;
mod hsm_nonces;
mod lost_rekey;
mod migration;
mod providers;
mod server;
mod services;

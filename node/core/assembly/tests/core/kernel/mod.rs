//! The pipeline and the stored state, tested through a whole core on an in-memory ledger.

mod audit;
mod bad_engine;
mod engine_contract;
mod engine_services;
mod idempotency;
mod join_tokens;
pub(crate) mod leases;
mod listing;
mod lockout;
mod mount_changes;
mod namespaces;
mod outside_calls;
mod pipeline;
mod policy_rules;
mod quotas;
mod scale;
mod settings;
mod wrapping;

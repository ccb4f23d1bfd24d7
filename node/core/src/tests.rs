//! The core as its doors see it, on a ledger in memory.

mod approle;
mod bad_engine;
mod ceremonies;
mod engine_contract;
mod engine_services;
mod idempotency;
mod identity;
mod join_tokens;
mod leases;
mod letter_case;
mod lock_out;
mod mounting;
mod namespaces;
mod pipeline;
mod respelling;
mod rules;
mod settings;
mod sys;
mod tidy;
mod tokens;
mod userpass;
mod wrapping;

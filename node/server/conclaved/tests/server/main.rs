//! Tests of the built server, with real processes and sockets.
//!
//! They form one binary, because each binary links the whole server.

#![cfg(test)]

// Tests start in the order of their names, and this one takes longest.
mod all_types;

mod addresses;
mod allocator;
mod audit;
mod canary_sinks;
mod coverage;
mod cross_origin;
mod database;
mod driver_processes;
mod effects;
mod external_leases;
mod format_1;
mod formats;
mod headers;
mod host;
mod idempotency_keys;
mod import_vault;
mod join_by_seal;
mod join_targets;
mod limits;
mod linking;
mod login_limits;
mod meanings;
mod no_space;
mod oidc;
mod pkcs11;
mod plain_http;
mod recoveries;
mod reloads;
mod remedies;
mod reserve;
mod restarts;
mod restores;
mod rollbacks;
mod sdk;
mod seal_keys;
mod space_budget;
mod static_seal;
mod stops;
mod transit;
mod units;
mod vault_setups;

// Support code.
mod audit_receivers;
mod broken_databases;
mod grpc;
mod nodes;
mod redis;

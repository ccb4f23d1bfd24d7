//! The whole program as others meet it: real processes and real sockets.
//!
//! One program, because each would link the whole server.

// Tests begin in the order of their names, and this one takes longest.
mod all_types;

mod addresses;
mod allocator;
mod audited;
mod canary_sinks;
mod cross_origin;
mod database;
mod driver_processes;
mod format_1;
mod formats;
mod headers;
mod host;
mod idempotency_keys;
mod join_bound;
mod join_by_seal;
mod limits;
mod login_limits;
mod no_space;
mod oidc;
mod outside;
mod plain_http;
mod recoveries;
mod restarts;
mod restores;
mod sdk;
mod seal_keys;
mod static_seal;
mod transit;
mod vault_setups;

// What they stand on.
mod broken_databases;
mod cluster;
mod node;
mod operator;
mod plain;
mod receiver;
mod redis;

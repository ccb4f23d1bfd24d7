//! The Rust client for a Conclave cluster.
//!
//! Start with [`Client`]. It discovers the cluster's members, sends writes to the leader, spreads
//! reads according to [`ReadPreference`], and retries through leader changes. It uses gRPC and falls
//! back to HTTP/1.1 behind proxies; see [`ConnectOptions`].
//!
//! **A request that may have been executed is retried only if the retry cannot execute it twice.**
//! Writes carry a request ID for this purpose. If the client cannot retry safely, it returns
//! [`Error::OutcomeUnknown`].
//!
//! The crate depends on the wire protocol only, never on a node's internals.

mod address;
mod auth;
mod channel;
mod client;
mod cluster;
mod config;
mod connect;
mod consequence;
mod consistency;
mod database;
mod duration;
mod environment;
mod epoch;
mod error;
mod header;
#[doc(hidden)]
pub mod internal;
mod keeper;
mod kv;
mod lease;
mod liveness;
mod logical;
mod login;
mod lost_writes;
mod monitor;
mod mount;
mod operator;
mod options;
mod pages;
mod paths;
mod problems;
mod promotion;
mod recovery;
mod rest;
mod resume;
mod retry;
mod runtime;
mod session;
mod snapshot;
mod stream;
mod text;
mod tls;
mod tls_status;
mod token_source;
mod transaction;
mod transit;
mod value;
mod watch;

pub use address::Address;
pub use auth::Auth;
pub use client::Client;
pub use conclave_proto::{ErrorCode, Notice, Reason};
pub use config::{
    CertificateAuthority, ClientCertificate, Config, ReadLevel, ReadPreference, RetryLimits,
    Timeouts, Token,
};
pub use consequence::Consequence;
pub use consistency::{LastWrite, with_state_age};
pub use database::{Database, DatabaseCredentials};
pub use duration::parse_duration;
pub use epoch::SeenEpoch;
pub use error::{Error, ErrorData};
pub use header::Header;
pub use keeper::{Hold, Keeper};
pub use kv::{Kv, PutResult, Secret, SecretData};
pub use lease::Leased;
pub use logical::{Logical, LogicalResponse, Operation};
pub use login::{Login, LoginRequest};
pub use lost_writes::LostValue;
pub use monitor::LogStream;
pub use mount::Mount;
pub use operator::{InitResult, JoinToken, MemberStatus, Membership, NodeStatus, Operator};
pub use options::ConnectOptions;
pub use problems::{Dismissal, Problem, Problems, Remedy, Severity, Unchecked};
pub use recovery::{Paused, RestoreOptions, RestoreReport, UndoneChanges};
pub use resume::{ResumeOptions, ResumeReport};
pub use retry::Backoff;
pub use snapshot::{Restored, SnapshotDownload};
pub use text::decode_text;
pub use tls_status::{TlsStatus, fetch_ca};
pub use token_source::TokenSource;
pub use transaction::{OperationResult, Transaction, TransactionResult};
pub use transit::Transit;
pub use value::{SecretBytes, SecretString};
pub use watch::{Watch, WatchBatch, WatchEvent};

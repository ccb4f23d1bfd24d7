//! The request core: from a client's request to one committed log entry and its answer.
//!
//! Start with `pipeline.rs`: every request of both doors goes through it. The core owns the mount
//! table, tokens, `sys/` routes, join tokens and the cluster's own sealed secrets. What it keeps:
//!
//! - A path is canonical before anything looks at it, and everything looks at the same path.
//! - An engine runs only with a [`Permit`](authority::Permit), which only a living token with a
//!   policy for the request yields, or a route that asks for no token.
//! - Token, mount table and data of one request come from one view, behind a read barrier, and
//!   stand as conditions in what is committed.
//! - Only keyed hashes of tokens are stored.
//!
//! It must never know a concrete engine (a registry is handed in), the log, the disk, or HTTP.

// The order to read in.
mod pipeline;

mod audited;
mod call;
mod canonical;
mod letter_case;
mod limits;

mod authority;
mod identity;
mod policies;
mod token;

mod built_in;
mod mounts;
mod namespaces;
mod pattern;

mod shown;
mod storage;

mod lock_out;
mod login;

mod host;
mod jobs;
mod leases;

mod password_policies;
mod password_policy;
mod quotas;

mod help;
mod idempotency;
mod node_routes;
mod openapi;
mod reply;

mod control_group;
mod watch;
mod wrapping;

mod auth_token;
mod ceremony_budget;
mod routes;
mod sys;

// What the above stands on.
mod core;
mod errors;
mod registry;
mod request;
mod respelling;
mod rows;
mod settings;
mod sweep;
mod turns;
mod update;
mod uuid;
mod wall_time;

// What the node asks for beside requests.
mod cluster_secrets;
mod diagnostics;
mod feature_level;
mod initialise;
mod join_tokens;
pub mod key_ceremonies;
mod operator;
mod pgp;

#[cfg(test)]
mod api_inventory;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use conclave_audit as audit;
use conclave_policy as policy;

pub use self::core::{Core, CoreParts};
pub use audited::{AuditHead, AuditPlaces, Ceremony, CeremonyTrail, NoAuditPlaces, WantedDevice};
pub use canonical::CanonicalPath;
pub use cluster_secrets::BACKUP_PUBLIC_KEY;
pub use conclave_mount::{
    Access, Client, EngineError as Error, ErrorCode, Networks, Operation, Raw, format_time,
};
pub use diagnostics::Diagnostics;
pub use feature_level::{FEATURE_LEVEL, FEATURE_LEVEL_RECORD};
pub use idempotency::{IdempotencyKey, KEY_NOT_KEPT};
pub use identity::mfa::PassCodes;
pub use join_tokens::JoinToken;
pub use namespaces::check_name as check_namespace;
pub use operator::{Member, MemberHealth, MemberList, Operator};
pub use pgp::PgpKey;
pub use pipeline::Admitted;
pub use quotas::Standing;
pub use registry::EngineRegistry;
pub use request::{Idempotency, ReadLevel, Request, RequestNumber, Response, Token};
pub use settings::{Settings, UserLockout};
pub use sys::{API_VERSION, AutopilotConfig, CorsRules};
pub use watch::{WatchBatch, WatchEvent, WatchStream};
pub use wrapping::{Wrap, WrapFormat};

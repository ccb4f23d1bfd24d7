//! The request core of an unsealed node, as the gateway and the runtime use it.
//!
//! [`Core`] assembles `conclave-kernel`, which has the request pipeline and the stored state, with
//! the handlers of the system API in `node/core/api`.
//!
//! It knows no specific engine, and nothing of Raft, the disk or HTTP.

mod ceremony_audit;
mod core;
mod deprecated;
#[doc(hidden)]
pub mod internal;
mod key_names;
mod maintenance;
mod monitor;
mod repair;
mod restore;
mod rollback;

pub use self::core::{Core, CoreOptions};
pub use ceremony_audit::{Ceremony, CeremonyTrail};
pub use conclave_access::{EndedCredentials, HygieneGauges, Usage};
pub use conclave_audit as audit;
pub use conclave_history as history;
pub use conclave_kernel::audit_devices::{AuditHead, AuditSinks, NoAuditSinks, WantedDevice};
pub use conclave_kernel::canonical::CanonicalPath;
pub use conclave_kernel::cluster_secrets::BACKUP_PUBLIC_KEY;
pub use conclave_kernel::events::WatchEvent;
pub use conclave_kernel::feature_level::{FEATURE_LEVEL, FEATURE_LEVEL_RECORD};
pub use conclave_kernel::help::NODE_ROUTES;
pub use conclave_kernel::idempotency::KEY_NOT_KEPT;
pub use conclave_kernel::join_tokens::JoinToken;
pub use conclave_kernel::kernel::CoreParts;
pub use conclave_kernel::key_ceremonies;
pub use conclave_kernel::mounts::EngineRegistry;
pub use conclave_kernel::operator::{Diagnostics, Member, MemberHealth, MemberList, Operator};
pub use conclave_kernel::outside_calls::Hold;
pub use conclave_kernel::pause::{FEATURE_LEVEL as PAUSE_FEATURE_LEVEL, Pause};
pub use conclave_kernel::pgp::PgpKey;
pub use conclave_kernel::pipeline::Admitted;
pub use conclave_kernel::quotas::RateLimitStatus;
pub use conclave_kernel::request::{
    ClientRequest, ErrorReply, Idempotency, IdempotencyKey, LocalRead, PassCodes, ReadLevel, Reply,
    RequestNumber, Served, Wrap, WrapFormat, packed,
};
pub use conclave_kernel::routing::check_name as check_namespace;
pub use conclave_kernel::settings::UserLockout;
pub use conclave_kernel::trash::default_retention as default_trash_retention;
pub use conclave_kernel::watch::{WatchBatch, WatchStream};
pub use conclave_kernel::{Request, Response, Settings, Token, reserve};
pub use conclave_mount::{
    Access, Client, EngineError as Error, ErrorCode, HeaderSelection, Networks, Operation, Raw,
    Reason, format_time,
};
pub use conclave_sys_api::{API_VERSION, AutopilotConfig, CorsRules};
#[doc(hidden)]
pub use deprecated::*;
pub use rollback::Rollback;

#[cfg(feature = "testing")]
#[allow(clippy::unwrap_used, clippy::new_without_default, reason = "test support")]
pub mod testing;

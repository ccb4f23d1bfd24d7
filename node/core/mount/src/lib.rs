//! The interface between the core and its secrets engines and auth methods.
//!
//! An engine is a [`Router`]: a table of routes, each with a typed handler. A handler gets a
//! [`Context`] with the request, the mount's own storage and the node's services. It never sees a
//! token, a policy, the Raft log or another mount. The core authorises the request first, and
//! commits the handler's writes after it returns. `docs/develop/writing-engines.md` is the guide.
//!
//! ```
//! use conclave_mount::effects::{CHANGES, SHOWS};
//! use conclave_mount::testing::{Harness, block_on};
//! use conclave_mount::{Context, EngineError, Json, Response, Router, list, post};
//! use serde_json::json;
//! use std::time::Duration;
//!
//! fn engine() -> Router {
//!     Router::secrets("counters")
//!         .serving([
//!             post("counters/:name", "Add to a counter.", add).does(CHANGES).creates("counters/:name"),
//!             list("counters/", "List counters.", names).does(SHOWS),
//!         ])
//!         .job("reset/:name", reset)
//! }
//!
//! #[derive(serde::Deserialize, schemars::JsonSchema)]
//! struct AddRequest {
//!     /// The amount to add. Defaults to 1.
//!     by: Option<u64>,
//! }
//!
//! #[derive(serde::Serialize, schemars::JsonSchema, prost::Message)]
//! struct Counter {
//!     /// The current value.
//!     #[prost(uint64, tag = "1")]
//!     count: u64,
//! }
//!
//! async fn add(mut cx: Context<'_>, body: AddRequest) -> Result<Json<Counter>, EngineError> {
//!     let row = format!("counters/{}", cx.param("name"));
//!     let mut counter: Counter = cx.load(&row)?.unwrap_or_default();
//!     counter.count = counter.count.saturating_add(body.by.unwrap_or(1));
//!     cx.store(&row, &counter)?;
//!     cx.schedule(&format!("reset/{}", cx.param("name")), Duration::from_secs(60))?;
//!     Ok(Json(counter))
//! }
//!
//! async fn names(mut cx: Context<'_>) -> Result<Response, EngineError> {
//!     cx.list("counters")
//! }
//!
//! async fn reset(mut cx: Context<'_>) -> Result<(), EngineError> {
//!     cx.delete(&format!("counters/{}", cx.param("name")))
//! }
//!
//! block_on(async {
//!     let mut mount = Harness::new(engine());
//!     mount.write("counters/visits", &json!({})).await.unwrap();
//!     let counter = mount.write("counters/visits", &json!({"by": "41"})).await.unwrap();
//!     assert_eq!(counter, json!({"count": 42}));
//!     mount.advance(Duration::from_secs(60)).await;
//!     assert!(!mount.mount.exists("counters/visits").unwrap());
//! });
//! ```
//!
//! A request body is a struct that derives `Deserialize` and `JsonSchema`. Its doc comments become
//! the path help and the OpenAPI document. [`fields`] describes which JSON values each field type
//! accepts.
//!
//! An engine may also implement [`Engine`] directly.

// Routes and handlers.
mod consequence;
mod coverage;
mod declared;
pub mod effects;
mod engine;
mod facts;
mod purpose;
mod router;
mod transfer;

// What a handler gets and returns.
mod context;
mod host;
mod request;

// Request bodies, paths and responses.
mod body_fields;
mod client;
mod duration;
pub mod embedded;
pub mod fields;
mod http_head;
pub mod ignored;
mod meaning;
pub mod names;
pub mod packed;
mod page;
pub mod pattern;
mod raw;
mod schema;
mod time;

// Storage.
mod cache;
mod event;
pub mod lost_value;
pub mod repair;
mod set_back;
mod storage;
pub mod stored_secrets;
mod transactional;
pub mod trash;
mod undone_changes;

// Leases and jobs.
mod issue;
mod job_failure;
mod lease;

// Logins and identities.
mod alias_metadata;
mod identity;
mod login;
pub mod login_name;
mod networks;
pub mod redirect_uri;
mod token_fields;

// The node's services.
pub mod catalog;
mod computed;
mod managed_keys;
mod workers;

mod deprecated;
#[doc(hidden)]
pub mod internal;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

pub use alias_metadata::AliasMetadataBody;
pub use body_fields::{BodyFields, Field, Kind};
pub use cache::{MountKey, RowCache};
pub use client::{Client, HeaderSelection, Headers};
pub use computed::Computed;
pub use conclave_base::{
    EngineError, ErrorCode, Network, Notice, Offline, Reason, Reservation, TlsOptions, Validation,
    path, redact,
};
pub use conclave_wire::Hint;
pub use context::{Context, JOB_TIME_MAX, Services};
#[doc(hidden)]
#[expect(deprecated, reason = "released items stay reachable")]
pub use deprecated::{Word, word};
pub use duration::{format_duration, parse_duration};
pub use engine::{Access, Class, Engine, Route, SWEEP_ROWS_MAX};
pub use event::Event;
pub use host::{Host, Plan};
pub use http_head::HttpHead;
pub use issue::{Issued, PendingIssue};
pub use job_failure::JobFailure;
pub use lease::{
    Credential, EFFECT_LIMIT_MAX, Effect, LEASE_PRIVATE_BYTES_MAX, Lease, NewLease,
    RevocationInputs,
};
pub use login::{IssuedLogin, LOGIN_PRIVATE_BYTES_MAX, Login, LoginDetails, Renewal, TokenKind};
pub use networks::Networks;
pub use page::Page;
pub use purpose::Purpose;
pub use raw::Raw;
pub use request::{Caller, MountOptions, MountView, Operation, Request, Response, Rights};
pub use router::{
    Api, Endpoint, EngineApi, Handler, HandlerInput, IntoResponse, Json, LeaseHandler,
    RenewalHandler, Reply, RouteTable, Router, delete, get, list, patch, post, scan,
};
pub use storage::{Entry, ListPage, Storage, StorageError};
pub use time::format_time;
pub use token_fields::{
    DeprecatedTokenFields, TokenFields, TokenFieldsBody, TokenFieldsView, check_policies_size,
    check_policy_name,
};
pub use transactional::Transactional;
pub use undone_changes::{Change, UndoneChanges};
pub use workers::Workers;

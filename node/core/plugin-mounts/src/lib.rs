//! Secrets engines and auth methods that run as external plugins, over Vault's plugin protocol.
//!
//! A *backend* is a plugin's instance for one mount. Only the leader has backends.
//!
//! ```text
//! data/…     the plugin's keys, as `keys` encodes them
//! owner      the random ID of the only backend that may write
//! uuid       the backend UUID of an imported mount
//! salt       the UUID of an imported mount, from which Vault derived token identifiers
//! leases/…   private lease data that is too large for a lease record
//! event      rewritten by each commit of events
//! ```
//!
//! A backend replaces `owner` when it starts. Each of its writes is conditional on that row, and
//! each request checks it. A backend that still owns its mount has therefore made every write since
//! it started, so its caches are valid. Any other is replaced, and no key is ever invalidated.
//!
//! The crate knows nothing of processes or policies. `conclave-plugin` runs the programs, and the
//! kernel authorizes and audits requests.

// Which backends run.
mod activity;
mod backends;
mod copy;
mod upkeep;

// Calls to a plugin.
mod backend;
mod errors;
mod headers;
mod login;
mod request;
mod response;
mod special_paths;
mod token_id;

// Calls from a plugin.
mod callbacks;
mod events;
mod scope;
mod system_view;

// Formats.
pub mod import;
mod keys;
mod wire;

pub use upkeep::install;

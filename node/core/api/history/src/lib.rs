//! The access history: who read, used, changed and created what.
//!
//! ```text
//! read ──▶ buffer (each node's memory) ──batch──▶ journal ──compaction──▶ base
//! new credential ──the request's own log entry──▶ inbox ──▶ journal
//! ```
//!
//! - A read never waits for the history, and no request reads a row that a batch writes.
//! - A stored credential and the record of its creator are committed together.
//! - A batch is counted once, however often it is sent.
//! - Whatever a crash or a limit loses is reported as a gap.
//! - Each namespace has its own rows, keys and size limit.
//!
//! The crate depends on no engine. It knows their public routes, which `meaning.rs` lists.

// Queries.
mod last_uses;
mod leak;
mod query;
mod snapshot;

// A node's service.
mod history;

// Recording.
mod buffer;
mod fingerprint;
mod meaning;
mod recorder;

// Storage.
mod compaction;
mod config;
mod coverage;
mod journal;
mod record;

use conclave_kernel::endpoint::{Endpoint, get, post};

pub use coverage::Window;
pub use history::{Flush, History};
pub use last_uses::LastUses;

/// The routes of the access history.
pub fn routes() -> Vec<Endpoint> {
    const CONFIG: &str = "sys/config/access-history";
    vec![
        get("sys/access/history", "Show who read, used or changed a path.", query::history),
        get("sys/access/last-use", "Show when secrets, roles and keys were used.", last_uses::list),
        post("sys/access/leak/report", "Show what a credential read and created.", leak::report)
            .read_only()
            .sudo(),
        post("sys/access/leak/revoke", "Revoke a credential and what it created.", leak::revoke)
            .removes()
            .concurrent()
            .sudo(),
        get(CONFIG, "Read the access history's settings.", config::read).sudo(),
        post(CONFIG, "Change the access history's settings.", config::write).controls().sudo(),
    ]
}

//! Leases: what engines lend for a while, and how it comes back.
//!
//! ```text
//!             ┌─ lives: leases/<path>/<name> ─┐          ┌─ ended: lease-outbox/<mount>/<name> ─┐
//! request ──▶ │  + a place in the wheel       │ ──end──▶ │  tried until the engine took it back │ ──▶ gone
//!             │  + a place with its holder    │          └──────────────────────────────────────┘
//!             └───────────────────────────────┘
//! ```
//!
//! What is kept:
//!
//! - A lease is made in the entry of the request that lends, so neither is there without the other.
//!   What exists outside is made only after an entry has said that it is intended ([`mod@lend`]).
//! - Time is the cluster's. A lease whose time has come is worth nothing from that moment on,
//!   wherever it is asked about; its row goes a little later.
//! - Nothing about a lease is in memory. The wheel lists its seconds that have entries, so that the
//!   leader finds what is due at the cost of what is due, however long nobody led, and has nothing to
//!   load when it begins ([`wheel`]).
//! - A lease ends with the token that it was lent to, and with every token above that. Holders know
//!   who is below them, so that no walk over all tokens is needed ([`holders`]).
//! - Whatever ends leases moves them to the outbox in small entries ([`endings`]); there each waits
//!   for its engine, apart from those of other mounts ([`outbox`], [`rounds`], [`take_back`]). Requests
//!   wait for neither.

mod endings;
mod holders;
mod id;
mod lend;
mod outbox;
mod quota;
mod record;
mod renew;
mod rounds;
mod store;
mod take_back;
mod tend;
pub(crate) mod wheel;

pub(crate) use endings::{Ending, any_in, end_below_mount, end_now, finish, has_endings, order};
pub(crate) use holders::{is_known as is_holder, note_end as note_end_of_token, note_new_end};
pub(crate) use id::{LeaseId, is_below, place_in};
pub(crate) use lend::{Lent, check_replay, lend};
pub(crate) use outbox::{has_outgoing, irrevocable, load as load_ended, tidy};
pub(crate) use quota::{LeaseQuota, LeaseQuotas, follow_mount as quotas_follow_mount};
pub(crate) use renew::renew;
pub(crate) use rounds::Rounds;
pub(crate) use store::{end, find, load};
pub(crate) use take_back::{try_below, try_now};

//! Forced promotion: after the loss of a quorum, the surviving members become the cluster.
//!
//! It is a quorum recovery that runs online and keeps every survivor. This crate knows no keys: its
//! caller checks the operators' shares.
//!
//! # Protocol
//!
//! 1. **Survey.** Any member requests every member's position, and makes a [`Plan`]. It refuses if
//!    a quorum responds. Otherwise it hands the plan to the most advanced survivor, the *chosen* one.
//! 2. **Prepare.** The chosen node and each survivor store the promotion as *pending*, and stop
//!    Raft. Their logs are now final, and the chosen node checks the plan against them.
//! 3. **Decide.** The chosen node appends two entries in a far higher term: a new epoch, and the
//!    survivors as the membership. The first of them is the commit point.
//! 4. **Resume.** The survivors poll for the outcome, and start Raft again. Only the chosen node has
//!    the new entries, so they elect it. Ordinary replication does the rest.
//!
//! This is two-phase commit with presumed abort: a promotion that the chosen node neither runs nor
//! has in its log never happened. If that node is lost too, a promotion in a higher term replaces
//! the pending one.
//!
//! Afterwards, [`SplitMonitor`] calls the lost members until each is fenced, and detects rivals.
//!
//! A *rehearsal* runs the same protocol on copies of the members' data. It first marks the cluster as
//! a copy, and loses no member.
//!
//! # Invariants
//!
//! - The chosen log has every entry that any survivor has applied, so no survivor's state is undone.
//! - Between prepare and the outcome, a survivor runs no Raft, even after a restart.
//! - The survivors vote from the first entry on. A chosen node that crashed and was replaced cannot
//!   commit anything alone when it returns.
//! - Only a promotion that the new quorum has committed fences other nodes ([`Lineage`]).

#[doc(hidden)]
pub mod internal;

mod host;
mod participant;
mod split;

mod entries;
mod lineage;
mod plan;
mod position;

pub use host::{Host, PromotionError, Transport};
pub use lineage::{Lineage, Successor};
pub use participant::Participant;
pub use plan::{Plan, Survivor, VOTERS_MAX};
pub use position::{last_id, read_position};
pub use split::{NodeView, SplitError, SplitHost, SplitMonitor};

//! Clusters in several regions and zones, with links that can be delayed and cut.

mod broken_links;
mod external;
pub(crate) mod health;
mod history;
mod keys;
mod local_reads;
mod promotion;
mod repair;
mod roles;
mod slow_links;
mod split;
mod switchover;
mod tiebreaker;
mod writer;
mod zones;

//! Clusters in several regions and zones, with links that can be delayed and cut.

mod health;
mod history;
mod local_reads;
mod promotion;
mod slow_links;
mod switchover;
mod tiebreaker;
mod writer;
mod zones;

//! Aliases for public names of earlier releases.

pub use crate::{
    PeerStatus as Standing, UnsealContext as UnsealPlace, most_informative as most_telling,
    peer_status as standing_of,
};

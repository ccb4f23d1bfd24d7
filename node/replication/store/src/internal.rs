//! Items for the other crates of this workspace. They are outside the compatibility promise.

pub use crate::state::stamp::{
    STAMP_MS_MAX, in_next_era, in_same_era, newest as newest_stamp, time_of, without_era,
};

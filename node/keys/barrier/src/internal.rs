//! Items for the other crates of this workspace. They are outside the compatibility promise.

pub use crate::rekey::{
    delete_rekey_response, rekey_response, rekey_response_key, replace_root_key,
};

//! Items for the other crates of this workspace. They are outside the compatibility promise.

pub use conclave_kernel::internal::clock;
pub use conclave_sys_api::internal::{is_rekey_update, keep_cluster_response, parse_fetch};

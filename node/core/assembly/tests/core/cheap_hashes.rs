//! Userpass for the tests that are not about hashing, at a sixty-fourth of the cost.

pub(crate) use conclave_auth::internal::danger_userpass_with_cheap_hashes as userpass;

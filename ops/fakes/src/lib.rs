//! Loopback fakes of the Azure and Google Cloud APIs that Conclave calls.
//!
//! They model the providers' documented behavior, and were not compared with real accounts.

mod azure;
mod google;
mod server;
mod signer;

pub use azure::Azure;
pub use google::Google;
pub use server::{Fake, Request};
pub use signer::Signer;

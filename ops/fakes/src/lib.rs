//! Loopback fakes of the APIs of clouds and build platforms that Conclave calls.
//!
//! They model the providers' documented behavior, and were not compared with real accounts.

mod azure;
mod github;
mod gitlab;
mod google;
mod key_services;
mod key_vault;
mod limited;
mod rest;
mod secret_manager;
mod server;
mod signer;
mod stores;
mod vercel;
mod webhook;

pub use azure::Azure;
pub use github::GitHub;
pub use gitlab::GitLab;
pub use google::Google;
pub use key_services::KeyServices;
pub use key_vault::KeyVault;
pub use limited::Limited;
pub use secret_manager::SecretManager;
pub use server::{Fake, Request};
pub use signer::Signer;
pub use stores::SecretStore;
pub use vercel::Vercel;
pub use webhook::Webhook;

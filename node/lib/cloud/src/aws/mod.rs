//! AWS credentials and Signature Version 4.

mod credentials;
mod metadata;
mod partition;
mod profile;
mod service;
mod sts;

pub use credentials::{Credentials, Identity, Source};
pub use metadata::instance_metadata;
pub use partition::Partition;
pub use service::{Service, discover_region, parse_xml, region};
pub use sts::{Session, assume_role};

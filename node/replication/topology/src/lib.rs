//! Where a cluster's members are, and which of them should vote and lead.

mod labels;

pub use labels::Labels;

//! A node's labels travel in the metadata of join requests and status responses. Older nodes ignore
//! that entry and do not send it.

use conclave_topology::Labels;
use tonic::metadata::{MetadataMap, MetadataValue};

pub(crate) fn insert(metadata: &mut MetadataMap, labels: &Labels) {
    metadata.insert_bin(KEY, MetadataValue::from_bytes(&labels.to_bytes()));
}

/// `None` if the labels are missing or invalid.
pub(crate) fn get(metadata: &MetadataMap) -> Option<Labels> {
    Labels::from_bytes(&metadata.get_bin(KEY)?.to_bytes().ok()?)
}

const KEY: &str = "conclave-labels-bin";

//! The plugins that a node lacks travel in the metadata of status responses. Older nodes ignore it.

use conclave_topology::MissingPlugins;
use tonic::metadata::{MetadataMap, MetadataValue};

pub(crate) fn insert(metadata: &mut MetadataMap, missing: &MissingPlugins) {
    metadata.insert_bin(KEY, MetadataValue::from_bytes(&missing.to_bytes()));
}

pub(crate) fn get(metadata: &MetadataMap) -> MissingPlugins {
    let bytes = metadata.get_bin(KEY).and_then(|value| value.to_bytes().ok());
    MissingPlugins::from_bytes(&bytes.unwrap_or_default())
}

const KEY: &str = "conclave-missing-plugins-bin";

//! `init_token_file`, `cluster_id` and `init_safeguards`: who may create a cluster on this node,
//! whether one exists already, and how a new one starts.

use std::path::PathBuf;

use crate::ConfigError;
use crate::section::Section;

/// The settings that apply while a node belongs to no cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct InitRules {
    /// The file with the token that `sys/init` and join requests need.
    pub token_file: Option<PathBuf>,
    /// The ID of the existing cluster that this node is meant for.
    pub cluster_id: Option<[u8; 16]>,
    /// Whether `sys/init` turns safeguards on.
    pub safeguards: bool,
}

pub(crate) fn read(root: &mut Section) -> Result<InitRules, ConfigError> {
    let expected = "the UUID that `conclave status` shows as the cluster ID";
    let text = root.string("cluster_id")?.filter(|text| !text.is_empty());
    let parse = |text: String| {
        uuid::Uuid::try_parse(text.trim()).map_err(|_| root.invalid("cluster_id", expected))
    };
    let cluster_id = text.map(parse).transpose()?.map(uuid::Uuid::into_bytes);
    Ok(InitRules {
        token_file: root.path("init_token_file")?,
        cluster_id,
        safeguards: root.boolean("init_safeguards")?.unwrap_or(false),
    })
}

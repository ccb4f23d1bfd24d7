//! The plugin that a request names.

use conclave_kernel::endpoint::Context;
use conclave_kernel::{Error, ErrorCode, Response};
use conclave_mount::catalog::PluginType;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::version;

/// The type in the path, which is required.
pub(crate) fn kind(cx: &Context<'_>) -> Result<PluginType, Error> {
    optional_kind(cx)?.ok_or_else(unknown_type)
}

/// The type in the path; `None` if the route has none, or it is `unknown`.
pub(crate) fn optional_kind(cx: &Context<'_>) -> Result<Option<PluginType>, Error> {
    let mut segments = cx.route.pattern.split('/').zip(cx.request.path.split('/'));
    parse_kind(segments.find(|(part, _)| *part == ":type").map_or("", |(_, name)| name))
}

pub(crate) fn parse_kind(name: &str) -> Result<Option<PluginType>, Error> {
    if matches!(name, "" | "unknown") {
        return Ok(None);
    }
    let kind = PluginType::ALL.iter().find(|kind| kind.as_str() == name);
    kind.copied().map(Some).ok_or_else(unknown_type)
}

/// Vault's response to the clients that predate plugin types.
pub(crate) fn needs_type(cx: &mut Context<'_>) -> Result<Response, Error> {
    // The path of a type can only be listed.
    if parse_kind(cx.name()).is_ok() {
        return Err(Error::new(ErrorCode::UnsupportedOperation, "unsupported operation"));
    }
    let warning = "Deprecated API endpoint: use sys/plugins/catalog/TYPE/NAME";
    Ok(Response { warnings: vec![warning.to_owned()], ..Response::empty() })
}

fn unknown_type() -> Error {
    Error::invalid("unknown plugin type; expected auth, database or secret")
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct VersionBody {
    /// A semantic version, such as `v1.2.0`.
    version: Option<String>,
}

impl VersionBody {
    pub(crate) fn normalized(&self) -> Result<String, Error> {
        version::normalize("version", self.version.as_deref().unwrap_or_default())
    }
}

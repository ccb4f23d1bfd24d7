//! Pinned versions, which override the version of every mount and connection.

use conclave_kernel::endpoint::Context;
use conclave_kernel::{Error, ErrorCode, Response, catalog};
use conclave_mount::catalog::{PluginType, disabled};
use serde_json::{Value, json};

use crate::store;
use crate::target::{self, VersionBody};

pub(crate) fn all(cx: &mut Context<'_>) -> Result<Response, Error> {
    let pinned = store::all(cx.tx)?.into_iter().filter(|entry| !entry.plugin.pin.is_empty());
    let pins: Vec<_> =
        pinned.map(|entry| view(entry.kind, &entry.name, &entry.plugin.pin)).collect();
    Response::json(&json!({"pinned_versions": pins}))
}

pub(crate) fn read(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (kind, name) = (target::kind(cx)?, cx.name());
    match catalog::load(cx.tx, kind, name)?.pin.as_str() {
        "" => Err(Error::new(ErrorCode::NotFound, "no pinned version for this plugin")),
        version => Response::json(&view(kind, name, version)),
    }
}

/// A pin applies to every mount at once, so its program must run.
pub(crate) async fn write(cx: &mut Context<'_>, body: VersionBody) -> Result<Response, Error> {
    let (kind, name, version) = (target::kind(cx)?, cx.name(), body.normalized()?);
    if version.is_empty() {
        return Err(Error::invalid("missing plugin version; set 'version'"));
    }
    let plugin = catalog::load(cx.tx, kind, name)?;
    if let Some(program) = plugin.get(&version) {
        let launcher = cx.kernel.engines.plugin_host.as_deref().ok_or_else(disabled)?;
        let refusal =
            |error: Error| Error::invalid(format!("cannot pin {version}: {}", error.message));
        launcher.probe(kind, name, program).await.map_err(refusal)?;
    }
    store::pin(cx.tx, kind, name, &version).map(|()| Response::empty())
}

pub(crate) fn delete(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (kind, name) = (target::kind(cx)?, cx.name());
    store::pin(cx.tx, kind, name, "").map(|()| Response::empty())
}

fn view(kind: PluginType, name: &str, version: &str) -> Value {
    json!({"name": name, "type": kind.as_str(), "version": version})
}

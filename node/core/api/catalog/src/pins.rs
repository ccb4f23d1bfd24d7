//! Pinned versions, which override the version of every mount and connection.

use conclave_kernel::endpoint::Context;
use conclave_kernel::{Error, ErrorCode, Response, catalog};
use conclave_mount::catalog::PluginType;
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

pub(crate) fn write(cx: &mut Context<'_>, body: VersionBody) -> Result<Response, Error> {
    let (kind, name, version) = (target::kind(cx)?, cx.name(), body.normalized()?);
    if version.is_empty() {
        return Err(Error::invalid("missing plugin version; set 'version'"));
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

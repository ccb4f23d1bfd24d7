//! Restarting plugins. A reload raises the generation of their programs, so it reaches every node.
//! Built-in types always use their current settings, and need none.

use conclave_kernel::endpoint::Context;
use conclave_kernel::ids::make_id;
use conclave_kernel::mounts::AUTH_PREFIX;
use conclave_kernel::{Error, Response, catalog};
use conclave_mount::catalog::{PluginType, not_registered};
use conclave_mount::fields::StringList;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use crate::{binding, built_in, store, target};

pub(crate) fn backends(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let (name, StringList(paths)) =
        (body.plugin.unwrap_or_default(), body.mounts.unwrap_or_default());
    if name.is_empty() == paths.is_empty() {
        return Err(Error::invalid("specify either 'plugin' or 'mounts'"));
    }
    paths.iter().try_for_each(|path| by_mount(cx, path))?;
    let is_found = name.is_empty() || by_name(cx, None, &name)?;
    respond(cx, &body.scope, is_found)
}

pub(crate) fn plugin(cx: &mut Context<'_>, scope: Scope) -> Result<Response, Error> {
    let (kind, name) = (target::optional_kind(cx)?, cx.name());
    let is_found = by_name(cx, kind, name)?;
    respond(cx, &scope, is_found)
}

/// Reloads all versions. Returns whether the catalog has the name.
fn by_name(cx: &mut Context<'_>, only: Option<PluginType>, name: &str) -> Result<bool, Error> {
    let mut is_found = false;
    for &kind in only.as_ref().map_or(PluginType::ALL, std::slice::from_ref) {
        let mut plugin = catalog::load(cx.tx, kind, name)?;
        is_found |= built_in::contains(cx.kernel, kind, name);
        if !plugin.programs.is_empty() {
            plugin.programs.iter_mut().for_each(|program| program.generation += 1);
            store::write(cx.tx, kind, name, &plugin)?;
            is_found = true;
        }
    }
    Ok(is_found)
}

/// Reloads the version that a mount runs. Mounts share processes, so that affects all its mounts.
fn by_mount(cx: &mut Context<'_>, path: &str) -> Result<(), Error> {
    let path = [path.trim_matches('/'), "/"].concat();
    let path =
        path.strip_prefix("sys/").filter(|rest| rest.starts_with(AUTH_PREFIX)).unwrap_or(&path);
    let table = cx.kernel.mounts.at(cx.tx)?;
    let Some(mount) = table.listed().find(|mount| mount.path == path) else {
        return Err(Error::invalid(format!("'mounts' has {path:?}, where nothing is mounted")));
    };
    let Some((name, version)) = mount.plugin() else { return Ok(()) };
    let mut plugin = catalog::load(cx.tx, binding::kind(mount), name)?;
    let running = plugin.resolve(version).cloned().ok_or_else(|| not_registered(name, version))?;
    for program in plugin.programs.iter_mut().filter(|program| **program == running) {
        program.generation += 1;
    }
    store::write(cx.tx, binding::kind(mount), name, &plugin)
}

fn respond(cx: &Context<'_>, Scope { scope }: &Scope, is_found: bool) -> Result<Response, Error> {
    if !matches!(scope.as_deref(), None | Some("" | "global")) {
        return Err(Error::invalid("'scope' must be 'global' or empty"));
    }
    let warnings = Vec::from_iter((!is_found).then(|| "no plugins were reloaded".to_owned()));
    Ok(Response { warnings, ..Response::json(&json!({"reload_id": make_id(&cx.kernel.ports)}))? })
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// The name of a plugin, instead of `mounts`.
    plugin: Option<String>,
    /// Mount paths, instead of `plugin`.
    mounts: Option<StringList>,
    #[serde(flatten)]
    scope: Scope,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Scope {
    /// `global` or empty. A reload always applies to the whole cluster.
    scope: Option<String>,
}

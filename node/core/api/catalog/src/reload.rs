//! Restarting plugins. A reload raises the generation of their programs, so it reaches every node.
//! Built-in types always use their current settings, and need none.

use conclave_kernel::endpoint::Context;
use conclave_kernel::ids::make_id;
use conclave_kernel::mounts::AUTH_PREFIX;
use conclave_kernel::{Error, Response, catalog};
use conclave_mount::Notice;
use conclave_mount::catalog::{PluginType, Program, disabled, not_registered};
use conclave_mount::fields::StringList;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use crate::deregister::find_mounts;
use crate::{binding, built_in, store, target};

/// A registered version, with its plugin's type and name.
type Selected = (PluginType, String, Program);

pub(crate) async fn backends(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let (name, StringList(paths)) =
        (body.plugin.unwrap_or_default(), body.mounts.unwrap_or_default());
    if name.is_empty() == paths.is_empty() {
        return Err(Error::invalid("specify either 'plugin' or 'mounts'"));
    }
    if paths.is_empty() {
        return by_name(cx, None, &name, &body.scope).await;
    }
    let mut selected = Vec::new();
    for path in &paths {
        let new = of_mount(cx, path)?.filter(|one| !selected.contains(one));
        selected.extend(new);
    }
    reload(cx, &selected, &body.scope).await
}

pub(crate) async fn plugin(cx: &mut Context<'_>, scope: Scope) -> Result<Response, Error> {
    let (kind, name) = (target::optional_kind(cx)?, cx.name());
    by_name(cx, kind, name, &scope).await
}

async fn by_name(
    cx: &mut Context<'_>,
    only: Option<PluginType>,
    name: &str,
    scope: &Scope,
) -> Result<Response, Error> {
    let (mut selected, mut known) = (Vec::new(), Vec::new());
    for &kind in only.as_ref().map_or(PluginType::ALL, std::slice::from_ref) {
        let programs = catalog::load(cx.tx, kind, name)?.programs.into_iter();
        if programs.len() > 0 || built_in::contains(cx.kernel, kind, name) {
            known.push(kind);
        }
        selected.extend(programs.map(|program| (kind, name.to_owned(), program)));
    }
    let mut response = reload(cx, &selected, scope).await?;
    let users = find_mounts(cx.kernel, |_, mount| {
        // Only the database engine knows which plugins its connections use.
        (known.contains(&PluginType::Database)
            && cx.kernel.engines.facts(mount).runs_database_plugins)
            || (known.contains(&binding::kind(mount)) && mount.type_name() == name)
    });
    if users.await?.is_empty() {
        response.warnings.push(Notice::NothingReloaded.to_string());
    }
    Ok(response)
}

/// The version that a mount of any namespace runs; `None` for a built-in type.
fn of_mount(cx: &mut Context<'_>, path: &str) -> Result<Option<Selected>, Error> {
    let (kernel, path) = (cx.kernel, [path.trim_matches('/'), "/"].concat());
    let namespaces = kernel.namespaces.at(cx.tx)?;
    let (namespace, own) = cx.call.location.follow(&namespaces, &path);
    let own = own.strip_prefix("sys/").filter(|rest| rest.starts_with(AUTH_PREFIX)).unwrap_or(own);
    let table = kernel.in_namespace(cx.tx, namespace.id()?, |tx| kernel.mounts.at(tx))?;
    let Some(mount) = table.listed().find(|mount| own.starts_with(&mount.path)) else {
        return Err(Error::invalid(format!(
            "cannot fetch mount entry on {path:?}; nothing is mounted there"
        )));
    };
    let Some((name, version)) = mount.plugin() else { return Ok(None) };
    let program = binding::program(cx.tx, mount)?.ok_or_else(|| not_registered(name, version))?;
    Ok(Some((binding::kind(mount), name.to_owned(), program)))
}

/// A version whose file has changed keeps its processes, because no new one could start.
async fn reload(
    cx: &mut Context<'_>,
    selected: &[Selected],
    scope: &Scope,
) -> Result<Response, Error> {
    if !matches!(scope.scope.as_deref(), None | Some("" | "global")) {
        return Err(Error::invalid("'scope' must be 'global' or empty"));
    }
    let mut warnings = Vec::new();
    for (kind, name, program) in selected {
        let launcher = cx.kernel.engines.plugin_host.as_deref().ok_or_else(disabled)?;
        if let Err(error) = launcher.verify(program).await {
            warnings.push(format!("not reloaded: {}", error.message));
            continue;
        }
        let mut plugin = catalog::load(cx.tx, *kind, name)?;
        for stored in plugin.programs.iter_mut().filter(|it| it.version == program.version) {
            stored.generation += 1;
        }
        store::write(cx.tx, *kind, name, &plugin)?;
    }
    if !selected.is_empty() && warnings.len() == selected.len() {
        return Err(Error::invalid(warnings.join("; ")));
    }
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

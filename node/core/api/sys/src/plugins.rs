//! `sys/plugins/catalog`: the built-in engines. External plugins are never registered or executed.

use conclave_kernel::endpoint::Context;
use conclave_kernel::ids::make_id;
use conclave_kernel::mounts::{AUTH_PREFIX, is_mountable};
use conclave_kernel::{Error, Response};
use conclave_mount::fields::StringList;
use conclave_mount::{Class, Engine};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

const VERSION: &str = concat!("v", env!("CARGO_PKG_VERSION"), "+builtin");

/// The plugin types that clients request.
const TYPES: [&str; 3] = ["auth", "database", "secret"];

#[derive(Serialize)]
struct Entry<'a> {
    name: &'a str,
    #[serde(rename = "type")]
    kind: &'a str,
    version: &'a str,
    builtin: bool,
    deprecation_status: &'a str,
}

pub(crate) fn all(cx: &mut Context<'_>) -> Result<Response, Error> {
    let entry = |(kind, name)| Entry {
        name,
        kind,
        version: VERSION,
        builtin: true,
        deprecation_status: "supported",
    };
    let [auth, database, secret] = TYPES.map(|kind| names(cx, kind));
    let detailed = TYPES.into_iter().flat_map(|kind| {
        names(cx, kind).into_iter().map(move |name| (kind, name)).collect::<Vec<_>>()
    });
    Response::json(&json!({
        "auth": auth,
        "database": database,
        "secret": secret,
        "detailed": detailed.map(entry).collect::<Vec<_>>(),
    }))
}

pub(crate) fn list(cx: &mut Context<'_>) -> Result<Response, Error> {
    let kind = known_type(cx.name())?;
    Response::json(&json!({"keys": names(cx, kind)}))
}

pub(crate) fn read(cx: &mut Context<'_>) -> Result<Response, Error> {
    let kind = known_type(cx.request.path.split('/').nth(3).unwrap_or_default())?;
    let name = cx.name().to_owned();
    if !names(cx, kind).contains(&name.as_str()) {
        return Err(Error::not_found());
    }
    Response::json(&json!({
        "name": name,
        "builtin": true,
        "version": VERSION,
        "deprecation_status": "supported",
        "args": [],
        "command": "",
        "sha256": "",
    }))
}

pub(crate) fn refuse(_: &mut Context<'_>) -> Result<Response, Error> {
    Err(Error::invalid("external plugins are not supported: every engine is built in"))
}

/// A changed setting takes effect at once on every node, so a reload only checks its target.
pub(crate) fn reload(cx: &mut Context<'_>, body: ReloadBody) -> Result<Response, Error> {
    let (plugin, StringList(paths)) =
        (body.plugin.unwrap_or_default(), body.mounts.unwrap_or_default());
    if plugin.is_empty() == paths.is_empty() {
        return Err(Error::invalid("specify either 'plugin' or 'mounts'"));
    }
    let table = cx.kernel.mounts.at(cx.tx)?;
    for path in &paths {
        let path = [path.trim_matches('/'), "/"].concat();
        let path =
            path.strip_prefix("sys/").filter(|rest| rest.starts_with(AUTH_PREFIX)).unwrap_or(&path);
        if !table.listed().any(|mount| mount.path == path) {
            return Err(Error::invalid(format!("'mounts' has {path:?}, where nothing is mounted")));
        }
    }
    reloaded(cx, body.scope)
}

pub(crate) fn reload_one(cx: &mut Context<'_>, body: ReloadScope) -> Result<Response, Error> {
    known_type(cx.request.path.split('/').nth(3).unwrap_or_default())?;
    reloaded(cx, body)
}

fn reloaded(cx: &Context<'_>, ReloadScope { scope }: ReloadScope) -> Result<Response, Error> {
    if !matches!(scope.as_deref(), None | Some("" | "global")) {
        return Err(Error::invalid("'scope' must be 'global' or empty"));
    }
    Response::json(&json!({"reload_id": make_id(&cx.kernel.ports)}))
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct ReloadBody {
    /// The name of an engine or auth method, instead of `mounts`.
    plugin: Option<String>,
    /// Mount paths, instead of `plugin`.
    mounts: Option<StringList>,
    #[serde(flatten)]
    scope: ReloadScope,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct ReloadScope {
    /// `global` for all nodes, or empty for this one.
    scope: Option<String>,
}

fn known_type(kind: &str) -> Result<&'static str, Error> {
    let known = TYPES.into_iter().find(|known| *known == kind);
    known.ok_or_else(|| Error::invalid("unknown plugin type; expected auth, database or secret"))
}

/// Sorted.
fn names(cx: &Context<'_>, kind: &str) -> Vec<&'static str> {
    let of_kind = |engine: &&dyn Engine| match engine.class() {
        Class::Auth => kind == "auth",
        Class::Secret => kind == "secret" && is_mountable(engine.kind()),
    };
    cx.kernel.engines.all().filter(of_kind).map(Engine::kind).collect()
}

//! `sys/plugins/catalog`: the built-in engines. External plugins are never registered or executed.

use conclave_kernel::endpoint::Context;
use conclave_kernel::mounts::is_mountable;
use conclave_kernel::{Error, Response};
use conclave_mount::{Class, Engine};
use serde::Serialize;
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

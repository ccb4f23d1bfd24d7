//! Enabling an engine or auth method at a path.

use conclave_mount::Class;
use conclave_mount::fields::{Flag, Object, TextMap};
use conclave_mount::{BodyFields, word};
use serde::Deserialize;

use super::tune::Tuning;
use super::{check_addressable, check_free, path_to_change};
use crate::mounts::{AUTH_PREFIX, GENERIC, MountRecord};
use crate::routes::Ask;
use crate::{Error, Response, token};

pub(in crate::sys) fn enable(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let path = path_to_change(ask)?;
    check_addressable(&path)?;
    let Object(body): Object<Body> = ask.request.parse()?;
    let asked = body.kind.as_deref().unwrap_or_default();
    let (kind, implied) = kind(asked)?;
    let auth = path.starts_with(AUTH_PREFIX);
    let class = if auth { Class::Auth } else { Class::Secret };
    let engine = ask.core.engines.get(class, kind);
    if engine.is_none() {
        return Err(Error::invalid(format!(
            "plugin not found in the catalog: {kind:?}; this version has no such engine"
        )));
    }
    let table = ask.core.mounts.at(ask.tx)?;
    check_free(ask, &path)?;
    let mut mount = MountRecord {
        path,
        description: body.description.unwrap_or_default(),
        options: body.options.unwrap_or_default().0,
        local: matches!(body.local, Some(Flag(true))),
        seal_wrap: matches!(body.seal_wrap, Some(Flag(true))),
        is_generic: asked == GENERIC,
        ..MountRecord::make(&ask.core.ports, kind, auth)
    };
    mount.options.retain(|_, value| !value.is_empty());
    if let Some((name, value)) = implied {
        mount.options.insert(name.into(), value.into());
    }
    check_version(&mount)?;
    let mut warnings = Vec::new();
    if let Some(Object(tuning)) = body.config {
        warnings = tuning.warnings(ask.core, &mount);
        tuning.of_config().apply(&mut mount)?;
    }
    mount.check_sizes()?;
    if auth {
        mount = token::method::begin(&ask.core.ports, ask.tx, mount)?;
    }
    table.rewrite(ask.tx, |mounts| mounts.push(mount))?;
    Ok(Response { warnings, ..Response::empty() })
}

/// A KV mount is of one of two versions; clients that say nothing mean the first.
fn check_version(mount: &MountRecord) -> Result<(), Error> {
    match (mount.kind.as_str(), mount.options.get("version").map(String::as_str)) {
        ("kv", Some(version)) if version != "1" && version != "2" => {
            Err(Error::invalid("'version' of a KV mount must be 1 or 2"))
        }
        _ => Ok(()),
    }
}

type Implied = Option<(&'static str, &'static str)>;

/// The engine behind a type's name, and what the name implies.
fn kind(asked: &str) -> Result<(&str, Implied), Error> {
    match asked {
        "" => Err(Error::invalid("backend type must be specified as a string; send 'type'")),
        // What a token leaves is cleared away at the one that every namespace has.
        "cubbyhole" => {
            Err(Error::invalid("mount type of \"cubbyhole\" is not mountable; use 'cubbyhole/'"))
        }
        "kv-v2" => Ok(("kv", Some(("version", "2")))),
        "kv-v1" => Ok(("kv", Some(("version", "1")))),
        GENERIC => Ok(("kv", None)),
        other => Ok((other, None)),
    }
}

pub(in crate::sys) const ENABLE: BodyFields = BodyFields::of::<Body>(&[
    word("type", "The engine or auth method type.").required(),
    word("description", "A description."),
    word("config", "Mount settings, as in `tune`."),
    word("options", "Options of this mount type, as strings by name."),
    word("local", "Stored for compatibility; has no effect."),
    word("seal_wrap", "Stored for compatibility; all values are always encrypted."),
]);

#[derive(Deserialize)]
struct Body {
    #[serde(rename = "type")]
    kind: Option<String>,
    description: Option<String>,
    config: Option<Object<Tuning>>,
    options: Option<TextMap>,
    local: Option<Flag>,
    seal_wrap: Option<Flag>,
}

//! Creates and tunes secrets engines and auth methods.

use std::cell::{Cell, RefCell};

pub(crate) use conclave_inventory::mounts::{BUILT_IN, kind, kv_version};
use serde_json::Value;

use crate::catalog::{self, Contents};
use crate::pass::{Outcome, Pass};
use crate::{Error, Status, fields, limits, tuning};

/// A mount whose contents can be copied.
pub(crate) struct Mount {
    /// The API path, with its namespace and a trailing slash.
    pub(crate) path: String,
    pub(crate) contents: Contents,
    pub(crate) kv_version: Option<u8>,
    pub(crate) is_pki: bool,
}

pub(crate) async fn copy(pass: &Pass<'_>, namespace: &str) -> Result<Vec<Mount>, Error> {
    let (mut mounts, count) = (Vec::new(), Cell::new(0));
    for (table, prefix, contents_of) in [
        ("sys/auth", "auth/", catalog::auth_method as fn(&str) -> Option<Contents>),
        ("sys/mounts", "", catalog::engine),
    ] {
        let (table, base) = (format!("{namespace}{table}"), format!("{namespace}{prefix}"));
        let copied = copy_table(pass, &table, &base, contents_of, &count).await;
        mounts.extend(pass.tolerate(&table, copied)?.into_iter().flatten());
    }
    mounts.sort_by(|left, right| left.path.cmp(&right.path));
    Ok(mounts)
}

/// `count` is the number of mounts that the target's namespace has, or would have.
async fn copy_table(
    pass: &Pass<'_>,
    table: &str,
    base: &str,
    contents_of: fn(&str) -> Option<Contents>,
    count: &Cell<usize>,
) -> Result<Vec<Mount>, Error> {
    let sources = pass.source.object(table).await?.unwrap_or_default();
    let targets = pass.target.object(table).await?.unwrap_or_default();
    for (name, _) in fields::entries(&targets).filter(|(name, _)| sources[*name].is_null()) {
        pass.note_extra(&format!("{base}{name}"));
    }
    let (built_in, others): (Vec<_>, Vec<_>) =
        fields::entries(&sources).partition(|(_, source)| BUILT_IN.contains(&kind(source)));
    for (name, source) in built_in {
        tuning::note_built_in(pass, &format!("{base}{name}"), source);
    }
    count
        .update(|count| count + fields::entries(&targets).filter(|(_, it)| is_counted(it)).count());
    let paths = others.into_iter().map(|(name, _)| format!("{base}{name}"));
    let mounts = RefCell::new(Vec::new());
    pass.each(paths, async |path| {
        let name = &path[base.len()..];
        let (source, existing) = (&sources[name], targets.get(name));
        let Some(contents) = contents_of(kind(source)) else {
            let message = format!("the mount type {} {NEEDS_PLUGIN}", source["type"]);
            return Ok(Outcome::Noted(Status::Manual, message));
        };
        if existing
            .is_some_and(|it| (kind(it), kv_version(it)) != (kind(source), kv_version(source)))
        {
            let message =
                "the target has a mount of another type or KV version; move or disable it";
            return Ok(Outcome::Noted(Status::Conflict, message.into()));
        }
        let route = format!("{table}/{}", name.trim_end_matches('/'));
        let tuning = tuning::wanted(pass, path, source);
        let outcome = match existing {
            Some(existing) => tuning::update(pass, &route, tuning, [source, existing]).await,
            None => {
                count.update(|count| count + 1);
                limits::at_most(count.get(), limits::MOUNTS_MAX, "mounts").map_err(Error::Limit)?;
                Ok(create(pass, &route, source, &tuning).await?)
            }
        };
        // The contents of a mount that could not be created would all differ too.
        if existing.is_none() && pass.verifies() {
            return outcome;
        }
        let (kv_version, is_pki) = (kv_version(source), kind(source) == "pki");
        mounts.borrow_mut().push(Mount { path: path.into(), contents, kv_version, is_pki });
        outcome
    })
    .await?;

    let targets = pass.target.object(table).await?.unwrap_or_default();
    let mounts = mounts.into_inner();
    for name in mounts.iter().map(|mount| &mount.path[base.len()..]) {
        pass.map_id("accessor", &sources[name], targets.get(name));
    }
    Ok(mounts)
}

pub(crate) async fn create(
    pass: &Pass<'_>,
    route: &str,
    source: &Value,
    tuning: &Value,
) -> Result<Outcome, Error> {
    let mut wanted = fields::pick(source, &["description", "options", "local", "seal_wrap"]);
    wanted["type"] = kind(source).into();
    wanted["config"] = fields::request(tuning, &Value::Null);
    pass.reconcile(route, &wanted, None).await
}

pub(crate) fn is_counted(mount: &Value) -> bool {
    kind(mount) != "token" && !BUILT_IN.contains(&kind(mount))
}

const NEEDS_PLUGIN: &str = "is not built in, and its data cannot be copied through the API; \
    register its plugin on the target and configure a new mount, or use `conclaved import-vault`, \
    which carries the data";

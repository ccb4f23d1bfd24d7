//! `sys/policies/versions` and `sys/policies/diff`: who changed a policy, and how.

mod diff;
mod history;

use conclave_kernel::endpoint::{Context, Endpoint, get};
use conclave_kernel::policy_store::PolicyRecord;
use conclave_kernel::{Error, Response, errors};
use conclave_mount::effects::SHOWS;
use conclave_mount::fields::Integer;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

pub(crate) use history::History;
use history::Version;

use crate::actors::Viewer;

pub(crate) fn routes() -> Vec<Endpoint> {
    vec![
        get("sys/policies/versions/*name", "List a policy's versions, or read one.", versions)
            .does(SHOWS.on("sys/policies/acl/*name")),
        get("sys/policies/diff/*name", "Compare two versions of a policy.", compare)
            .does(SHOWS.on("sys/policies/acl/*name")),
    ]
}

#[derive(Deserialize, JsonSchema)]
struct VersionQuery {
    /// The version to read with its text.
    version: Option<Integer>,
}

#[derive(Deserialize, JsonSchema)]
struct DiffQuery {
    /// The old version. The default is the one before `to`.
    from: Option<Integer>,
    /// The new version. The default is the current one.
    to: Option<Integer>,
}

fn versions(
    cx: &mut Context<'_>,
    VersionQuery { version }: VersionQuery,
) -> Result<Response, Error> {
    let (current, history) = load(cx)?;
    let wall = cx.kernel.wall_time(cx.call.now_ms);
    let viewer = Viewer::of(cx)?;
    let view = |version: &Version| {
        let (author, entity_id) = viewer.identify(&version.author);
        json!({
            "version": version.number,
            "modified": (version.modified_ms > 0).then(|| wall.format(version.modified_ms)),
            "author": author,
            "entity_id": entity_id,
        })
    };
    let mut data = if let Some(Integer(number)) = version {
        let mut data = view(history.version(number).ok_or_else(|| not_kept("version", &history))?);
        data["policy"] = history.text(cx.tx, &current, number)?.into();
        data
    } else {
        let versions: Vec<_> = history.versions.iter().rev().map(view).collect();
        json!({"current_version": current.version, "versions": versions})
    };
    data["name"] = cx.name().into();
    Response::json(&data)
}

fn compare(cx: &mut Context<'_>, DiffQuery { from, to }: DiffQuery) -> Result<Response, Error> {
    let (name, (current, history)) = (cx.name(), load(cx)?);
    let to = to.map_or(current.version, |Integer(to)| to);
    let from = from.map_or(to.saturating_sub(1), |Integer(from)| from);
    let mut text = |field, number| match history.text(cx.tx, &current, number)? {
        Some(text) => Ok(text),
        None if number == 0 => Ok(String::new()),
        None => Err(not_kept(field, &history)),
    };
    let (new, old) = (text("to", to)?, text("from", from)?);
    let mut diff = diff::unified(&old, &new);
    if !diff.is_empty() {
        diff.insert_str(0, &format!("--- {name} (version {from})\n+++ {name} (version {to})\n"));
    }
    Response::json(&json!({"name": name, "from": from, "to": to, "diff": diff}))
}

/// A rule that denies a policy also denies its versions.
fn load(cx: &mut Context<'_>) -> Result<(PolicyRecord, History), Error> {
    let name = cx.name();
    if cx.hides(&format!("sys/policies/acl/{name}")) {
        return Err(errors::permission_denied());
    }
    History::load(cx.tx, name)?.ok_or_else(Error::not_found)
}

fn not_kept(field: &str, history: &History) -> Error {
    let [first, last] = [history.versions.first(), history.versions.last()]
        .map(|version| version.map_or(0, |version| version.number));
    Error::invalid(format!(
        "'{field}' must be one of the versions that are kept: {first} to {last}"
    ))
}

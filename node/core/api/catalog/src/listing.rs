//! Reading the catalog. A program's environment is never returned, because it may hold secrets.

use std::collections::BTreeSet;

use conclave_kernel::endpoint::Context;
use conclave_kernel::{Error, Kernel, Response, catalog};
use conclave_mount::catalog::{PluginType, Program};
use serde_json::{Value, json};

use crate::store::{self, Entry};
use crate::target::{self, VersionBody};
use crate::{built_in, version};

pub(crate) fn all(cx: &mut Context<'_>) -> Result<Response, Error> {
    let entries = store::all(cx.tx)?;
    let (mut data, mut detailed) = (json!({}), Vec::new());
    for &kind in PluginType::ALL {
        let names = names(cx.kernel, kind, &entries);
        for &name in &names {
            let plugin = catalog::load(cx.tx, kind, name)?;
            let is_built_in = built_in::contains(cx.kernel, kind, name) && plugin.get("").is_none();
            for program in plugin.programs.iter().map(Some).chain(is_built_in.then_some(None)) {
                let mut fields = summary(name, program);
                fields["type"] = kind.as_str().into();
                detailed.push(fields);
            }
        }
        data[kind.as_str()] = json!(names);
    }
    data["detailed"] = detailed.into();
    Response::json(&data)
}

pub(crate) fn of_type(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (kind, entries) = (target::kind(cx)?, store::all(cx.tx)?);
    Response::json(&json!({"keys": names(cx.kernel, kind, &entries)}))
}

pub(crate) fn read(cx: &mut Context<'_>, body: VersionBody) -> Result<Response, Error> {
    let (kind, name, version) = (target::kind(cx)?, cx.name(), body.normalized()?);
    let plugin = catalog::load(cx.tx, kind, name)?;
    let program = plugin.get(&version);
    let may_be_built_in = version.is_empty() || version::is_built_in(&version);
    if program.is_none() && !(may_be_built_in && built_in::contains(cx.kernel, kind, name)) {
        return Err(Error::not_found());
    }
    let mut fields = summary(name, program);
    let Program { command, args, sha256, .. } = program.cloned().unwrap_or_default();
    (fields["command"], fields["args"]) = (command.into(), args.into());
    fields["sha256"] = hex::encode(sha256).into();
    if program.is_some() && !plugin.namespaces.is_empty() {
        fields["allowed_namespaces"] = json!(plugin.namespaces);
    }
    Response::json(&fields)
}

fn names<'a>(kernel: &Kernel, kind: PluginType, entries: &'a [Entry]) -> BTreeSet<&'a str> {
    let mut names: BTreeSet<&str> = built_in::names(kernel, kind).into_iter().collect();
    names.extend(entries.iter().filter(|entry| entry.kind == kind).map(|entry| &*entry.name));
    names
}

/// A built-in type has no program.
fn summary(name: &str, program: Option<&Program>) -> Value {
    match program {
        Some(Program { version, sha256, .. }) => json!({
            "name": name, "builtin": false, "version": version, "sha256": hex::encode(sha256),
        }),
        None => json!({
            "name": name, "builtin": true, "version": built_in::VERSION,
            "deprecation_status": "supported",
        }),
    }
}

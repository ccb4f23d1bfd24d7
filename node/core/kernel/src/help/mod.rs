//! `?help=1` and the OpenAPI document. Both describe only the mounts that the caller can see.

mod node_routes;
mod openapi;

use std::collections::BTreeSet;
use std::fmt::Write as _;

use conclave_mount::fields::{Boolean, Object};
use conclave_mount::{BodyFields, Field, Route, pattern};
use conclave_policy::Acl;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use crate::canonical::CanonicalPath;
use crate::endpoint::Context;
use crate::mounts::{MountRecord, MountTable};
use crate::request::LocalRead;
use crate::{
    Error, ErrorCode, Kernel, Operation, Request, Response, authorization, errors, routing,
    system_route, transaction,
};
use openapi::{Described, MOUNT_PATH};

#[doc(hidden)]
#[expect(deprecated, reason = "a released path")]
pub use crate::deprecated::OPENAPI_BODY;
pub use node_routes::NODE_ROUTES;

/// Serves path help to any valid token.
pub(crate) async fn respond(
    kernel: &Kernel,
    request: &Request,
    path: &CanonicalPath,
    local: Option<LocalRead>,
) -> Result<Response, Error> {
    let (mut tx, now_ms) = if let Some(local) = local {
        let tx = kernel.transaction();
        let now_ms = transaction::now_ms(&local.point, &tx);
        (tx, now_ms)
    } else {
        transaction::begin(&kernel.barrier).await?
    };
    let location = routing::locate(kernel, request, path, &mut tx)?;
    let path = &*location.path;
    let acl = authorization::request_acl(kernel, request, &location.namespace, now_ms, &mut tx)?;
    let table = kernel.mounts.at(&mut tx)?;
    if let Some(mount) = table.find(&[path.as_str(), "/"].concat())
        && mount.plugin().is_some()
        && is_visible(mount, Some(&acl))
    {
        let backend = kernel.plugin_backend(tx.namespace(), mount).await?;
        let data = backend.help(path.as_str().get(mount.path.len()..).unwrap_or_default()).await?;
        return Ok(Response { data, ..Response::empty() });
    }
    let found = matching_routes(kernel, &table, &acl, path.as_str());
    if found.is_empty() {
        return Err(errors::no_handler(path.as_str()));
    }
    let help = text(path.as_str(), &found);
    let help = json!({"help": help, "see_also": null, "openapi": openapi::document(found)});
    Ok(Response::json(&help)?.at(tx.view().revision()))
}

/// The operations of the matching route, or of all routes below a mount path or prefix.
fn matching_routes(kernel: &Kernel, table: &MountTable, acl: &Acl, path: &str) -> Vec<Described> {
    let path = path.trim_end_matches('/');
    let below = [path, "/"].concat();
    if system_route::is_system_path(path) || system_route::is_system_path(&below) {
        let found = of_first_route(system_routes(kernel), "", path);
        if found.is_empty() {
            return system_routes(kernel).filter(|one| one.pattern.starts_with(&below)).collect();
        }
        return found;
    }
    let mount = table.find(&below).filter(|mount| is_visible(mount, Some(acl)));
    let Some(mount) = mount else { return Vec::new() };
    let relative = path.get(mount.path.len()..).unwrap_or_default();
    let all = of_mount(kernel, mount, &mount.path);
    if relative.is_empty() { all.collect() } else { of_first_route(all, &mount.path, relative) }
}

/// The routes that exist regardless of mounts.
fn system_routes(kernel: &Kernel) -> impl Iterator<Item = Described> {
    let open = kernel.operator.are_open();
    let system = kernel
        .routes
        .iter()
        .map(move |route| Route { public: route.needs_no_token(false, open), ..**route });
    system.chain(NODE_ROUTES.iter().copied()).map(|route| {
        let tag = if route.pattern.starts_with("auth/") { "auth" } else { "system" };
        describe(&route, route.operations[0], tag)
    })
}

fn of_mount(kernel: &Kernel, mount: &MountRecord, prefix: &str) -> impl Iterator<Item = Described> {
    let engine = kernel.engines.of(mount).ok().cloned();
    let routes = engine.as_ref().map(|engine| engine.routes(&mount.options));
    let (prefix, is_auth) = (prefix.to_owned(), mount.is_auth());
    routes.unwrap_or_default().iter().flat_map(move |route| {
        let (prefix, engine) = (prefix.clone(), engine.clone());
        route.operations.iter().map(move |operation| Described {
            pattern: [prefix.as_str(), route.pattern.trim_end_matches('/')].concat(),
            fields: if has_fields(route, *operation) { fields(route.bodies) } else { Vec::new() },
            response: engine
                .as_ref()
                .and_then(|engine| engine.response_schema(route.pattern, *operation)),
            ..describe(route, *operation, if is_auth { "auth" } else { "secrets" })
        })
    })
}

fn describe(route: &Route, operation: Operation, tag: &'static str) -> Described {
    Described {
        pattern: route.pattern.to_owned(),
        operation,
        help: route.help,
        sudo: route.sudo,
        public: route.public,
        creates: route.creates,
        fields: fields(route.bodies),
        bodies: route.bodies,
        response: None,
        tag,
        mounted_at: None,
    }
}

/// The operations of the first route that matches a path, which is the route that serves it.
fn of_first_route(
    all: impl Iterator<Item = Described>,
    mount: &str,
    relative: &str,
) -> Vec<Described> {
    let matches = |one: &Described| {
        let pattern = one.pattern.strip_prefix(mount);
        pattern.is_some_and(|pattern| pattern::matches(pattern, relative))
    };
    let mut found: Vec<_> = all.filter(matches).collect();
    if let Some(first) = found.first().map(|one| one.pattern.clone()) {
        found.retain(|one| one.pattern == first);
    }
    found
}

/// The fields of several bodies. The first description of a field wins.
pub fn fields(bodies: &[BodyFields]) -> Vec<Field> {
    let mut names = BTreeSet::new();
    let fields = bodies.iter().flat_map(BodyFields::fields);
    fields.filter(|field| names.insert(field.name)).collect()
}

/// The fields of a route that both writes and reads are those of the write.
fn has_fields(route: &Route, operation: Operation) -> bool {
    matches!(operation, Operation::Write | Operation::Patch)
        || route.operations.iter().all(|operation| operation.reads())
}

/// Whether a caller with this ACL, or an anonymous one, can see the mount.
pub fn is_visible(mount: &MountRecord, acl: Option<&Acl>) -> bool {
    mount.listing_visibility == "unauth" || acl.is_some_and(|acl| acl.shows_mount(&mount.path))
}

fn text(path: &str, found: &[Described]) -> String {
    let mut out = String::new();
    let patterns: BTreeSet<_> = found.iter().map(|one| one.pattern.as_str()).collect();
    if let (1, Some(first)) = (patterns.len(), found.first()) {
        let _ = writeln!(out, "Request:        {path}\nMatching Route: {}\n", first.pattern);
    }
    for one in found {
        let _ = writeln!(out, "{:<8}{}", one.operation.name(), one.pattern);
        let _ = writeln!(out, "        {}\n", one.help);
    }
    let mut names = BTreeSet::new();
    let mut parameters: Vec<&Field> = found.iter().flat_map(|one| &one.fields).collect();
    parameters.retain(|field| names.insert(field.name));
    if patterns.len() > 1 || parameters.is_empty() {
        return out;
    }
    parameters.sort_by_key(|field| field.name);
    out.push_str("## PARAMETERS\n");
    for Field { name, kind, required, about } in parameters {
        let required = if *required { ", required" } else { "" };
        let _ = write!(out, "\n    {name} ({}{required})\n\n        {about}\n", kind.name());
    }
    out
}

/// The OpenAPI document of the system API and of the mounts that the caller can see.
pub fn openapi(cx: &mut Context<'_>) -> Result<Response, Error> {
    let generic = match cx.request.query.get("generic_mount_paths") {
        Some(text) => matches!(text.as_str(), "1" | "true"),
        None => {
            let Object(OpenApiBody { generic_mount_paths }) = cx.request.parse()?;
            matches!(generic_mount_paths, Some(Boolean(true)))
        }
    };
    let (kernel, namespace) = (cx.kernel, &cx.call.location.namespace);
    let mut tx = kernel.transaction();
    kernel.enter(&mut tx, namespace.id()?)?;
    let acl = match authorization::request_acl(
        kernel,
        cx.call.request,
        namespace,
        cx.call.now_ms,
        &mut tx,
    ) {
        Ok(acl) => Some(acl),
        Err(error) if error.code == ErrorCode::PermissionDenied => None,
        Err(error) => return Err(error),
    };
    let table = kernel.mounts.at(&mut tx)?;
    let mut described: Vec<Described> = system_routes(kernel).collect();
    for mount in table.mounts().filter(|mount| is_visible(mount, acl.as_deref())) {
        let name = generic.then(|| generic_name(kernel, mount)).flatten();
        let prefix = match &name {
            None => mount.path.clone(),
            Some(name) if mount.is_auth() => format!("auth/:{name}{MOUNT_PATH}/"),
            Some(name) => format!(":{name}{MOUNT_PATH}/"),
        };
        let path = mount.path.strip_prefix("auth/").unwrap_or(&mount.path).trim_end_matches('/');
        let mounted_at = name.map(|_| path.to_owned());
        let routes = of_mount(kernel, mount, &prefix);
        described.extend(routes.map(|one| Described { mounted_at: mounted_at.clone(), ..one }));
    }
    Response::json(&openapi::document(described))
}

/// The name of the mount path parameter for generated clients. `None` for a built-in mount.
fn generic_name(kernel: &Kernel, mount: &MountRecord) -> Option<String> {
    let kind = mount.kind.replace('-', "_");
    match kernel.engines.of(mount).ok().and_then(|engine| mount.version(&**engine)) {
        _ if mount.is_built_in() => None,
        Some(version) => Some(format!("{kind}_v{version}")),
        None => Some(kind),
    }
}

/// The request body of [`openapi()`].
#[derive(Deserialize, JsonSchema)]
pub struct OpenApiBody {
    /// Describe each mount type once, with its mount path as a parameter.
    generic_mount_paths: Option<Boolean>,
}

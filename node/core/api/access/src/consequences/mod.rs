//! `sys/internal/ui/consequences`: what a request would do.
//!
//! The kernel runs the request's handler without committing. This module adds *advice*: checks that
//! are too costly, or need too many rights, to run with every real request.
//!
//! **A request that the caller could not send has no consequences**, and the names of keys and tokens
//! are shown only to a caller who could read them.

mod references;
mod secrets;
mod syncs;
mod tokens;

use std::collections::BTreeSet;
use std::sync::Arc;

use conclave_barrier::internal::uncommitted::as_plan;
use conclave_budget::Charge;
use conclave_kernel::endpoint::Context;
use conclave_kernel::internal::{Data, bound_keys};
use conclave_kernel::namespaces::NamespaceRecord;
use conclave_kernel::routing::Target;
use conclave_kernel::{Error, ErrorCode, Operation, Request};
use conclave_mount::Reason;
use conclave_mount::effects::Action;
use conclave_mount::fields::Boolean;
use conclave_mount::internal::Meaning;
use conclave_routes::consequences::{Consequence, Kind, Plan, PlanRequest};
use serde_json::Value;

use crate::reader::{Reader, strings};

pub(crate) async fn serve(cx: &mut Context<'_>, body: PlanRequest) -> Result<Data<Plan>, Error> {
    Data::new(&as_plan(Box::pin(find(cx, body))).await.0?)
}

async fn find(cx: &mut Context<'_>, body: PlanRequest) -> Result<Plan, Error> {
    let operation = match body.operation.as_str() {
        "read" => Operation::Read,
        "write" => Operation::Write,
        "patch" => Operation::Patch,
        "delete" => Operation::Delete,
        _ => return Err(Error::invalid("'operation' must be read, write, patch or delete")),
    };
    // The route is uncounted, so an answer would give such a token look-ups beyond its limit.
    if cx.caller()?.record.uses_left > 0 {
        return Ok(Plan::default());
    }
    let data = body.data.map_or(Value::Null, Value::Object);
    let mut request = cx.step(operation, &body.path, data.clone());
    request.query.extend(body.query.unwrap_or_default());
    let (namespace, target) = match cx.check(&request) {
        Ok(routed) => routed,
        Err(error) if error.code == ErrorCode::PermissionDenied => return Ok(Plan::default()),
        Err(error)
            if Reason::from_wire(error.code, &error.message) == Some(Reason::MissingRoute) =>
        {
            let consequences = Vec::from_iter(no_engine(cx, &body.path)?);
            return Ok(Plan { consequences, ..Plan::default() });
        }
        Err(error) => return Err(error),
    };
    if !operation.reads() && takes_credential(&target) {
        return Ok(Plan { takes_credential: true, ..Plan::default() });
    }
    let (path, pattern) = match &target {
        Target::System { serves: false, .. } | Target::Mount { route: None, .. } => {
            return Ok(Plan::default());
        }
        Target::System { route, path, .. } => (path.clone(), route.pattern),
        Target::Mount { mount, route: Some(route), path, .. } => {
            (format!("{}{path}", mount.path), route.pattern)
        }
    };
    let planned = match operation.reads() || body.advice_only == Some(Boolean(true)) {
        true => Vec::new(),
        false => cx.plan(&request).await?,
    };
    let kernel = cx.kernel;
    let mut reader =
        Reader::new(kernel, kernel.transaction(), cx.call.now_ms, Charge::for_report());
    reader.move_to(namespace.id()?).await?;
    let mut preview = Preview { cx, reader, namespace, operation, path, pattern, data };
    let of_values = preview.of_values(&target).await?;
    let kept = Vec::from_iter(preview.kept_keys(&target, &planned)?);
    let consequences = [preview.run(&target).await?, of_values, planned, kept].concat();
    Ok(Plan { consequences, ..Plan::default() })
}

/// A public route authenticates its caller by the body, and a plugin's routes are unknown.
fn takes_credential(target: &Target) -> bool {
    match target {
        Target::System { route, .. } => route.public || route.pattern.starts_with("sys/wrapping/"),
        Target::Mount { mount, route, .. } => route.map_or(mount.is_auth(), |route| route.public),
    }
}

fn not_found(path: &str) -> Consequence {
    let message = format!("{path} does not exist, so there is nothing to delete");
    Consequence::new(Kind::NotFound, message)
}

/// Builds the warning for a path at which no secrets engine is mounted. Its `names` are the path's
/// first segment within its namespace, and that namespace. Returns `None` for a system path.
fn no_engine(cx: &mut Context<'_>, path: &str) -> Result<Option<Consequence>, Error> {
    let namespaces = cx.kernel.namespaces.at(cx.tx)?;
    let (namespace, rest) = cx.call.location.follow(&namespaces, path);
    let first = rest.split('/').next().filter(|it| !["sys", "auth", "identity"].contains(it));
    Ok(first.map(|first| Consequence {
        names: vec![first.into(), namespace.path.clone()],
        ..Consequence::new(
            Kind::NoEngine,
            format!("no secrets engine at {}{first}/", namespace.path),
        )
    }))
}

/// An authorized request that is not run.
struct Preview<'c, 'k> {
    cx: &'c mut Context<'k>,
    /// In the request's namespace. It checks no policy.
    reader: Reader<'k>,
    namespace: Arc<NamespaceRecord>,
    operation: Operation,
    /// Relative to the namespace.
    path: String,
    /// That of the request's route.
    pattern: &'static str,
    data: Value,
}

impl Preview<'_, '_> {
    async fn run(&mut self, target: &Target) -> Result<Vec<Consequence>, Error> {
        let found = match target {
            Target::Mount { mount, path, .. }
                if self.cx.kernel.engines.facts(mount).stores_secrets =>
            {
                [self.of_secret(mount, path).await?, None]
            }
            _ if self.operation == Operation::Delete && self.pattern == "sys/mounts/*path" => {
                [self.missing_object().await, self.deleted_copies().await?]
            }
            _ if self.operation == Operation::Delete => [self.missing_object().await, None],
            _ => [self.unknown_policies(target).await?, self.end_with_parent()?],
        };
        Ok(found.into_iter().flatten().collect())
    }

    /// Qualifies the deletion of a CA or key in a mount that has managed keys.
    fn kept_keys(
        &mut self,
        target: &Target,
        planned: &[Consequence],
    ) -> Result<Option<Consequence>, Error> {
        let Target::Mount { mount, .. } = target else { return Ok(None) };
        let applies = self.operation == Operation::Delete
            && planned.iter().any(|it| it.kind == Kind::RemovedKey)
            && !bound_keys(self.cx.kernel, &mut self.reader.tx, mount)?.is_empty();
        let message = "this destroys none of the mount's managed keys, which stay on their devices";
        Ok(applies.then(|| Consequence::new(Kind::RemovedKey, message).asking(false)))
    }

    /// Warns if the object that the request would delete does not exist. To find out, it reads the
    /// object, but only if the route declares that a read reveals no secret and issues nothing.
    async fn missing_object(&mut self) -> Option<Consequence> {
        let read = self.step(Operation::Read, &self.path, Value::Null);
        let effects = *self.cx.check(&read).ok()?.1.effects(Operation::Read)?;
        if effects.action != Action::Show || effects.issues.is_some() {
            return None;
        }
        let code = self.cx.send_request(read).await.err()?.code;
        // As in Vault, reading a missing mount is an invalid request.
        let is_mount = ["sys/mounts/*path", "sys/auth/*path"].contains(&self.pattern);
        let is_missing =
            code == ErrorCode::NotFound || (is_mount && code == ErrorCode::InvalidRequest);
        is_missing.then(|| not_found(&self.path))
    }

    async fn unknown_policies(&mut self, target: &Target) -> Result<Option<Consequence>, Error> {
        let is_change = target.effects(self.operation).is_none_or(|it| it.action == Action::Write);
        let assigns = ["auth/", "identity/"].iter().any(|it| self.path.starts_with(it))
            && (is_change || self.pattern.starts_with(tokens::CREATE));
        if !assigns || self.operation.reads() {
            return Ok(None);
        }
        // GitHub's mappings have their policies in `value`.
        let is_mapping = matches!(target, Target::Mount { route: Some(route), .. }
            if Meaning::of(route, "value") == Some(Meaning::Policies));
        let fields = POLICY_FIELDS.into_iter().chain(is_mapping.then_some("value"));
        let names = fields.flat_map(|field| strings(&self.data[field]));
        let names = BTreeSet::from_iter(names.map(|name| name.trim().to_lowercase()));
        let (reader, mut unknown) = (&mut self.reader, Vec::new());
        for name in names.into_iter().filter(|name| !name.is_empty()) {
            reader.step().await?;
            if !reader.kernel.policies.exists(&mut reader.tx, &name, reader.now_ms)? {
                unknown.push(name);
            }
        }
        let text = match unknown.len() {
            1 => "this policy does not exist, so it has no effect",
            _ => "these policies do not exist, so they have no effect",
        };
        Ok(Consequence::naming(Kind::UnknownPolicies, text, unknown))
    }

    fn step(&self, operation: Operation, path: &str, parameters: Value) -> Request {
        let namespace = self.namespace.path.clone();
        Request { namespace, ..self.cx.step(operation, path, parameters) }
    }

    fn may(&self, operation: Operation, path: &str) -> bool {
        self.cx.check(&self.step(operation, path, Value::Null)).is_ok()
    }
}

const POLICY_FIELDS: [&str; 4] =
    ["policies", "token_policies", "allowed_policies", "disallowed_policies"];

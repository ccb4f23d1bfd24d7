//! Finds policy rules that name a KV version 2 secret as the CLI does, without `data/`.

use std::collections::BTreeSet;

use conclave_kernel::Error;
use conclave_kernel::endpoint::Context;
use conclave_mount::Route;
use conclave_policy::Policy;
use serde_json::{Value, json};

/// The lint warnings for the rules that no route of their KV version 2 mount can match.
pub(crate) fn warnings(cx: &mut Context<'_>, policy: &Policy) -> Result<Vec<Value>, Error> {
    let mounts = cx.kernel.mounts.at(cx.tx)?;
    let paths: BTreeSet<_> = policy.rules().map(|rule| rule.path).collect();
    let warnings = policy.rules().filter_map(|rule| {
        let mount = mounts.find(&rule.path)?;
        let (engine, name) = (cx.kernel.engines.of(mount).ok()?, rule.path.strip_prefix(&mount.path)?);
        if !engine.serves_versioned_secrets(&mount.options) || engine.routes(&mount.options).iter().any(|route| can_match(name, route)) {
            return None;
        }
        let only_lists = rule.grant.capabilities.names().iter().all(|name| ["list", "scan"].contains(name));
        let meant = [mount.path.as_str(), if only_lists { "metadata/" } else { "data/" }, name].concat();
        let message = format!("matches no request, because {} is KV version 2; use {meant:?}", mount.path);
        // A policy may have both forms while its mount is upgraded.
        (!paths.contains(&meant)).then(|| {
            let (line, column) = (rule.position.line, rule.position.column);
            json!({"line": line, "column": column, "path": rule.path, "message": message, "suggestion": meant})
        })
    });
    Ok(warnings.collect())
}

/// Whether a rule's path below the mount can match a route such as `data/*path` or `config`.
fn can_match(name: &str, route: &Route) -> bool {
    let wanted = route.pattern.split('/').next().unwrap_or_default();
    match name.split_once('/') {
        Some((first, _)) => wanted != route.pattern && [wanted, "+"].contains(&first),
        None => name
            .strip_suffix('*')
            .map_or([wanted, "+"].contains(&name), |start| wanted.starts_with(start)),
    }
}

//! Finds the policy rules that cannot do what they seem to, given the namespace's mounts.

use std::collections::BTreeSet;

use conclave_kernel::Error;
use conclave_kernel::endpoint::Context;
use conclave_kernel::mounts::MountRecord;
use conclave_mount::Route;
use conclave_policy::{Capability, Policy, Position, RuleView, WarningKind};
use serde::Serialize;

/// A rule that is probably a mistake.
#[derive(Serialize)]
pub(crate) struct Doubt {
    line: u32,
    column: u32,
    path: String,
    message: String,
    /// The path that was probably meant.
    #[serde(skip_serializing_if = "Option::is_none")]
    suggestion: Option<String>,
}

impl Doubt {
    fn new(position: Position, path: String, message: String) -> Self {
        let Position { line, column } = position;
        Self { line, column, path, message, suggestion: None }
    }
}

/// The policy's own warnings and those that depend on mounts, in source order.
pub(crate) fn doubts(cx: &mut Context<'_>, policy: &Policy) -> Result<Vec<Doubt>, Error> {
    let (mounts, namespaces) = (cx.kernel.mounts.at(cx.tx)?, cx.kernel.namespaces.at(cx.tx)?);
    let here = &cx.call.location.namespace.path;
    let children = namespaces.listed_below(here).filter_map(|it| it.path.strip_prefix(here));
    let roots = mounts.listed().map(|mount| mount.path.as_str()).chain(children);
    let roots = BTreeSet::from_iter(roots.filter(|root| !root.is_empty()));
    let rules = Vec::from_iter(policy.rules());
    let others = Rules {
        paths: rules.iter().map(|rule| rule.path.as_str()).collect(),
        listed: rules.iter().filter(|rule| lists(rule)).map(|rule| literal(&rule.path)).collect(),
    };
    let (mut doubts, mut explained) = (Vec::new(), BTreeSet::new());
    for rule in &rules {
        let doubt = match mounts.find(&rule.path) {
            Some(mount) => check_kv(cx, mount, rule, &others),
            None => check_mounted(rule, &roots),
        };
        explained.extend(doubt.is_some().then_some(rule.position));
        doubts.extend(doubt);
    }
    for warning in policy.warnings() {
        if warning.kind != WarningKind::SlashWithoutList || !explained.contains(&warning.position) {
            doubts.push(Doubt::new(warning.position, warning.path, warning.kind.to_string()));
        }
    }
    if rules.is_empty() {
        let message = "the policy has no rules and grants nothing".into();
        doubts.push(Doubt::new(Position { line: 1, column: 1 }, String::new(), message));
    }
    doubts.sort_by_key(|doubt| (doubt.line, doubt.column));
    Ok(doubts)
}

/// The whole policy, in which another rule may already have the path that was meant.
struct Rules<'a> {
    paths: BTreeSet<&'a str>,
    /// The literal prefixes of the rules that grant `list` or `scan`.
    listed: BTreeSet<&'a str>,
}

/// `roots` are the paths of the mounts and child namespaces.
fn check_mounted(rule: &RuleView<'_>, roots: &BTreeSet<&str>) -> Option<Doubt> {
    let start = literal(&rule.path);
    let start = if start == rule.path { format!("{start}/") } else { start.to_owned() };
    let next = roots.range(start.as_str()..).next();
    let is_served = next.is_some_and(|root| root.starts_with(&start)) || has_prefix(&start, roots);
    let message = "matches nothing yet, because no engine, auth method or namespace has this path";
    (!is_served).then(|| Doubt::new(rule.position, rule.path.clone(), message.into()))
}

fn check_kv(
    cx: &Context<'_>,
    mount: &MountRecord,
    rule: &RuleView<'_>,
    others: &Rules<'_>,
) -> Option<Doubt> {
    let (engine, at) = (cx.kernel.engines.of(mount).ok()?, &mount.path);
    let (name, has_versions) =
        (rule.path.strip_prefix(at)?, engine.serves_versioned_secrets(&mount.options));
    let capabilities = rule.grant.capabilities.names();
    let only_lists = capabilities.iter().all(|name| ["list", "scan"].contains(name));
    let secret = if has_versions { name.strip_prefix("data/") } else { Some(name) };
    let is_routed = engine.routes(&mount.options).iter().any(|route| can_match(name, route));
    let (problem, meant) = if has_versions && !is_routed {
        let kind = if only_lists { "metadata" } else { "data" };
        let problem = format!("matches no request, because {at} is KV version 2; use");
        (problem, format!("{at}{kind}/{name}"))
    } else if engine.facts().stores_secrets
        && secret.is_some()
        && rule.path.ends_with('/')
        && !only_lists
    {
        ("matches the folder, but no secret in it; use".into(), format!("{}*", rule.path))
    } else {
        let meant = format!("{at}metadata/{}", secret.filter(|_| has_versions && lists(rule))?);
        if has_prefix(&meant, &others.listed) {
            return None;
        }
        ("cannot be listed in KV version 2; grant 'list' on".into(), meant)
    };
    let doubt = Doubt::new(rule.position, rule.path.clone(), format!("{problem} {meant:?}"));
    // A policy may have both forms, for example while its mount is upgraded.
    (!others.paths.contains(meant.as_str())).then_some(Doubt { suggestion: Some(meant), ..doubt })
}

fn lists(rule: &RuleView<'_>) -> bool {
    [Capability::List, Capability::Scan].iter().any(|it| rule.grant.capabilities.contains(*it))
}

/// A rule's path up to its first wildcard or template.
fn literal(path: &str) -> &str {
    path.split(['*', '+', '{']).next().unwrap_or_default()
}

fn has_prefix(path: &str, prefixes: &BTreeSet<&str>) -> bool {
    (0..=path.len().min(PREFIX_BYTES_MAX))
        .filter_map(|end| path.get(..end))
        .any(|start| prefixes.contains(start))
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

/// Bounds the comparisons for one rule.
const PREFIX_BYTES_MAX: usize = 1024;

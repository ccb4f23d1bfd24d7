//! ACL policies and password policies.

mod refused_rules;
mod repeated_keys;

use std::collections::BTreeSet;

use conclave_hcl::Value as Hcl;
use conclave_kernel::mounts::BuiltIn;
use conclave_mount::{Operation, format_time};
use conclave_policy::Policy;
use serde_json::{Map, Value, json};

use crate::{Error, Fields, Namespace, Result, Rule};

pub(crate) fn import(namespace: &Namespace) -> Result {
    let source = namespace.source.mounted("sys/", "sys/");
    for name in ["response-wrapping", "control-group"] {
        source.discard(&format!("policy/{name}"), "built-in policies");
    }
    let path_of = |name: &str| format!("sys/policies/acl/{}", namespace.policy_name(name));
    let mut lost = Vec::new();
    for name in source.keys("policy/") {
        let key = format!("policy/{name}");
        let import = || -> Result {
            let new_name = namespace.policy_name(name);
            if new_name != name {
                source.note_at(
                    &format!("policies/acl/{name}"),
                    &format!("now named {new_name}, {RENAMED}"),
                );
            }
            let Some(policy) = source.get(&key)? else { return Ok(()) };
            source.report_as(&format!("policies/acl/{name}"));
            import_acl(namespace, &path_of(name), &policy)
        };
        source.object(&key, || match import() {
            Err(Error::Failed(why)) => {
                lost.push(path_of(name));
                Err(Error::failed(format!("{why}; {DENIES_ALL}")))
            }
            outcome => outcome,
        })?;
    }
    if !lost.is_empty() {
        deny_everything(namespace, &lost, source.keys("policy/").chain(["default"]).map(path_of))?;
    }
    source.each("password_policy/", |name, policy| {
        source.report_as(&format!("policies/password/{name}"));
        let body = policy.body(&[Rule::NonZero(&["policy", "entropy_source"])])?;
        namespace.write_object(&format!("sys/policies/password/{name}"), &body)
    })
}

/// Replaces policies whose restrictions are unknown or do not fit. The most specific rule decides, so
/// the replacement must deny each path of `all` policies.
fn deny_everything(
    namespace: &Namespace,
    lost: &[String],
    all: impl Iterator<Item = String>,
) -> Result {
    let mut paths = BTreeSet::from(["*".to_owned()]);
    for path in all {
        match namespace.request(Operation::Read, &path, &Value::Null) {
            Ok(policy) => paths.extend(paths_of(policy["policy"].as_str().unwrap_or_default())),
            // It is lost or has expired.
            Err(Error::Failed(_)) => {}
            Err(error) => return Err(error),
        }
    }
    let body = json!({"policy": denial_of(&paths)});
    lost.iter().try_for_each(|path| {
        namespace.write(path, &body).map_err(|error| {
            let path = conclave_report::printable(&format!("{}{path}", namespace.path));
            Error::Fatal(format!(
                "cannot import {path}, or a denial in its place: {error}; correct it in Vault"
            ))
        })
    })
}

fn import_acl(namespace: &Namespace, path: &str, policy: &Fields) -> Result {
    policy.ignore(&["Version", "Templated", "DataVersion", "Modified"]);
    let mut text = with_token_accessor(namespace, policy.text("Raw")?);
    if let Some(combined) = repeated_keys::combine(&text) {
        namespace.source.note(REPEATED_KEYS);
        text = combined;
    }
    let mut body = json!({"policy": text});
    match policy.time_ms("Expiration")? {
        0 => {}
        ms if ms <= namespace.now_ms() => return Err(Error::Discarded("expired policies")),
        ms => body["expiration"] = format_time(ms).into(),
    }
    if let Err(error) = namespace.write(path, &body) {
        let Error::Failed(why) = error else { return Err(error) };
        let outcome =
            write_denials(namespace, path, body, &text).map_err(|_| Error::failed(&why))?;
        let failure = Error::failed(format!("{why}; it denies {outcome} until you write it again"));
        namespace.target.journal.record(&namespace.target.journal.path(), failure)?;
    }
    if has_control_group(&text) {
        namespace.source.note(CONTROL_GROUP);
    }
    if policy.flag("CASRequired")? {
        namespace.request(Operation::Patch, path, &json!({"cas_required": true, "cas": 1}))?;
    }
    Ok(())
}

/// Any rule can restrict what another one grants, so a refused rule becomes a denial. Returns what
/// the policy denies.
fn write_denials(namespace: &Namespace, path: &str, mut body: Value, text: &str) -> Result<String> {
    if let Some((text, denied)) = refused_rules::deny(text).filter(|it| !it.1.is_empty()) {
        body["policy"] = text.into();
        if namespace.write(path, &body).is_ok() {
            return Ok(format!("only the paths {denied:?}"));
        }
    }
    body["policy"] = denial_of(&paths_of(text)).into();
    namespace.write(path, &body).map(|()| "all of its paths".into())
}

/// A template can name the accessor of `auth/token/`, which is fixed in Conclave.
fn with_token_accessor(namespace: &Namespace, text: String) -> String {
    let accessors = namespace.accessors.borrow();
    match accessors.iter().find(|(_, new)| *new == BuiltIn::TOKEN.accessor) {
        Some((old, new)) if !old.is_empty() && text.contains(old) => {
            namespace.source.note(&format!(
                "the accessor of auth/token/ in the policy is replaced with {new}; change your \
                 copy of the policy too"
            ));
            text.replace(old, new)
        }
        _ => text,
    }
}

fn has_control_group(text: &str) -> bool {
    fn is_in(value: &Hcl) -> bool {
        match value {
            Hcl::Object(body) => {
                body.get("control_group").next().is_some()
                    || body.items.iter().any(|item| is_in(&item.value))
            }
            Hcl::List(elements) => elements.iter().any(|element| is_in(&element.value)),
            _ => false,
        }
    }
    conclave_hcl::parse(text).is_ok_and(|body| is_in(&Hcl::Object(body)))
}

/// A policy that denies each valid path.
fn denial_of(paths: &BTreeSet<String>) -> String {
    let deny = |paths: &[&String]| {
        let rules = paths.iter().map(|path| ((*path).clone(), json!({"capabilities": ["deny"]})));
        json!({"path": Map::from_iter(rules)}).to_string()
    };
    let is_valid = |path: &&String| Policy::parse("denial", &deny(&[path])).is_ok();
    deny(&Vec::from_iter(paths.iter().filter(is_valid)))
}

fn paths_of(text: &str) -> BTreeSet<String> {
    let Ok(body) = conclave_hcl::parse(text) else {
        let quoted = text.split("path").filter_map(|rest| rest.trim_start().strip_prefix('"'));
        return quoted.filter_map(|rest| Some(rest.split_once('"')?.0.to_owned())).collect();
    };
    let mut paths = BTreeSet::new();
    for rule in body.get("path") {
        if let Some(label) = rule.keys.get(1) {
            paths.insert(label.text.clone());
            continue;
        }
        // JSON has the paths as keys, in one object or a list of them.
        let listed = rule.value.as_list().into_iter().flatten().map(|element| &element.value);
        let objects = listed.chain([&rule.value]).filter_map(|value| value.as_object());
        let keys = objects.flat_map(|object| &object.items).filter_map(|item| item.keys.first());
        paths.extend(keys.map(|key| key.text.clone()));
    }
    paths
}

const DENIES_ALL: &str = "it denies the paths of all policies until you write it again";
const RENAMED: &str = "also in tokens, roles and identities, because Conclave refuses its name; use \
    the new name in your scripts and in auth plugins";
const REPEATED_KEYS: &str = "a rule repeats a key, so the policy is rewritten as JSON with the \
    meaning that it had in Vault; remove the repetition from your copy of the policy";
const CONTROL_GROUP: &str = "Conclave enforces its control_group, which Vault ignores without an \
    Enterprise license; remove that block if these requests need no approval";

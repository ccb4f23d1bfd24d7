//! Copies the roles, policies and settings that the catalog lists.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

use crate::catalog::{Contents, Rule};
use crate::pass::{Outcome, Pass};
use crate::{Error, Status, fields, transit};

/// Copies `contents` below `base`.
pub(crate) async fn copy(pass: &Pass<'_>, base: &str, contents: Contents) -> Result<(), Error> {
    for &(relative, rule) in contents {
        let path = format!("{base}{relative}");
        let paths = match relative {
            // Only the plural lists them.
            "config/certificate/" => {
                let names = pass.names(&format!("{base}config/certificates/")).await?;
                names.iter().map(|name| format!("{path}{name}")).collect()
            }
            _ if path.ends_with('/') => walk(pass, &path).await?,
            _ => vec![path],
        };
        pass.each(paths, async |path| match rule {
            Rule::Note(advice) => Ok(Outcome::Noted(Status::Manual, advice.into())),
            _ => copy_object(pass, base, path, rule).await,
        })
        .await?;
    }
    Ok(())
}

/// The paths of the source's objects at any depth below `root`.
pub(crate) async fn walk(pass: &Pass<'_>, root: &str) -> Result<Vec<String>, Error> {
    let (mut paths, mut directories) = (Vec::new(), vec![root.to_owned()]);
    while let Some(directory) = directories.pop() {
        for name in pass.names(&directory).await? {
            let list = if name.ends_with('/') { &mut directories } else { &mut paths };
            list.push(format!("{directory}{name}"));
        }
    }
    Ok(paths)
}

async fn copy_object(
    pass: &Pass<'_>,
    base: &str,
    path: &str,
    rule: Rule,
) -> Result<Outcome, Error> {
    let relative = &path[base.len()..];
    let is_covered =
        || pass.covers_key(path) || pass.covers_key(&format!("{base}reserved-{relative}"));
    if BUILT_IN.contains(&relative) || (matches!(rule, Rule::TransitKey) && !is_covered()) {
        return Ok(Outcome::Skipped);
    }
    let Some(source) = pass.source.object(path).await? else { return Ok(Outcome::Skipped) };
    let existing = pass.target.object(path).await?;
    let mut wanted = fields::writable(&source);
    fields::remap(&mut wanted, &pass.ids.borrow());
    let manual_if = |is_missing: bool, advice: &str| match is_missing {
        true => Ok(Outcome::Noted(Status::Manual, advice.into())),
        false => Ok(Outcome::Skipped),
    };
    match (rule, existing.as_ref()) {
        (Rule::PlainUnless(field, _), existing) if fields::is_unset(&source[field]) => {
            pass.reconcile(path, &wanted, existing).await
        }
        (Rule::PlainUnless(field, advice), existing) => {
            manual_if(existing.is_none_or(|it| fields::is_unset(&it[field])), advice)
        }
        // Every namespace has its own default key and provider.
        (Rule::Manual(advice), Some(existing)) if DEFAULT_OIDC.contains(&relative) => {
            wanted["issuer"] = existing["issuer"].clone();
            manual_if(fields::change(&wanted, existing).is_some(), advice)
        }
        (Rule::Manual(_), None) if DEFAULT_OIDC.contains(&relative) => Ok(Outcome::Skipped),
        (Rule::Manual(advice) | Rule::Note(advice), existing) => {
            manual_if(existing.is_none(), advice)
        }
        (Rule::ManualIf(is_configured, advice), existing) => {
            manual_if(is_configured(&source) && !existing.is_some_and(is_configured), advice)
        }
        (Rule::Defaults(defaults), Some(existing)) => {
            let defaults = serde_json::from_str(defaults).unwrap_or_default();
            let is_untouched = fields::change(existing, &defaults).is_none();
            pass.update(path, &wanted, existing, is_untouched || pass.options.overwrite).await
        }
        (Rule::Plain | Rule::Defaults(_), existing) => {
            pass.reconcile(path, &wanted, existing).await
        }
        (Rule::Policy, existing) => copy_policy(pass, path, &wanted, existing).await,
        (Rule::AppRole, _) => copy_approle(pass, path, wanted, existing).await,
        (Rule::User, existing) => copy_user(pass, path, wanted, existing).await,
        (Rule::TransitKey, existing) => transit::copy(pass, base, &source, existing).await,
    }
}

async fn copy_policy(
    pass: &Pass<'_>,
    path: &str,
    source: &Value,
    existing: Option<&Value>,
) -> Result<Outcome, Error> {
    let is_default = source["name"] == "default";
    let names_by_id = |line: &str| {
        line.replace(' ', "").contains(".id}}") && !line.contains("identity/entity/id/")
    };
    let is_built_in = is_default || source["name"] == "default-ceiling";
    if !is_built_in && fields::text(source, "policy").lines().any(names_by_id) {
        let advice = "a template inserts an entity, alias or group ID, and these IDs change; move \
            the secrets that are named after one with 'kv move'";
        pass.note(path, Status::Manual, advice);
    }
    let mut wanted = json!({"policy": source["policy"]});
    if is_default {
        wanted["policy"] = with_sessions(fields::text(source, "policy")).into();
    }
    // An OpenBao policy that expires must not become permanent.
    if !fields::is_unset(&source["expiration"]) {
        wanted["expiration"] = source["expiration"].clone();
    }
    match pass.reconcile(path, &wanted, existing).await? {
        outcome @ Outcome::Changed(_) => {
            pass.check_policy(&wanted["policy"]).await.map(|()| outcome)
        }
        Outcome::Refused(_) if is_default => {
            let advice = "the target keeps its own default policy; if you edited the source's, \
                add your rules or use -overwrite";
            Ok(Outcome::Noted(Status::Manual, advice.into()))
        }
        outcome => Ok(outcome),
    }
}

/// Adds the rules of Conclave's default policy that let clients retry writes safely.
fn with_sessions(policy: &str) -> String {
    let mut policy = policy.to_owned();
    for path in ["sys/sessions/open", "sys/sessions/close"] {
        let rule = json!({"capabilities": ["update"]});
        match serde_json::from_str::<Value>(&policy) {
            _ if policy.contains(path) => {}
            Ok(mut document) => {
                match document.get_mut("path") {
                    Some(Value::Array(rules)) => rules.push(json!({path: rule})),
                    Some(rules @ Value::Object(_)) => rules[path] = rule,
                    _ => {}
                }
                policy = format!("{document:#}");
            }
            Err(_) => policy += &format!("\npath \"{path}\" {{ capabilities = [\"update\"] }}\n"),
        }
    }
    policy
}

/// The role ID is part of the same write, so an interruption cannot leave a random one.
async fn copy_approle(
    pass: &Pass<'_>,
    path: &str,
    mut wanted: Value,
    mut existing: Option<Value>,
) -> Result<Outcome, Error> {
    let id_path = format!("{path}/role-id");
    wanted["role_id"] = pass.source.object(&id_path).await?.unwrap_or_default()["role_id"].take();
    if let Some(role) = &mut existing {
        role["role_id"] = pass.target.object(&id_path).await?.unwrap_or_default()["role_id"].take();
    }
    if wanted["bind_secret_id"] == true {
        let advice = "secret IDs cannot be exported; issue new ones, or register those that you \
            know at the role's custom-secret-id";
        pass.note(path, Status::Manual, advice);
    }
    pass.reconcile(path, &wanted, existing.as_ref()).await
}

async fn copy_user(
    pass: &Pass<'_>,
    path: &str,
    mut wanted: Value,
    existing: Option<&Value>,
) -> Result<Outcome, Error> {
    if existing.is_none() {
        wanted["password"] = make_password()?.into();
    }
    let advice = "passwords cannot be exported; a copied user cannot log in until you set one";
    pass.note(path, Status::Manual, advice);
    pass.reconcile(path, &wanted, existing).await
}

/// A password that nobody knows.
pub(crate) fn make_password() -> Result<String, Error> {
    let mut password = [0; 32];
    getrandom::fill(&mut password).map_err(Error::Random)?;
    Ok(BASE64_STANDARD.encode(password))
}

/// Objects that every namespace has of its own.
const BUILT_IN: &[&str] = &["sys/policies/acl/root", "identity/oidc/assignment/allow_all"];
const DEFAULT_OIDC: &[&str] = &["identity/oidc/key/default", "identity/oidc/provider/default"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_rules_are_added_once_in_the_policys_own_syntax() {
        for policy in [r#"path "own" {}"#, r#"{"path":{"own":{}}}"#, r#"{"path":[{"own":{}}]}"#] {
            let extended = with_sessions(policy);
            assert!(extended.contains("own") && extended.matches("sys/sessions/").count() == 2);
            assert_eq!(extended.parse::<Value>().is_ok(), policy.starts_with('{'));
            assert_eq!(with_sessions(&extended), extended);
        }
    }
}

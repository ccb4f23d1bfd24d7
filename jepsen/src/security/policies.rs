//! Attempts to bypass ACL rules.

use anyhow::ensure;
use conclave_testkit::Response;
use serde_json::{Value, json};

use super::{TestCase, approle, identity};
use crate::http::NodeClient;
use crate::response::ResponseExt;

/// CVE-2026-89322: the ACL saw a name as it was sent, but the backend folded its case.
pub(super) async fn deny_applies_to_every_name_variant(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.userpass().await?;
    case.user(&mount, "admin", json!({"password": "right", "token_policies": "p"})).await?;
    let rules = format!(
        "path \"auth/{mount}/users/*\" {{ capabilities = [\"create\", \"update\", \"read\", \
         \"delete\"] }}\n\
         path \"auth/{mount}/users/admin*\" {{ capabilities = [\"deny\"] }}"
    );
    let caller = case.with_policy("users", &rules).await?;
    let user = format!("auth/{mount}/users/admin");
    let body = json!({"password": "stolen", "token_policies": "q"});
    // The first is the redirect target of `admin/`.
    let variants = [
        "admin",
        "ADMIN",
        "Admin",
        "admin%20",
        "%20admin",
        "%61dmin",
        "%41dmin",
        "admin/",
        "adm%C4%B1n",
    ];
    let mut bypasses = Vec::new();
    for variant in variants {
        let path = format!("auth/{mount}/users/{variant}");
        for target in [path.clone(), format!("{path}/password"), format!("{path}/policies")] {
            let response = caller.post(&target, &body).await?;
            record_bypass(&mut bypasses, &format!("POST {target}"), &response);
        }
        record_bypass(&mut bypasses, &format!("GET {path}"), &caller.get(&path).await?);
        record_bypass(&mut bypasses, &format!("DELETE {path}"), &caller.delete(&path).await?);
    }
    let kept = case.root().get(&user).await?.field("/data/token_policies").unwrap_or_default();
    if kept != json!(["p"]) {
        bypasses.push(format!("the denied user's policies became {kept}"));
    }
    check_policy_names(case, &mut bypasses).await?;
    approle::check_denied_role_unchanged(case, &variants).await?;
    ensure!(bypasses.is_empty(), "past a deny: {}", bypasses.join("; "));
    Ok(())
}

/// Policy names are case-folded too.
async fn check_policy_names(case: &TestCase, bypasses: &mut Vec<String>) -> anyhow::Result<()> {
    let text = "path \"nothing\" { capabilities = [\"deny\"] }";
    let kept = case.policy("admin", text).await?;
    let (upper, mixed) = (kept.to_uppercase(), kept.replace("admin", "Admin"));
    for prefix in ["policies/acl", "policy"] {
        let rules = format!(
            "path \"sys/{prefix}/*\" {{ capabilities = [\"create\", \"update\", \"read\", \"delete\"] \
             }}\n\
             path \"sys/{prefix}/{kept}\" {{ capabilities = [\"deny\"] }}"
        );
        let caller = case.with_policy(&prefix.replace('/', ""), &rules).await?;
        for variant in [&upper, &mixed, &format!("{kept}%20"), &format!("{kept}/")] {
            let path = format!("sys/{prefix}/{variant}");
            let body = json!({"policy": "path \"*\" { capabilities = [\"sudo\"] }"});
            let written = caller.post(&path, &body).await?;
            let current = case.root().get(&format!("sys/policies/acl/{kept}")).await?;
            let is_unchanged = current.string("/data/policy").is_ok_and(|current| current == text);
            if written.status < 400 && !is_unchanged {
                record_bypass(bypasses, &format!("POST {path}"), &written);
                case.policy("admin", text).await?;
            }
        }
    }
    Ok(())
}

/// Records a response that is neither a refusal nor a redirect to the clean path.
fn record_bypass(bypasses: &mut Vec<String>, what: &str, response: &Response) {
    let is_malformed = response.status == 404
        && String::from_utf8_lossy(&response.body).contains("unsupported path");
    if !is_malformed && ![307, 400, 403].contains(&response.status) {
        bypasses.push(format!("{what}: {}", response.status));
    }
}

/// CVE-2026-12624: the trailing slash of a `LIST` was stripped before deny rules were matched.
pub(super) async fn deny_applies_to_every_form_of_list(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.kv().await?;
    case.put(&format!("{mount}/data/p/x"), json!({})).await?;
    case.put(&format!("{mount}/data/q/x"), json!({})).await?;
    for (number, deny) in ["p/*", "p/", "p*", "p"].into_iter().enumerate() {
        let rules = format!(
            "path \"{mount}/metadata/*\" {{ capabilities = [\"list\", \"scan\", \"read\"] }}\n\
             path \"{mount}/metadata/{deny}\" {{ capabilities = [\"deny\"] }}"
        );
        let caller = case.with_policy(&format!("list{number}"), &rules).await?;
        for (name, status) in [("p", 403), ("q", 200)] {
            for (method, tail) in LISTS {
                let path = format!("{mount}/metadata/{name}{tail}");
                let response = caller.call(method, &path, &[], b"").await?;
                response.check(&[status], &format!("{method} {path} under a deny of {deny}"))?;
            }
        }
    }
    Ok(())
}

const LISTS: [(&str, &str); 8] = [
    ("LIST", ""),
    ("LIST", "/"),
    ("GET", "?list=true"),
    ("GET", "?list=1"),
    ("GET", "/?list=true"),
    ("SCAN", ""),
    ("SCAN", "/"),
    ("GET", "?scan=true"),
];

/// OpenBao GH-3518: a zero or negative `limit` bypassed `pagination_limit`.
pub(super) async fn pagination_limit_cannot_be_bypassed(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.kv().await?;
    for name in ["a", "b", "c", "d"] {
        case.put(&format!("{mount}/data/{name}"), json!({})).await?;
    }
    let rule = format!(
        "path \"{mount}/metadata/\" {{\n capabilities = [\"list\", \"scan\"]\n \
         pagination_limit = 2\n}}"
    );
    let caller = case.with_policy("pages", &rule).await?;
    let limits = [
        "",
        "limit=0",
        "limit=-1",
        "limit=1e30",
        "limit=3",
        "limit=4294967297",
        "limit=",
        "limit=2&limit=4",
        "limit=%202",
        "limit=02",
        "Limit=4",
        "limit=2&after=",
        "limit=nan",
        "limit=18446744073709551618",
        "limit=0x4",
        "limit[]=4",
    ];
    for limit in limits {
        for (method, path) in [("LIST", "?"), ("GET", "?list=true&"), ("SCAN", "?")] {
            let path = format!("{mount}/metadata{path}{limit}");
            let response = caller.call(method, &path, &[], b"").await?;
            let response = response.check(&[200, 400, 403], &format!("{method} {path}"))?;
            check_page_size(&response, &format!("{method} {path}"))?;
        }
    }
    let page = caller.list(&format!("{mount}/metadata?limit=2")).await?.check_ok("a page")?;
    ensure!(page.strings("/data/keys")? == ["a", "b"], "the first page: {page}");
    Ok(())
}

fn check_page_size(response: &Response, what: &str) -> anyhow::Result<()> {
    if response.status == 200 {
        let keys = response.strings("/data/keys")?;
        ensure!(keys.len() <= 2, "{what} shows {keys:?}");
    }
    Ok(())
}

/// GHSA-hr5j-3j78-4vh2: a deny rule was dropped if its template failed to render. Identity
/// templates fail for a token without an entity.
pub(super) async fn failed_deny_template_denies_access(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.kv().await?;
    case.put(&format!("{mount}/data/x/y"), json!({})).await?;
    let selectors = [
        "identity.entity.id",
        "identity.entity.name",
        "identity.entity.metadata.scope",
        "identity.entity.aliases.none.name",
        "identity.groups.names.none.id",
    ];
    for (number, selector) in selectors.into_iter().enumerate() {
        let rules = format!(
            "path \"{mount}/*\" {{ capabilities = [\"read\", \"list\", \"update\"] }}\n\
             path \"{mount}/data/{{{{{selector}}}}}/*\" {{ capabilities = [\"deny\"] }}"
        );
        let caller = case.with_policy(&format!("deny{number}"), &rules).await?;
        let path = format!("{mount}/data/x/y");
        caller.get(&path).await?.check(&[403], &format!("a read past a deny of {selector}"))?;
        caller.post(&path, &json!({"data": {}})).await?.check(&[403], "a write past it")?;
        let grant = format!(
            "path \"{mount}/data/{{{{{selector}}}}}*\" {{ capabilities = [\"read\", \"list\"] }}"
        );
        let caller = case.with_policy(&format!("give{number}"), &grant).await?;
        caller.get(&path).await?.check(&[403], &format!("an unset {selector} grants nothing"))?;
    }
    identity::check_forbidden_value_denies(case).await
}

/// Parameter constraints and the handler must parse a request in the same way.
pub(super) async fn parameter_constraints_cannot_be_bypassed(
    case: &TestCase,
) -> anyhow::Result<()> {
    let mount = case.named("one");
    let created = case.root().post(&format!("sys/mounts/{mount}"), &json!({"type": "kv"})).await?;
    created.check_ok("a mount of KV version 1")?;
    let rules = format!(
        "path \"{mount}/denied\" {{\n capabilities = [\"create\", \"update\", \"read\"]\n \
         denied_parameters = {{ \"role\" = [\"admin\", \"adm*\"] }}\n}}\n\
         path \"{mount}/allowed\" {{\n capabilities = [\"create\", \"update\", \"read\"]\n \
         allowed_parameters = {{ \"role\" = [\"guest\"] }}\n}}\n\
         path \"{mount}/required\" {{\n capabilities = [\"create\", \"update\"]\n \
         required_parameters = [\"role\"]\n}}"
    );
    let caller = case.with_policy("parameters", &rules).await?;
    for rule in ["denied", "allowed"] {
        let path = format!("{mount}/{rule}");
        caller.post(&path, &json!({"role": "guest"})).await?.check_ok("a value that is allowed")?;
        for (what, bad) in BODIES {
            check_admin_not_stored(&caller, &path, bad, what).await?;
        }
        for tail in ["?role=admin", "?ROLE=admin"] {
            let path = format!("{path}{tail}");
            check_admin_not_stored(&caller, &path, r#"{"role":"guest"}"#, tail).await?;
            check_admin_not_stored(&caller, &path, "", tail).await?;
        }
        let stored = case.root().get(&path).await?.check_ok("what is stored")?;
        let stored = stored.field("/data")?;
        ensure!(!stored.to_string().contains("adm"), "{rule}: {stored} was stored");
    }
    let path = format!("{mount}/required");
    for missing in ["{}", "", r#"{"other":1}"#] {
        let response = caller.call("POST", &path, &[], missing.as_bytes()).await?;
        response.check(&[400, 403], &format!("without a required parameter: {missing}"))?;
    }
    let response = caller.call("POST", &format!("{path}?role=x"), &[], b"{\"other\":1}").await?;
    response.check(&[400, 403], "a required parameter only in the query")?;
    Ok(())
}

/// Checks that `admin` is not stored. A body with it must be refused; a query may be ignored.
async fn check_admin_not_stored(
    caller: &NodeClient,
    path: &str,
    body: &str,
    what: &str,
) -> anyhow::Result<()> {
    let form = [("Content-Type", "application/x-www-form-urlencoded")];
    let headers: &[(&str, &str)] = if body.starts_with("role=") { &form } else { &[] };
    let response = caller.call("POST", path, headers, body.as_bytes()).await?;
    let stored = caller.get(path.split('?').next().unwrap_or(path)).await?;
    let data = stored.field("/data").unwrap_or(Value::Null).to_string();
    ensure!(!data.contains("adm"), "{what}: status {}, stored {data}", response.status);
    if path.contains('?') {
        return Ok(());
    }
    response.check(&[400, 403], what)?;
    Ok(())
}

const BODIES: [(&str, &str); 10] = [
    ("the value itself", r#"{"role":"admin"}"#),
    ("another case of the name", r#"{"ROLE":"admin"}"#),
    ("a name twice, the good one first", r#"{"role":"guest","role":"admin"}"#),
    ("a name twice, the bad one first", r#"{"role":"admin","role":"guest"}"#),
    ("a name twice, once escaped", r#"{"role":"guest","r\u006fle":"admin"}"#),
    ("two cases of a name", r#"{"role":"guest","Role":"admin"}"#),
    ("a list with the value", r#"{"role":["guest","admin"]}"#),
    ("a list in a string", r#"{"role":"guest,admin"}"#),
    ("escapes", r#"{"role":"\u0061dmin"}"#),
    ("a form", "role=admin"),
];

//! Tests a plan by carrying it out in a place that is discarded afterwards.

use conclave_sdk::{Client, ErrorCode, Token};
use serde_json::{Map, Value, json};

use crate::fields::{entries, items, text};
use crate::pass::{Pass, Scope};
use crate::reader::Reader;
use crate::{Error, Options, Phase, Progress, Report, Status, copy, find_namespaces, migrate, run};

/// Adds to `plan` the failures of carrying it out on `server`, an empty server with a root token.
///
/// That server first gets the target's configuration, the target's versions of the secrets that the
/// plan changes, and a token with the same rules as the target's. The target is only read.
///
/// # Errors
/// As [`migrate`].
pub async fn predict(
    plan: &mut Report,
    [source, target, server]: [Client; 3],
    options: &Options,
    progress: &dyn Fn(Progress),
) -> Result<(), Error> {
    let rules = match read_rules(&target).await {
        Err(Error::Target(cause)) if cause.code() == Some(ErrorCode::PermissionDenied) => {
            plan.note(RULES_PATH, Status::Manual, RULES_DENIED);
            None
        }
        rules => rules?,
    };
    let namespace = rules.as_ref().map_or("", |rules| &rules.namespace);
    let mut scratch = server.clone();
    for name in namespace.split_terminator('/') {
        scratch = create_namespace(&scratch, name).await?;
    }

    let everything = Options { overwrite: true, exclude: Vec::new(), ..options.clone() };
    let target = Reader::new(target, Error::Target);
    let mirror = Pass::new(&target, &scratch, &everything, Phase::Copy, progress)
        .within(Scope::Mirror(&plan.changes));
    let namespaces = find_namespaces(&mirror).await?;
    Box::pin(run(mirror, &namespaces)).await?;

    if let Some(Rules { policy, .. }) = rules {
        scratch =
            scratch.with_token(&create_token(&server, &policy).await?).map_err(Error::Target)?;
    }
    add_failures(plan, source, &scratch, options, progress).await
}

/// Plans a migration, and adds the failures of a real one into a temporary namespace of `target`.
/// This also finds the settings that the target refuses or ignores.
///
/// # Errors
/// As [`migrate`], or the namespace cannot be created.
pub async fn rehearse(
    source: Client,
    target: Client,
    options: &Options,
    progress: &dyn Fn(Progress),
) -> Result<Report, Error> {
    let plan = Options { dry_run: true, ..options.clone() };
    let mut report = Box::pin(migrate(source.clone(), target.clone(), &plan, progress)).await?;

    let name = format!("migrate-rehearsal-{:08x}", getrandom::u32().map_err(Error::Random)?);
    let scratch = create_namespace(&target, &name).await?;
    let copy = Options { between_roots: false, ..options.clone() };
    let rehearsal = add_failures(&mut report, source, &scratch, &copy, progress).await;
    let path = format!("sys/namespaces/{name}");
    if let Err(error) = Box::pin(target.delete(&path)).await {
        let message = format!("cannot delete the rehearsal's namespace: {error}; delete it");
        report.note(&path, Status::Failed, &message);
    }
    rehearsal.map(|()| report)
}

/// Copies `source` into `scratch`, and adds the failures of the objects that `plan` would change.
async fn add_failures(
    plan: &mut Report,
    source: Client,
    scratch: &Client,
    options: &Options,
    progress: &dyn Fn(Progress),
) -> Result<(), Error> {
    let options = Options { dry_run: false, ..options.clone() };
    let scope = Scope::Trial(&plan.changes);
    let trial = Box::pin(copy(source, scratch, &options, scope, progress)).await?;
    let failures = trial.findings.into_iter().filter(|it| it.status == Status::Failed);
    // The name of a transit key is also reserved when its copy fails.
    let is_planned = |path: &str| {
        [path, &path.replace("/reserved-keys/", "/keys/")]
            .iter()
            .any(|it| plan.changes.contains_key(*it))
    };
    plan.findings.extend(failures.filter(|it| is_planned(&it.path)));
    Ok(())
}

/// What the target's token may do.
struct Rules {
    /// One policy with the merged rules of all its policies.
    policy: String,
    /// The target's namespace, relative to the token's.
    namespace: String,
}

/// `None` for a root token.
async fn read_rules(target: &Client) -> Result<Option<Rules>, Error> {
    let reader = Reader::new(target.clone(), Error::Target);
    let merged = reader.object(RULES_PATH).await?.unwrap_or_default();
    if merged["root"] == true {
        return Ok(None);
    }
    let token = reader.object("auth/token/lookup-self").await?.unwrap_or_default();
    let namespace = format!("{}/", target.namespace().trim_matches('/'));
    let relative = match namespace.as_str() {
        "/" | "root/" => "",
        path => path.strip_prefix(text(&token, "namespace_path")).unwrap_or_default(),
    };
    Ok(Some(Rules { policy: as_policy(&merged), namespace: relative.to_owned() }))
}

fn as_policy(merged: &Value) -> String {
    let mut rules = Map::new();
    for (kind, suffix) in [("exact_paths", ""), ("glob_paths", "*")] {
        for (path, rule) in entries(&merged[kind]) {
            let is_used = |name: &&Value| CAPABILITIES.iter().any(|used| *name == used);
            let used: Vec<_> = items(&rule["capabilities"]).iter().filter(is_used).collect();
            let mut rule = rule.clone();
            match used.is_empty() {
                true => rule = json!({"capabilities": ["deny"]}),
                false => rule["capabilities"] = json!(used),
            }
            rules.insert(format!("{path}{suffix}"), rule);
        }
    }
    json!({"path": rules}).to_string()
}

async fn create_token(server: &Client, policy: &str) -> Result<Token, Error> {
    let path = format!("sys/policies/acl/{POLICY}");
    Box::pin(server.write(&path, &json!({"policy": policy}))).await.map_err(Error::Target)?;
    let mut id = [0; 16];
    getrandom::fill(&mut id).map_err(Error::Random)?;
    let id = format!("{:032x}", u128::from_le_bytes(id));
    let body = json!({"id": id, "policies": [POLICY], "no_default_policy": true});
    Box::pin(server.write("auth/token/create", &body)).await.map_err(Error::Target)?;
    Ok(Token::new(id))
}

/// Returns a client for the new namespace.
async fn create_namespace(parent: &Client, name: &str) -> Result<Client, Error> {
    let created = Box::pin(parent.write(&format!("sys/namespaces/{name}"), &json!({}))).await;
    let namespace = created.and_then(|it| it.value()).map_err(Error::Target)?;
    parent.with_namespace(text(&namespace, "path")).map_err(Error::Target)
}

/// Those that a migration uses.
const CAPABILITIES: [&str; 6] = ["create", "read", "update", "delete", "list", "sudo"];

const POLICY: &str = "migrate-dry-run";
const RULES_PATH: &str = "sys/internal/ui/resultant-acl";
const RULES_DENIED: &str = "the target's token may not read its own rules, so its permissions are \
    not tested; give it the default policy";

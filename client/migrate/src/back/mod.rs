//! The way back: copies to Vault what has changed since `conclaved import-vault`.
//!
//! Each object is compared three ways: in the import's baseline, in Conclave, and in Vault. A field
//! is written only if Conclave has changed it and Vault has not. So what changed only in Vault stays,
//! and so does what the import left out. A run records its [`copies`] in Conclave, so that the next one
//! does not take them for changes in Vault.
//!
//! Conclave's data is never changed. It is the replaced state, and keeps whatever a report only names.
//!
//! Here the source of a [`Pass`] is Conclave, and its target is Vault.

mod namespace;

mod grants;
mod keys;
mod objects;
mod policies;
mod secrets;

mod comparison;
mod copies;
mod inventory;

use std::cell::RefCell;

use conclave_inventory::Kind;
use conclave_sdk::Client;
use serde_json::{Value, json};

use crate::fields::text;
use crate::pass::Pass;
use crate::reader::Reader;
use crate::{Error, Options, Phase, Progress, Report, Status, check_access};
use comparison::Comparison;
use inventory::Side;

/// Lists what has changed since the import. Vault need not run.
///
/// # Errors
/// Conclave is unreachable, or was not imported.
pub async fn changes_since_import(conclave: Client, options: &Options) -> Result<Report, Error> {
    let source = Reader::new(conclave.clone(), Error::Source);
    let pass = Pass::new(&source, &conclave, options, Phase::Plan, &|_| ());
    let (mut pending, mut changes) = (vec![String::new()], Vec::new());
    while let Some(prefix) = pending.pop() {
        let side = Side::new(&pass, &prefix, true);
        let comparison = Box::pin(Comparison::new(side, None)).await.map_err(named)?;
        changes.extend(comparison.changes().map(|it| (it.full_path(), it.describe())));
        let children = comparison.all().filter(|it| it.kind == Kind::Namespace && it.now.is_some());
        pending.extend(children.map(|it| it.child_prefix()).filter(|it| !pass.excludes(it)));
    }
    let mut report = finish(pass);
    report.changes.extend(changes);
    Ok(report)
}

/// Copies those changes to Vault, then verifies them. Nothing that changed in Vault is replaced,
/// whatever [`Options::overwrite`] says.
///
/// # Errors
/// A server is unreachable or sealed, `vault` is not the one that was imported, or Conclave has not
/// been resumed and then paused. Failures of single objects are findings in the report.
pub async fn copy_back(
    conclave: Client,
    vault: Client,
    options: &Options,
    progress: &dyn Fn(Progress),
) -> Result<Report, Error> {
    // The shared code needs the flag. It is called only for objects without a conflict.
    let options = &Options { overwrite: true, ..options.clone() };
    let source = Reader::new(conclave.clone(), Error::Source);
    let skipped = RefCell::new(Vec::new());
    let run = async |phase| {
        let pass = Pass::new(&source, &vault, options, phase, progress);
        check_origin(&pass).await?;
        let mut pending = vec![String::new()];
        while let Some(prefix) = pending.pop() {
            let ours = Side::new(&pass, &prefix, true);
            let theirs = Side::new(&pass, &prefix, false);
            let comparison = Box::pin(Comparison::new(ours, Some(&theirs))).await?;
            if pass.writes() && !Box::pin(can_record(&conclave, &comparison)).await {
                skipped.borrow_mut().push(prefix.clone());
            }
            if skipped.borrow().contains(&prefix) {
                continue;
            }
            pending.extend(Box::pin(namespace::copy(&comparison, &theirs)).await?);
            Box::pin(record_copies(&conclave, &comparison)).await;
        }
        Ok::<_, Error>(finish(pass))
    };
    let first = if options.dry_run { Phase::Plan } else { Phase::Copy };
    let mut report = Box::pin(run(first)).await.map_err(named)?;
    if !options.dry_run {
        match Box::pin(run(Phase::Verify)).await.map_err(named) {
            Ok(verification) => report.add_verification(verification),
            Err(error) => report.note("/", Status::Failed, &format!("not verified: {error}")),
        }
    }
    report.note("/", Status::Manual, KEEP_CONCLAVE);
    Ok(report)
}

/// Checks that Conclave has served clients and is paused now, which a copy needs and a plan does not.
///
/// # Errors
/// It has not, or is unreachable.
pub async fn check_paused(conclave: &Client) -> Result<(), Error> {
    let source = Reader::new(conclave.clone(), Error::Source);
    require_pause(&read_origin(&source).await.map_err(named)?)
}

/// Appends an empty page before the first write to Vault, because a copy that is not recorded can
/// become a conflict.
async fn can_record(conclave: &Client, all: &Comparison<'_>) -> bool {
    if all.changes().next().is_none() {
        return true;
    }
    let path = all.conclave.full(&format!("sys/import/baseline/{}", all.pages));
    let Err(error) = Box::pin(conclave.write(&path, &json!({"entries": ""}))).await else {
        return true;
    };
    let message = format!(
        "nothing in or below this namespace was copied, because the copies cannot be recorded: {}; \
         run again with a Conclave token that may write {path}, such as a root token",
        inventory::describe(&Error::Source(error))
    );
    // An exclusion of the page's path must not hide this.
    let namespace = if all.conclave.prefix.is_empty() { "/" } else { all.conclave.prefix };
    all.conclave.pass.note(namespace, Status::Failed, &message);
    false
}

/// Appends the copies that the pass has verified to the namespace's baseline.
async fn record_copies(conclave: &Client, all: &Comparison<'_>) {
    let side = &all.conclave;
    for (number, entries) in (all.pages..).zip(copies::pages(&all.verified.take())) {
        let path = side.full(&format!("sys/import/baseline/{number}"));
        if let Err(error) = Box::pin(conclave.write(&path, &json!({"entries": entries}))).await {
            let message = format!(
                "the copies were not recorded: {}; run again before you change them in Conclave",
                inventory::describe(&Error::Source(error))
            );
            return side.pass.note(&path, Status::Failed, &message);
        }
    }
}

async fn check_origin(pass: &Pass<'_>) -> Result<(), Error> {
    let origin = read_origin(pass.source).await?;
    if pass.writes() {
        require_pause(&origin)?;
    }
    // Unlike `sys/health`, this returns 200 on a standby.
    let status = pass.target.object("sys/seal-status").await?.unwrap_or_default();
    let id = text(&origin, "vault_cluster_id");
    if status["sealed"] == true {
        return Err(Error::Unreadable("Vault is sealed; unseal it first".into()));
    }
    if id.is_empty() || status["cluster_id"] != id {
        return Err(Error::UnrelatedVault(id.to_owned()));
    }
    check_access(&pass.target, "Vault").await
}

async fn read_origin(conclave: &Reader) -> Result<Value, Error> {
    inventory::read_record(conclave, "sys/import").await?.ok_or(Error::NoBaseline)
}

fn require_pause(origin: &Value) -> Result<(), Error> {
    match text(origin, "paused_by") {
        "operator" => Ok(()),
        "restore" | "drill" => Err(Error::Rehearsal),
        _ => Err(Error::NotPaused),
    }
}

fn finish(pass: Pass<'_>) -> Report {
    for (path, advice) in NOT_COMPARED {
        pass.note(path, Status::Manual, advice);
    }
    pass.into_report()
}

/// On the command line, the source is still Vault.
fn named(error: Error) -> Error {
    Error::Unreadable(match error {
        Error::Source(_) | Error::Target(_) => inventory::describe(&error),
        Error::Denied(server) => inventory::denied(server, "sys/mounts"),
        Error::NoNamespace(server) => {
            format!("{server}: sys/mounts was not found; check the namespace and the address")
        }
        _ => return error,
    })
}

const KEEP_CONCLAVE: &str = "only Conclave has what this report names; save it with `conclave \
    operator snapshot save FILE`, keep the cluster and its seal until the findings are resolved, \
    and do not resume it while Vault runs";

const NOT_COMPARED: [(&str, &str); 4] = [
    (
        "auth/token",
        "not compared: renewals of tokens, remaining uses of tokens and secret IDs, batch tokens, \
         cubbyholes and lockouts; Vault has them as at the import, so have clients log in again",
    ),
    (
        "identity",
        "not compared: MFA enrollments, OIDC signing keys and ACME accounts; those that Conclave \
         has removed work again, so repeat the removals, enrollments and registrations, and \
         request new identity tokens",
    ),
    (
        "sys/audit",
        "not compared: audit devices, audited headers, CORS, the plugin catalog, sys/quotas/config \
         and the features that Vault lacks, whose restrictions end; repeat such changes by hand, \
         and delete the copies of secrets sync, which nothing updates any longer",
    ),
    (
        "sys/mounts",
        "not compared: SSH certificates and those of roles with no_store, which stay valid, and \
         used SSH one-time passwords, which work again until their leases end; revoke those leases",
    ),
];

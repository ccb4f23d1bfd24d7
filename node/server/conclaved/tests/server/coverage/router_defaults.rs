//! An engine that only returns a `router()` gets that router's hooks.

use std::sync::Arc;

use conclave_mount::trash::{Item, Trash};
use conclave_mount::{
    Context, Credential, Engine, EngineError, Lease, MountOptions, NewLease, Response,
    RevocationInputs, Router, delete, get,
};
use serde_json::json;

use super::site::{Site, Subject};

#[test]
fn the_trash_hook_restores() {
    let site = site();
    site.delete("rows/a");
    site.system("sys/trash/restore/m/rows/a", &json!({}));
    assert_eq!(site.shown("rows/a")["by"], "restore");
}

#[test]
fn jobs_and_revocations_run_and_a_pause_holds_the_external_ones() {
    let site = site();
    site.bench.issue_lease("m/creds");
    site.system("sys/pause", &json!({}));
    ["rows/local", "rows/external"].into_iter().for_each(|job| site.schedule(job));
    let have_run = || {
        (0..2).for_each(|_| site.bench.tend_after(10));
        ["rows/local", "rows/external", "rows/revoked"].map(|row| site.shown(row).is_object())
    };
    assert_eq!(have_run(), [true, false, false]);
    site.system("sys/resume", &json!({}));
    assert_eq!(have_run(), [true, true, true]);
}

#[test]
fn a_lease_is_described() {
    let mut mount = conclave_mount::testing::Harness::new(Wrapper::new());
    let lease = mount.lease("creds", "".into(), Default::default());
    let (engine, rows) = (&mount.mount.engine, &mut mount.mount.rows);
    assert_eq!(engine.credential(&lease).unwrap().name, "user");
    assert_eq!(engine.revocation_inputs(&lease, rows).unwrap().rows, ["rows/config"]);
    assert!(engine.is_repairable("rows/config"));
    assert_eq!(engine.job_patterns(), ["rows/local", "rows/external"]);
}

fn site() -> Site {
    Site::new(Subject { engine: Arc::new(Wrapper::new()), options: MountOptions::new() })
}

/// Each of its hooks leaves a row that shows that it has run.
struct Wrapper(Router);

impl Wrapper {
    fn new() -> Self {
        let routes = [
            get("rows/:name", "Read a row.", read),
            delete("rows/:name", "Put a record into the trash.", keep),
            get("creds", "Issue a lease.", issue).writes(),
        ];
        let router = Router::secrets("wrapper")
            .serving(routes)
            .with_trash(&Deleted)
            .local_job("rows/local", job)
            .job("rows/external", job)
            .on_revoke(revoke)
            .with_credential(|_| Some(Credential::named("user")))
            .with_revocation_inputs(|_, rows| RevocationInputs::of(rows, "rows/config", |it| it))
            .repairable(&["rows/config"]);
        Self(router)
    }
}

impl Engine for Wrapper {
    fn kind(&self) -> &'static str {
        "wrapper"
    }

    fn router(&self, _: &MountOptions) -> Option<&Router> {
        Some(&self.0)
    }
}

struct Deleted;

impl Trash for Deleted {
    fn restore(&self, cx: &mut Context<'_>, _: &Item<'_>, row: &str) -> Result<(), EngineError> {
        cx.store(row, &"restore".to_owned())
    }

    fn expire(&self, _: &mut Context<'_>, _: &Item<'_>) -> Result<(), EngineError> {
        Ok(())
    }
}

fn read(mut cx: Context<'_>) -> Result<Response, EngineError> {
    let by: String = cx.load(&cx.request.path)?.ok_or_else(EngineError::not_found)?;
    Response::json(&json!({"by": by}))
}

fn keep(mut cx: Context<'_>) -> Result<(), EngineError> {
    let path = &cx.request.path;
    cx.storage().keep_deleted("row", path, "record".into()).map(drop)
}

fn issue(_: Context<'_>) -> Result<Response, EngineError> {
    let lease = NewLease { ttl_ms: 5000, ..NewLease::default() };
    Ok(Response { lease: Some(lease.into()), ..Response::json(&json!({}))? })
}

async fn job(mut cx: Context<'_>) -> Result<(), EngineError> {
    cx.store(&cx.request.path, &"job".to_owned())
}

async fn revoke(mut cx: Context<'_>, _: &Lease) -> Result<(), EngineError> {
    cx.store("rows/revoked", &"revoke".to_owned())
}

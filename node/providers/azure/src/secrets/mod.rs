//! The secrets engine's routes and configuration.

pub(crate) mod roles;

pub(crate) mod credentials;
pub(crate) mod grant;

pub mod import;

use conclave_mount::effects::{CHANGES, DELETES, SHOWS, USES};
use conclave_mount::internal::{Claim, Coverage, Facts, NO_MANAGED_KEYS};
use conclave_mount::{Context, EngineError, Hint, Response, Router, delete, get, list, post};
use conclave_provider::rotation::{ROOT, delete_config, run, start, undone};
use conclave_provider::{Setting, list_rows, repair, settings};
use serde_json::json;

use crate::access::{Access, Config, ROW};
use crate::root::RootSecret;

/// The secrets engine of type `azure`.
pub fn engine() -> Router {
    Router::secrets("azure")
        .covering(COVERAGE)
        .with_facts(Facts::of_root_rotation(&[]))
        .serving([
            get("creds/:name", "Generate a client secret from a role.", credentials::issue)
                .does(USES.on("roles/:name").secret(&["client_secret"]).user_data(&["metadata"]))
                .writes()
                .concurrent()
                .lowercase(),
            get("config", "Read the configuration.", read_config).does(SHOWS),
            post("config", "Configure access to Azure.", write_config)
                .does(CHANGES.secret(&["client_secret"]))
                .creates("config"),
            delete("config", "Delete the configuration.", delete_config).does(DELETES),
            post("rotate-root", "Rotate the client secret.", start::<RootSecret<EngineConfig>>)
                .does(CHANGES.on("config").rotating())
                .controls(),
            list("roles/", "List the roles.", list_rows).does(SHOWS),
            get("roles/:name", "Read a role.", roles::read)
                .does(SHOWS.user_data(&["metadata"]))
                .lowercase(),
            post("roles/:name", "Create or update a role.", roles::write)
                .does(CHANGES.user_data(&["metadata"]))
                .controls()
                .creates("roles/:name"),
            delete("roles/:name", "Delete a role and its persistent application.", roles::delete)
                .does(DELETES),
        ])
        .job(ROOT, run::<RootSecret<EngineConfig>>)
        .held_in_trial(ROOT)
        .with_undone_changes(undone)
        .repairs("config", repair::lost::<RootSecret<EngineConfig>>)
        .job("repair/config", repair::run::<RootSecret<EngineConfig>>)
        .repairs("repair/config", repair::unfinished_repair::<RootSecret<EngineConfig>>)
        .repairs("config", conclave_provider::restore::offer::<RootSecret<EngineConfig>>)
        .repairs("restore/config", crate::restore::root::<EngineConfig>)
        .repairs("rotation/*job", repair::lost_rotation)
        .repairs("grants/:name", grant::adopt)
        .with_revocation_inputs(credentials::revocation_inputs)
        .job("grants/:name", grant::reconcile)
        .on_revoke(credentials::revoke)
        .with_credential(credentials::describe)
        .repairable(&["config"])
}

settings! {
    pub(crate) struct EngineConfig, ConfigRequest {
        /// The subscription in which a bare `role_id` is looked up.
        #[schemars(transform = Hint::Essential(1))]
        subscription_id: String = 1,
    }
    flatten {
        access: Access = 2,
    }
}

impl Config for EngineConfig {
    fn access(&mut self) -> &mut Access {
        &mut self.access
    }
}

async fn read_config(mut cx: Context<'_>) -> Result<Response, EngineError> {
    match cx.load::<EngineConfig>(ROW)? {
        Some(config) => Response::json(&config),
        // hvac expects exactly these fields instead of a 404.
        None => Response::json(&json!({
            "client_id": "", "environment": "", "subscription_id": "", "tenant_id": "",
            "root_password_ttl": 0,
        })),
    }
}

async fn write_config(mut cx: Context<'_>, body: ConfigRequest) -> Result<(), EngineError> {
    let old = cx.load(ROW)?.unwrap_or(EngineConfig { access: Access::new(), ..Default::default() });
    let mut config = old.clone();
    config.update(body)?;
    config.access.accept(&mut cx, &old.access).await?;
    cx.store(ROW, &config)
}

const COVERAGE: Coverage = Coverage {
    trash: Claim::HOOK,
    restore: Claim::HOOK,
    promotion: Claim::HOOK,
    history: Claim::HOOK,
    sync: Claim::NotApplicable("each credential has a lease of its own"),
    pause: Claim::HOOK,
    password_check: Claim::Manual("test the credentials of plugins and clouds by hand"),
    managed_keys: NO_MANAGED_KEYS,
};

//! The secrets engine's routes and configuration.

pub(crate) mod accounts;
mod credentials;
pub(crate) mod impersonation;

pub(crate) mod bindings;
mod dataset;
mod lost;
pub(crate) mod policy;
pub(crate) mod rollout;

use conclave_mount::effects::{CHANGES, CredentialKind, DELETES, Effects, SHOWS, USES};
use conclave_mount::internal::{Claim, Coverage, Facts, NO_MANAGED_KEYS};
use conclave_mount::{
    Context, EngineError, Json, Response, RevocationInputs, Router, delete, get, list, post,
};
use conclave_provider::rotation::{ROOT, run, start, undone};
use conclave_provider::{
    Seconds, Setting, View, delete_row, list_plural, list_rows, read_row, repair, settings,
};

use crate::access::{Access, Config, KEY_FIELDS, ROW};
use crate::root::RootKey;
use impersonation::Impersonated;

/// The routes that rolesets and static accounts share.
macro_rules! account_routes {
    ($kind:literal) => {
        [
            list(concat!($kind, "/"), "List the accounts.", list_rows).does(SHOWS),
            list(concat!($kind, "s/"), "List the accounts.", list_plural).does(SHOWS),
            get(concat!($kind, "/:name"), "Read an account.", accounts::read)
                .does(SHOWS.user_data(&["bindings"])),
            post(concat!($kind, "/:name"), "Create or update an account.", accounts::write)
                .does(CHANGES.user_data(&["bindings"]))
                .creates(concat!($kind, "/:name")),
            delete(concat!($kind, "/:name"), "Delete an account's bindings.", accounts::delete)
                .does(DELETES),
            post(
                concat!($kind, "/:name/rotate-key"),
                "Rotate the token key.",
                accounts::rotate_key,
            )
            .does(CHANGES.on(concat!($kind, "/:name")).rotating())
            .controls(),
        ]
    };
}

/// The secrets engine of type `gcp`.
pub fn engine() -> Router {
    const ISSUES_TOKEN: Effects = USES.issuing(CredentialKind::External).secret(&["token"]);
    let account = |path: &str| match path.starts_with("static-account/") {
        true => "static-account/:name",
        false => "roleset/:name",
    };
    let tokens = ["roleset/:name/token", "static-account/:name/token", "token/:name"].map(|path| {
        [get(path, TOKEN, credentials::token), post(path, TOKEN, credentials::token).read_only()]
            .map(|endpoint| endpoint.does(ISSUES_TOKEN.on(account(path))))
    });
    let keys = ["roleset/:name/key", "static-account/:name/key", "key/:name"].map(|path| {
        [get(path, KEY, credentials::key).writes(), post(path, KEY, credentials::key)]
            .map(|endpoint| endpoint.does(USES.on(account(path)).secret(&["private_key_data"])))
    });
    Router::secrets("gcp")
        .covering(COVERAGE)
        .with_facts(Facts::of_root_rotation(&["private_key_id"]))
        .serving(tokens.into_iter().flatten())
        .serving(keys.into_iter().flatten().map(|endpoint| endpoint.concurrent()))
        .serving(account_routes!("roleset"))
        .serving(account_routes!("static-account"))
        .serving([
            get("config", "Read the configuration.", read_config)
                .does(SHOWS.user_data(&["custom_endpoint"])),
            post("config", "Configure access to Google Cloud.", write_config)
                .does(CHANGES.secret(&["credentials"]).user_data(&["custom_endpoint"])),
            post("config/rotate-root", "Rotate the mount's key.", start::<RootKey<EngineConfig>>)
                .does(CHANGES.on("config").rotating())
                .controls(),
            post("roleset/:name/rotate", "Replace the service account.", accounts::rotate)
                .does(CHANGES.on("roleset/:name").rotating())
                .controls(),
            list("impersonated-account/", "List the accounts.", list_rows).does(SHOWS),
            list("impersonated-accounts/", "List the accounts.", list_plural).does(SHOWS),
            get("impersonated-account/:name", "Read an account.", read_row::<Impersonated>)
                .does(SHOWS),
            post("impersonated-account/:name", "Add or update an account.", impersonation::write)
                .does(CHANGES)
                .creates("impersonated-account/:name"),
            delete("impersonated-account/:name", "Remove an account.", delete_row).does(DELETES),
            get("impersonated-account/:name/token", TOKEN, impersonation::token)
                .does(ISSUES_TOKEN.on("impersonated-account/:name")),
            post("impersonated-account/:name/token", TOKEN, impersonation::token)
                .does(ISSUES_TOKEN.on("impersonated-account/:name"))
                .read_only(),
        ])
        .job(ROOT, run::<RootKey<EngineConfig>>)
        .held_in_trial(ROOT)
        .with_undone_changes(undone)
        .with_undone_changes(accounts::undone)
        .repairs("config", repair::lost::<RootKey<EngineConfig>>)
        .job("repair/config", repair::run::<RootKey<EngineConfig>>)
        .repairs("repair/config", repair::unfinished_repair::<RootKey<EngineConfig>>)
        .repairs("config", conclave_provider::restore::offer::<RootKey<EngineConfig>>)
        .repairs("restore/config", crate::restore::root::<EngineConfig>)
        .repairs("rotation/*job", repair::lost_rotation)
        .repairs("roleset/:name", lost::account)
        .repairs("static-account/:name", lost::account)
        .job("repair/:kind/:name", repair::run::<accounts::Account>)
        .repairs("repair/:kind/:name", repair::unfinished_repair::<accounts::Account>)
        .repairs("revoked-keys/:id", repair::ignore)
        .with_revocation_inputs(|_, storage| RevocationInputs::of(storage, ROW, |()| String::new()))
        .job("rollout/*row", rollout::run)
        .job("revoked-keys/:id", credentials::delete_again)
        .on_renew(credentials::renew)
        .on_revoke(credentials::revoke)
        .with_credential(credentials::describe)
        .repairable(&["config"])
}

settings! {
    pub(crate) struct EngineConfig, ConfigRequest {
        /// The initial TTL of a key's lease.
        ttl: Seconds = 1,
        /// The maximum TTL of a key's lease.
        max_ttl: Seconds = 2,
    }
    flatten {
        access: Access = 3,
    }
}

impl Config for EngineConfig {
    fn access(&mut self) -> &mut Access {
        &mut self.access
    }
}

async fn read_config(cx: Context<'_>) -> Result<Json<View<EngineConfig>>, EngineError> {
    let Json(config) = read_row(cx).await?;
    Ok(Json(View::of(&config).without(&KEY_FIELDS).without_empty(&["custom_endpoint"])))
}

async fn write_config(mut cx: Context<'_>, body: ConfigRequest) -> Result<Response, EngineError> {
    let old: EngineConfig = cx.load(ROW)?.unwrap_or_default();
    let mut config = old.clone();
    config.update(body)?;
    let response = config.access.accept(&mut cx, &old.access).await?;
    cx.store(ROW, &config).map(|()| response)
}

const TOKEN: &str = "Generate an OAuth 2.0 access token.";
const KEY: &str = "Generate a service account key.";

const COVERAGE: Coverage = Coverage {
    trash: Claim::HOOK,
    restore: Claim::HOOK,
    promotion: Claim::HOOK,
    history: Claim::HOOK,
    sync: Claim::NotApplicable("each request creates a token or a key"),
    pause: Claim::HOOK,
    password_check: Claim::Manual("test the credentials of plugins and clouds by hand"),
    managed_keys: NO_MANAGED_KEYS,
};

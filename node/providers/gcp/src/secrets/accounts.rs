//! Rolesets, which own a service account, and static accounts, which use an existing one.

use conclave_mount::{Context, EngineError, Hint, Json, Response, Storage, UndoneChanges};
use conclave_provider::{
    List, Secret, Setting, View, existing, read_row, require, settings, warned,
};
use serde_json::json;

use super::bindings::Bindings;
use super::policy::Resource;
use super::{EngineConfig, rollout};
use crate::access::connect;
use crate::client::{Endpoints, account_path};
use crate::keys::{self, PublicKey};

settings! {
    pub(crate) struct Account, AccountRequest {
        /// `access_token`, the default, or `service_account_key`. It cannot be changed.
        #[schemars(transform = Hint::OneOf(&["access_token", "service_account_key"]))]
        secret_type: String = 1,
        /// The project of a roleset's service account. It cannot be changed.
        project: String = 2,
        /// The existing service account of a static account. It cannot be changed.
        service_account_email: String = 3,
        /// `resource "<name>" { roles = [...] }` blocks in HCL or JSON, optionally in base64.
        #[schemars(transform = Hint::Multiline)]
        bindings: Bindings = 4,
        /// The OAuth scopes of access tokens.
        token_scopes: List = 5,
    }
    state {
        service_account_project: String = 6,
        /// Empty until the service account exists. An imported account may have its email here.
        #[serde(skip)]
        unique_id: String = 7,
        /// The key that access tokens are requested with.
        #[serde(skip)]
        public_key: PublicKey = 8,
        #[serde(skip)]
        private_key: Secret = 9,
        /// Those of `bindings` that a static account already had when they were written.
        #[serde(skip)]
        prior_bindings: Bindings = 10,
        /// The wall time at which its key or its service account was last replaced, or 0.
        #[serde(skip)]
        rotated_ms: u64 = 11,
    }
}

pub(crate) async fn read(cx: Context<'_>) -> Result<Json<View<Account>>, EngineError> {
    let Json(account) = read_row(cx).await?;
    Ok(Json(View::of(&account).without_empty(&["bindings", "project", "token_scopes"])))
}

pub(crate) async fn write(
    mut cx: Context<'_>,
    body: AccountRequest,
) -> Result<Response, EngineError> {
    let row = row(&cx);
    let old = cx.load::<Account>(&row)?;
    let new = || Account { secret_type: "access_token".into(), ..Account::default() };
    let mut account = old.clone().unwrap_or_else(new);
    account.update(body)?;
    account.check(row.starts_with("roleset/"), old.as_ref())?;
    let client = connect::<EngineConfig>(&mut cx).await?;
    if account.is_roleset() && old.as_ref().is_none_or(|old| old.bindings != account.bindings) {
        account.plan_service_account(&mut cx).await?;
    } else if old.is_none() {
        let found = client.service_account(&account.service_account_email).await?;
        (account.service_account_email, account.unique_id) = (found.email, found.unique_id);
        account.service_account_project = found.project_id;
        account.plan_key(&mut cx).await?;
    }
    account.prior_bindings.0.clear();
    for (name, roles) in &account.bindings.0 {
        // This also refuses a policy that cannot be read, and so could not be cleaned up.
        let email = &account.service_account_email;
        let held = Resource::parse(name)?.held_roles(&client, email, roles).await?;
        if !account.is_roleset() {
            account.prior_bindings.0.insert(name.clone(), List(held));
        }
    }
    let has_unused_scopes = !account.issues_tokens() && !account.token_scopes.is_empty();
    rollout::begin(&mut cx, &row, Some(account))?;
    let unused = "'token_scopes' has no effect for secret_type service_account_key";
    Ok(warned(has_unused_scopes.then(|| unused.to_owned())))
}

pub(crate) async fn rotate(mut cx: Context<'_>) -> Result<(), EngineError> {
    let row = row(&cx);
    let mut account: Account = existing(&mut cx, &row)?;
    account.plan_service_account(&mut cx).await?;
    rollout::begin(&mut cx, &row, Some(account))
}

pub(crate) async fn rotate_key(mut cx: Context<'_>) -> Result<(), EngineError> {
    let row = row(&cx);
    let mut account: Account = existing(&mut cx, &row)?;
    require!(account.issues_tokens(), "only secret_type access_token has a key to rotate");
    account.plan_key(&mut cx).await?;
    rollout::begin(&mut cx, &row, Some(account))
}

pub(crate) async fn delete(mut cx: Context<'_>) -> Result<(), EngineError> {
    let row = row(&cx);
    rollout::begin(&mut cx, &row, None)
}

/// Reports the accounts whose key or service account was replaced after a backup. The ones in the
/// backup have been deleted in Google Cloud.
pub(crate) fn undone(
    storage: &mut dyn Storage,
    undone: &mut UndoneChanges,
) -> Result<(), EngineError> {
    ["roleset", "static-account"].into_iter().try_for_each(|directory| {
        UndoneChanges::each_row(storage, directory, |name, account: Account| {
            undone.add_rotation(&format!("{directory}/{name}"), account.rotated_ms);
        })
    })
}

/// The row that the request's path refers to. The paths `key/` and `token/` refer to rolesets.
pub(crate) fn row(cx: &Context<'_>) -> String {
    let is_static = cx.request.path.starts_with("static-account/");
    format!("{}/{}", if is_static { "static-account" } else { "roleset" }, cx.param("name"))
}

impl Account {
    pub(crate) fn is_roleset(&self) -> bool {
        !self.project.is_empty()
    }

    pub(crate) fn issues_tokens(&self) -> bool {
        self.secret_type == "access_token"
    }

    pub(crate) fn path(&self) -> String {
        account_path(&self.service_account_project, &self.service_account_email)
    }

    /// What to undo if this version never becomes current.
    pub(crate) fn without_prior_bindings(mut self) -> Self {
        for (name, List(roles)) in &mut self.bindings.0 {
            if let Some(prior) = self.prior_bindings.0.get(name) {
                roles.retain(|role| !prior.has(role));
            }
        }
        self
    }

    /// A JSON key file as Google's libraries read it.
    pub(crate) fn key_file(&self, endpoints: &Endpoints, id: &str, private_key: &str) -> String {
        let file = json!({
            "type": "service_account",
            "project_id": self.service_account_project,
            "private_key_id": id,
            "private_key": private_key,
            "client_email": self.service_account_email,
            "client_id": self.unique_id,
            "auth_uri": "https://accounts.google.com/o/oauth2/auth",
            "token_uri": endpoints.url("oauth2", "token"),
            "universe_domain": endpoints.domain,
        });
        file.to_string()
    }

    pub(crate) fn check_type(&self) -> Result<(), EngineError> {
        require!(
            self.issues_tokens() || self.secret_type == "service_account_key",
            "'secret_type' must be access_token or service_account_key"
        );
        Ok(())
    }

    pub(crate) fn check(&self, is_roleset: bool, old: Option<&Self>) -> Result<(), EngineError> {
        self.check_type()?;
        require!(
            !self.issues_tokens() || !self.token_scopes.is_empty(),
            "'token_scopes' is required"
        );
        require!(!is_roleset || !self.bindings.0.is_empty(), "'bindings' is required");
        let email = &self.service_account_email;
        if let Some(old) = old {
            require!(old.secret_type == self.secret_type, "'secret_type' cannot be changed");
            require!(old.project == self.project, "'project' cannot be changed");
            require!(
                old.service_account_email == *email,
                "'service_account_email' cannot be changed"
            );
        } else {
            require!(
                is_roleset == self.is_roleset() && is_roleset == email.is_empty(),
                "a roleset takes 'project', and a static account takes 'service_account_email'"
            );
            require!(self.project.parse::<u64>().is_err(), "'project' must be an ID, not a number");
        }
        Ok(())
    }

    /// An account ID has at most 30 lower-case letters, digits and hyphens.
    async fn plan_service_account(&mut self, cx: &mut Context<'_>) -> Result<(), EngineError> {
        let name =
            cx.param("name").to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        let id = format!("vault{name:.14}-{}", hex::encode(cx.random::<5>()));
        // The accounts of the project `example.com:app` are in `app.example.com`.
        let domain = Vec::from_iter(self.project.rsplit(':')).join(".");
        self.service_account_email = format!("{id}@{domain}.iam.gserviceaccount.com");
        self.service_account_project.clone_from(&self.project);
        self.unique_id.clear();
        self.plan_key(cx).await
    }

    pub(super) async fn plan_key(&mut self, cx: &mut Context<'_>) -> Result<(), EngineError> {
        if self.issues_tokens() {
            (self.public_key, self.private_key) = keys::generate(cx, self.path()).await?;
        }
        Ok(())
    }
}

//! The token, secrets and leases of one run.

use std::collections::BTreeMap;

use conclave_sdk::{Client, Hold, Keeper, Login, Mount, Operation, Token};
use serde_json::{Map, Value, json};
use tokio::task::JoinSet;

use super::reference::{Delivery, Reference};
use crate::commands::references::{read_failure, require_kv};
use crate::terminal::warn;
use crate::{Failure, numbers};

pub(super) struct Secrets {
    pub(super) client: Client,
    pub(super) token: Option<String>,
    /// Whether the token was created for this run and can be revoked.
    owns_token: bool,
    renews_token: bool,
    mounts: Vec<Mount>,
    /// By API path and query, so that all fields of a dynamic secret come from one lease.
    fields: BTreeMap<(String, BTreeMap<String, String>), Secret>,
    leases: Vec<String>,
    renewals: JoinSet<()>,
}

struct Secret {
    fields: Map<String, Value>,
    is_kv: bool,
}

impl Secrets {
    pub(super) fn new(client: Client, token: Option<String>) -> Self {
        let (mounts, fields, leases, renewals) = Default::default();
        Self {
            client,
            token,
            owns_token: false,
            renews_token: false,
            mounts,
            fields,
            leases,
            renewals,
        }
    }

    pub(super) async fn log_in(&mut self, login: Option<Login>) -> Result<(), Failure> {
        let Some(mut login) = login else { return Ok(()) };
        let auth =
            self.client.login(&mut login).await.map_err(|error| failed("logging in", error))?;
        self.owns_token = auth.is_new && !auth.accessor.is_empty();
        self.token = Some(auth.token.expose().to_owned());
        self.client = auth.client;
        Ok(())
    }

    /// Returns the fields of a secret, which is read at most once.
    pub(super) async fn read(
        &mut self,
        reference: &Reference,
    ) -> Result<&Map<String, Value>, Failure> {
        let Reference { path, query, .. } = reference;
        let has_token = self.token.is_some();
        let failed = |error| read_failure(path, has_token, error);
        let mount = self.mount_of(path).await.map_err(failed)?;
        if reference.delivery == Delivery::Default {
            require_kv(&mount, path)?;
        }
        let key = (mount.data_path(path), query.clone());
        if !self.fields.contains_key(&key) {
            let logical = self.client.logical();
            let response = logical
                .call_with_query(Operation::Read, &key.0, query, None)
                .await
                .map_err(failed)?;
            response.warnings.iter().for_each(|warning| warn(&format!("{path}: {warning}")));
            if let Ok(keeper) = self.client.keep(&response) {
                self.leases.push(response.lease_id.clone());
                self.renewals.spawn(renew(keeper, format!("the lease of {path}")));
                self.keep_token().await;
            }
            let data = numbers::parse(&response.data).unwrap_or_default();
            let fields = if mount.kv_version == Some(2) { &data["data"] } else { &data };
            let fields = fields.as_object().ok_or_else(|| Failure::no_value(path))?;
            self.fields.insert(
                key.clone(),
                Secret { fields: fields.clone(), is_kv: mount.kv_version.is_some() },
            );
        }
        Ok(&self.fields[&key].fields)
    }

    /// Makes the next read of a KV secret a request. Reading another secret could issue a credential.
    pub(super) fn forget_kv(&mut self) {
        self.fields.retain(|_, secret| !secret.is_kv);
    }

    pub(super) fn is_only_kv(&self) -> bool {
        self.fields.values().all(|secret| secret.is_kv)
    }

    /// Continues with this run's token on another client's nodes.
    pub(super) fn reconnect(&mut self, client: &Client) {
        if let Some(Ok(client)) = self.token.as_ref().map(|it| client.with_token(&Token::new(it))) {
            self.client = client;
        }
    }

    async fn mount_of(&mut self, path: &str) -> Result<Mount, conclave_sdk::Error> {
        if let Some(mount) = self.mounts.iter().find(|mount| path.starts_with(&mount.path)) {
            return Ok(mount.clone());
        }
        self.client.mount_of(path).await.inspect(|mount| self.mounts.push(mount.clone()))
    }

    /// Starts renewing the token, because a lease or the command depends on it.
    pub(super) async fn keep_token(&mut self) {
        if !std::mem::replace(&mut self.renews_token, true) {
            match self.client.keep_token().await {
                Ok(keeper) => _ = self.renewals.spawn(renew(keeper, "the token".into())),
                Err(error) => warn(&format!("the token will not be renewed: {error}")),
            }
        }
    }

    /// Revokes what this run created. A failure is a warning: the exit code is the command's.
    pub(super) async fn revoke(mut self) {
        self.renewals.shutdown().await;
        let mut failures = Vec::new();
        for id in &self.leases {
            if let Err(error) = self.client.revoke_lease(id).await {
                failures.push(format!("cannot revoke the lease {id}: {error}"));
            }
        }
        if self.owns_token {
            match self.client.write("auth/token/revoke-self", &json!({})).await {
                // The cluster revokes a token's leases with it.
                Ok(_) => failures.clear(),
                Err(error) => failures.push(format!("cannot revoke the token: {error}")),
            }
        }
        failures.iter().for_each(|failure| warn(failure));
    }
}

/// A running command cannot be given a replacement, so an expiry is only reported.
async fn renew(mut keeper: Keeper, what: String) {
    loop {
        if let Hold::Ended { why } = keeper.changed().await {
            return warn(&format!("{what} has expired: {why}"));
        }
    }
}

fn failed(action: &str, error: conclave_sdk::Error) -> Failure {
    match Failure::from(error) {
        Failure::Server(cause) => Failure::Server(format!("{action}: {cause}")),
        local => local,
    }
}

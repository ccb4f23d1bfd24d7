//! Workers that grant access in various ways and then revoke it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use conclave_testkit::Response;
use serde_json::{Value, json};

use super::history::{Grant, History};
use crate::http::NodeClient;
use crate::response::ResponseExt;
use crate::seed::Seed;
use crate::time;

pub(super) struct Worker {
    pub(super) number: usize,
    pub(super) nodes: Vec<NodeClient>,
    pub(super) root_token: String,
    pub(super) history: Arc<History>,
    pub(super) seed: Seed,
}

/// The request that revokes some grants.
struct Revocation {
    method: &'static str,
    path: String,
    body: Value,
    /// The token that authorizes the request.
    token: String,
    grants: Vec<Arc<Grant>>,
}

impl Worker {
    /// Grants and revokes until `stop` is set. Returns the number of scenarios that it set up.
    pub(super) async fn run(mut self, stop: Arc<AtomicBool>) -> usize {
        let mut created = 0;
        for round in 0.. {
            if stop.load(Ordering::Relaxed) {
                break;
            }
            // A scenario whose set-up fails is skipped.
            let revocation = self.set_up(round).await;
            time::sleep(time::paced(IN_USE, IN_USE_PACED)).await;
            if let Ok(revocation) = revocation {
                created += 1;
                self.revoke(revocation).await;
            }
        }
        created
    }

    async fn set_up(&mut self, round: usize) -> anyhow::Result<Revocation> {
        let name = format!("w{}r{round}", self.number);
        // Workers start at different kinds, so that a few rounds cover all of them.
        match (round + self.number * KINDS / super::WORKERS) % KINDS {
            0 => self.token(&name).await,
            1 => self.self_revocation(&name).await,
            2 => self.accessor(&name).await,
            3 => self.tree(&name).await,
            4 => self.orphan(&name).await,
            5 => self.policy(&name, true).await,
            6 => self.policy(&name, false).await,
            7 => self.mount(&name).await,
            8 => self.entity(&name, true).await,
            9 => self.entity(&name, false).await,
            10 => self.group(&name).await,
            _ => self.batch(&name).await,
        }
    }

    async fn token(&mut self, name: &str) -> anyhow::Result<Revocation> {
        let (token, _) = self.create(&self.root_token.clone(), &json!({})).await?;
        let grant = self.track(format!("{name}, revoked by its value"), &token);
        Ok(self.by_root("auth/token/revoke", json!({ "token": token }), vec![grant]))
    }

    async fn self_revocation(&mut self, name: &str) -> anyhow::Result<Revocation> {
        let (token, _) = self.create(&self.root_token.clone(), &json!({})).await?;
        let grants = vec![self.track(format!("{name}, revoked by itself"), &token)];
        let path = "auth/token/revoke-self".to_owned();
        Ok(Revocation { method: "POST", path, body: json!({}), token, grants })
    }

    async fn accessor(&mut self, name: &str) -> anyhow::Result<Revocation> {
        let (token, accessor) = self.create(&self.root_token.clone(), &json!({})).await?;
        let grant = self.track(format!("{name}, revoked by its accessor"), &token);
        let body = json!({ "accessor": accessor });
        Ok(self.by_root("auth/token/revoke-accessor", body, vec![grant]))
    }

    async fn tree(&mut self, name: &str) -> anyhow::Result<Revocation> {
        let (parent, accessor) = self.create(&self.root_token.clone(), &json!({})).await?;
        let mut grants = vec![self.track(format!("{name}, a parent"), &parent)];
        let mut previous = parent;
        for depth in 0..DEPTH {
            let (child, _) = self.create(&previous, &json!({})).await?;
            grants.push(self.track(format!("{name}, {depth} below a parent"), &child));
            previous = child;
        }
        Ok(self.by_root("auth/token/revoke-accessor", json!({ "accessor": accessor }), grants))
    }

    async fn orphan(&mut self, name: &str) -> anyhow::Result<Revocation> {
        let (parent, _) = self.create(&self.root_token.clone(), &json!({})).await?;
        let (child, _) = self.create(&parent, &json!({})).await?;
        self.history.add(&Grant::surviving(format!("{name}, an orphan"), SECRET, &child));
        let grant = self.track(format!("{name}, revoked without its children"), &parent);
        Ok(self.by_root("auth/token/revoke-orphan", json!({ "token": parent }), vec![grant]))
    }

    /// A policy is deleted, or replaced by a deny.
    async fn policy(&mut self, name: &str, deletes: bool) -> anyhow::Result<Revocation> {
        let path = format!("sys/policies/acl/{name}");
        let rule = format!("path \"{SECRET}\" {{ capabilities = [\"read\"] }}");
        let root = self.root_token.clone();
        self.request(&root, "POST", &path, &json!({ "policy": rule })).await?;
        let body = json!({"policies": [name], "no_default_policy": true, "no_parent": true});
        let (token, _) = self.create_with(&root, &body).await?;
        let grant = self.track(format!("{name}, a policy, deleted: {deletes}"), &token);
        let deny = json!({ "policy": rule.replace("read", "deny") });
        let (method, body) = if deletes { ("DELETE", Value::Null) } else { ("POST", deny) };
        Ok(Revocation { method, path, body, token: root, grants: vec![grant] })
    }

    async fn mount(&mut self, name: &str) -> anyhow::Result<Revocation> {
        let (root, path) = (self.root_token.clone(), format!("sys/mounts/{name}"));
        let body = json!({"type": "kv", "options": {"version": "2"}});
        self.request(&root, "POST", &path, &body).await?;
        self.request(&root, "POST", &format!("{name}/data/x"), &json!({"data": {"a": 1}})).await?;
        let grant = Grant::new(format!("{name}, a mount"), &format!("{name}/data/x"), &root);
        self.history.add(&grant);
        Ok(Revocation {
            method: "DELETE",
            path,
            body: Value::Null,
            token: root,
            grants: vec![grant],
        })
    }

    async fn batch(&mut self, name: &str) -> anyhow::Result<Revocation> {
        let (parent, _) = self.create(&self.root_token.clone(), &json!({})).await?;
        let (child, _) = self.create(&parent, &json!({"type": "batch"})).await?;
        let grants = vec![
            self.track(format!("{name}, the parent of a batch token"), &parent),
            self.track(format!("{name}, a batch token"), &child),
        ];
        Ok(self.by_root("auth/token/revoke", json!({ "token": parent }), grants))
    }

    /// A token's entity is deleted or disabled.
    async fn entity(&mut self, name: &str, deletes: bool) -> anyhow::Result<Revocation> {
        let (token, id) = self.entity_token(name, USER_POLICY).await?;
        let grants = vec![self.track(format!("{name}, an entity, deleted: {deletes}"), &token)];
        let (method, body) =
            if deletes { ("DELETE", Value::Null) } else { ("POST", json!({"disabled": true})) };
        let path = format!("identity/entity/id/{id}");
        Ok(Revocation { method, path, body, token: self.root_token.clone(), grants })
    }

    /// An entity is removed from the group that gave it access.
    async fn group(&mut self, name: &str) -> anyhow::Result<Revocation> {
        let (token, id) = self.entity_token(name, "default").await?;
        let path = format!("identity/group/name/{name}");
        let body = json!({"policies": [USER_POLICY], "member_entity_ids": [id]});
        self.request(&self.root_token.clone(), "POST", &path, &body).await?;
        let grants = vec![self.track(format!("{name}, a member of a group"), &token)];
        Ok(self.by_root(&path, json!({"member_entity_ids": []}), grants))
    }

    /// Creates a token with a new entity. Returns the token and the entity's ID.
    async fn entity_token(&mut self, name: &str, policy: &str) -> anyhow::Result<(String, String)> {
        let body = json!({"policies": [policy], "entity_alias": name});
        let path = format!("auth/token/create/{ENTITY_ROLE}");
        let created = self.request(&self.root_token.clone(), "POST", &path, &body).await?;
        Ok((created.string("/auth/client_token")?, created.string("/auth/entity_id")?))
    }

    fn by_root(&self, path: &str, body: Value, grants: Vec<Arc<Grant>>) -> Revocation {
        Revocation {
            method: "POST",
            path: path.to_owned(),
            body,
            token: self.root_token.clone(),
            grants,
        }
    }

    /// Makes the readers use this token on [`SECRET`].
    fn track(&self, what: String, token: &str) -> Arc<Grant> {
        let grant = Grant::new(what, SECRET, token);
        self.history.add(&grant);
        grant
    }

    async fn create(&mut self, parent: &str, settings: &Value) -> anyhow::Result<(String, String)> {
        let mut body = settings.clone();
        body["policies"] = json!([USER_POLICY]);
        self.create_with(parent, &body).await
    }

    /// Returns the new token and its accessor.
    async fn create_with(
        &mut self,
        parent: &str,
        body: &Value,
    ) -> anyhow::Result<(String, String)> {
        let created = self.request(parent, "POST", "auth/token/create", body).await?;
        Ok((created.string("/auth/client_token")?, created.string("/auth/accessor")?))
    }

    /// Sends one request to a random node. It must succeed.
    async fn request(
        &mut self,
        token: &str,
        method: &str,
        path: &str,
        body: &Value,
    ) -> anyhow::Result<Response> {
        let caller = self.seed.pick(&self.nodes).with_token(token);
        let call = caller.call_json(method, path, body);
        time::timeout(REQUEST_MAX, path, call).await??.check_ok(path)
    }

    async fn revoke(&mut self, revocation: Revocation) {
        let Revocation { method, path, body, token, grants } = revocation;
        match self.request(&token, method, &path, &body).await {
            Ok(_) => {
                grants.iter().for_each(|grant| grant.mark_revoked());
                self.history.acknowledged.fetch_add(grants.len(), Ordering::Relaxed);
            }
            Err(_) => {
                self.history.unknown.fetch_add(grants.len(), Ordering::Relaxed);
            }
        }
    }
}

/// The secret that the tokens may read.
pub(super) const SECRET: &str = "secret/data/kept";
/// The policy of all tokens, except those whose own policy or group is revoked.
pub(super) const USER_POLICY: &str = "revocation-user";
/// The token role that allows entity aliases.
pub(super) const ENTITY_ROLE: &str = "holders";
const KINDS: usize = 12;
const DEPTH: usize = 3;
/// How long the readers use a grant before it is revoked.
const IN_USE: Duration = Duration::from_millis(60);
const IN_USE_PACED: Duration = Duration::from_millis(300);
const REQUEST_MAX: Duration = Duration::from_secs(3);

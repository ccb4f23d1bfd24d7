//! The requests with which the suite uses each engine.
//!
//! Where a route needs a real server, the sample calls the engine's importer, which stores the same
//! rows. The tests of each engine's crate run those routes.

use std::sync::LazyLock;

use conclave_fakes::{SecretStore, Signer, Webhook};
use conclave_mount::Context;
use conclave_mount::testing::{Harness, block_on};
use conclave_provider::ImportedPassword;
use serde_json::{Value, json};

use super::hosts::{GOOGLE_ACCOUNT, GOOGLE_DOMAIN, WEBHOOK};
use super::site::{Importer, Site};

pub(super) struct Sample {
    /// Configures the mount as far as the objects need it.
    pub(super) setup: fn(&Site),
    /// Objects that can be read and deleted.
    pub(super) objects: Vec<Object>,
    /// The state on which something outside the cluster depends, such as a rotated password, each with
    /// the start of its name in the preview of a restore. A static role must be named `app`.
    pub(super) credentials: Vec<(&'static str, Store)>,
}

/// Creates a credential in round 1, and replaces it or adds another in round 2.
type Store = fn(&Site, u8);

pub(super) struct Object {
    /// The path that writes, reads and deletes it.
    pub(super) path: &'static str,
    /// Its path in the trash, among lost values and for a sync.
    pub(super) name: &'static str,
    pub(super) importer: Option<Importer>,
    body: Value,
    /// The path and the body of a write that completes it.
    next: Option<(&'static str, Value)>,
}

/// The sample of the engine with this [name](super::site::Subject::name).
pub(super) fn of(name: &str) -> Option<Sample> {
    name.strip_prefix("auth/").map_or_else(|| secrets_engine(name), auth_method)
}

fn secrets_engine(name: &str) -> Option<Sample> {
    Some(match name {
        "cubbyhole" | "kv-v1" => object("app", json!({"key": "value"})).into(),
        "kv-v2" => Object { name: "app", ..object("data/app", json!({"data": {"k": "v"}})) }.into(),
        #[cfg(feature = "aws")]
        "aws" => aws(),
        #[cfg(feature = "azure")]
        "azure" => azure(),
        "database" => database(),
        #[cfg(feature = "gcp")]
        "gcp" => google(),
        "kubernetes" => {
            let role = json!({"allowed_kubernetes_namespaces": "a", "service_account_name": "a"});
            object("roles/web", role).into()
        }
        "ldap" | "openldap" => ldap(),
        "pki" => pki(),
        "ssh" => ssh(),
        "totp" => Sample::from(object("keys/web", totp_key(0)))
            .credential("keys/app", |site, round| drop(site.post("keys/app", &totp_key(round)))),
        "transit" => transit(),
        "webhook" => webhook(),
        _ => return None,
    })
}

fn auth_method(name: &str) -> Option<Sample> {
    let role = |body| Sample::from(object("role/web", body));
    Some(match name {
        "approle" => role(json!({"token_ttl": "1h"})),
        "aws" => role(json!({"auth_type": "ec2", "bound_account_id": "123456789012"}))
            .credential("config", |site, round| aws_root(site, "config/client", round)),
        "azure" => role(json!({"bound_group_ids": "ops"})).credential("config", azure_root),
        "cert" => object("certs/web", json!({"certificate": ca_certificate()})).into(),
        "gcp" => role(json!({"type": "iam", "bound_service_accounts": GOOGLE_ACCOUNT}))
            .credential("config", google_root),
        "github" => object("map/teams/web", json!({"value": "web"})).into(),
        "jwt" | "oidc" => {
            role(json!({"role_type": "jwt", "user_claim": "a", "bound_subject": "a"}))
        }
        "kubernetes" => role(
            json!({"bound_service_account_names": "a", "bound_service_account_namespaces": "a"}),
        ),
        "ldap" => Sample::from(object("groups/web", json!({"policies": "web"})))
            .and(object("users/ada", json!({"groups": "web"})))
            .credential("config", ldap_root),
        "userpass" => object("users/ada", json!({"password_hash": BCRYPT_HASH})).into(),
        _ => return None,
    })
}

#[cfg(feature = "aws")]
fn aws() -> Sample {
    let role = json!({"credential_type": "iam_user", "policy_arns": "arn:aws:iam::1:policy/web"});
    Sample::from(object("roles/web", role))
        .with_setup(|site| aws_root(site, "config/root", 0))
        .credential("config", |site, round| aws_root(site, "config/root", round))
        .credential("static-roles/app", |site, round| {
            let role = json!({"username": "app", "rotation_period": "24h"});
            let key = (format!("AKIA{round}"), conclave_provider::Secret(secret(round)));
            site.import("static-roles/app", &role, |cx| {
                // The importer refuses a user that a role manages already.
                cx.delete("static-users/app")?;
                conclave_aws::import::static_role(cx, "AIDA", Some(&key), 0)
            });
        })
}

fn aws_root(site: &Site, path: &str, round: u8) {
    let config = json!({
        "access_key": format!("AKIA{round}"), "secret_key": secret(round),
        "iam_endpoint": "https://aws.test", "sts_endpoint": "https://aws.test",
    });
    site.post(path, &config);
}

#[cfg(feature = "azure")]
fn azure() -> Sample {
    let mut role = object("roles/web", json!({"application_object_id": "1"}));
    role.importer = Some(|cx| conclave_azure::import::role(cx, None));
    Sample::from(role).credential("config", azure_root)
}

/// Azure's addresses are not a setting, so no job may run after this.
fn azure_root(site: &Site, round: u8) {
    let config = json!({
        "subscription_id": "shop", "tenant_id": "shop", "resource": "https://azure.test",
        "client_id": "root", "client_secret": secret(round),
    });
    site.post("config", &config);
}

fn database() -> Sample {
    fn static_role(round: u8) -> Value {
        json!({"db_name": "main", "username": format!("user{round}"), "rotation_period": "24h",
            "skip_import_rotation": true, "password": secret(round)})
    }
    fn connection() -> Value {
        json!({
            "plugin_name": "postgresql-database-plugin", "allowed_roles": "*",
            "connection_url": "postgres://{{username}}:{{password}}@database.test/shop",
            "username": "admin", "password": secret(0), "verify_connection": false,
        })
    }
    Sample::from(object("roles/web", json!({"db_name": "main", "creation_statements": "SELECT 1"})))
        .and(object("static-roles/batch", static_role(0)))
        .and(object("config/other", connection()))
        .with_setup(|site| drop(site.post("config/main", &connection())))
        .credential("static-roles/app", |site, round| {
            site.import("static-roles/app", &static_role(1), |cx| {
                let password = rotated(cx, round);
                conclave_database::import::static_role(cx, "app", &password).map(drop)
            });
        })
}

#[cfg(feature = "gcp")]
fn google() -> Sample {
    fn account() -> Value {
        json!({"service_account_email": GOOGLE_ACCOUNT, "token_scopes": "read"})
    }
    Sample::from(object("impersonated-account/web", account()))
        .with_setup(|site| google_root(site, 0))
        .credential("config", google_root)
        .credential("static-account/app", |site, round| match round {
            1 => drop(site.post("static-account/app", &account())),
            _ => drop(site.post("static-account/app/rotate-key", &json!({}))),
        })
}

fn google_root(site: &Site, round: u8) {
    static PRIVATE_KEY: LazyLock<String> = LazyLock::new(|| Signer::default().private_pem());
    let file = json!({
        "type": "service_account", "project_id": "shop", "client_email": "root@shop.test",
        "private_key_id": secret(round), "private_key": *PRIVATE_KEY,
        "token_uri": format!("https://{GOOGLE_DOMAIN}/token"), "universe_domain": GOOGLE_DOMAIN,
    });
    site.post("config", &json!({"credentials": file.to_string()}));
}

fn ldap() -> Sample {
    let role = json!({
        "creation_ldif": "dn: cn={{.Username}}\nobjectClass: person",
        "deletion_ldif": "dn: cn={{.Username}}\nchangetype: delete",
    });
    Sample::from(object("role/web", role))
        .with_setup(|site| ldap_root(site, 0))
        .credential("config", ldap_root)
        .credential("static-role/app", |site, round| {
            // The importer refuses an account that a role manages already.
            site.delete("static-role/app");
            let role = json!({"username": "app", "rotation_period": "24h"});
            site.import("static-role/app", &role, |cx| {
                let password = rotated(cx, round);
                conclave_ldap::import::static_role(cx, &password)
            });
        })
}

fn ldap_root(site: &Site, round: u8) {
    let config = json!({
        "url": "ldap://directory.test", "userdn": "ou=users",
        "binddn": "cn=admin", "bindpass": secret(round),
    });
    site.post("config", &config);
}

fn pki() -> Sample {
    fn role() -> Value {
        json!({"allow_any_name": true, "key_type": "ec", "ttl": "1h"})
    }
    Sample::from(object("roles/web", role()))
        .credential("key/", |site, _| drop(site.post("root/generate/internal", &root_ca())))
        .credential("cert/", |site, _| {
            site.post("roles/app", &role());
            let issued = site.post("issue/app", &json!({"common_name": "app.test"}));
            site.post("revoke", &json!({"serial_number": issued["serial_number"]}));
        })
}

fn root_ca() -> Value {
    json!({"common_name": "root", "key_type": "ec", "ttl": "24h"})
}

fn ca_certificate() -> Value {
    let mut pki = Harness::new(conclave_pki::engine());
    block_on(pki.write("root/generate/internal", &root_ca())).unwrap()["certificate"].take()
}

fn ssh() -> Sample {
    fn generate(site: &Site, path: &str) {
        site.post(path, &json!({"key_type": "ed25519"}));
    }
    Sample::from(object("roles/web", json!({"key_type": "ca", "allow_user_certificates": true})))
        .credential("config/ca", |site, _| {
            site.delete("config/ca");
            generate(site, "config/ca");
        })
        .credential("issuer/ca2", |site, round| {
            generate(site, &format!("issuers/import/ca{round}"))
        })
}

fn totp_key(round: u8) -> Value {
    json!({"key": format!("GEZDGNBVGY3TQOJ{}", round + 2)})
}

fn transit() -> Sample {
    let key =
        object("keys/web", json!({})).then("keys/web/config", json!({"deletion_allowed": true}));
    Sample::from(key).credential("keys/app v2", |site, round| {
        site.post(if round == 1 { "keys/app" } else { "keys/app/rotate" }, &json!({}));
    })
}

fn webhook() -> Sample {
    fn static_role(username: &str) -> Value {
        json!({"username": username, "rotation_period": "24h"})
    }
    Sample::from(object("roles/web", json!({"ttl": "1h"})))
        .and(object("static-roles/batch", static_role("batch")))
        .with_setup(|site| drop(site.post("config", &Webhook::default().settings(WEBHOOK))))
        .credential("static-roles/app", |site, round| match round {
            1 => drop(site.post("static-roles/app", &static_role("app"))),
            _ => drop(site.post("rotate-role/app", &json!({}))),
        })
}

fn secret(round: u8) -> String {
    format!("secret-{round}")
}

/// A password that a rotation has just set.
fn rotated(cx: &Context<'_>, round: u8) -> ImportedPassword {
    let mut password = ImportedPassword::default();
    (password.current, password.rotated_ms) = (secret(round), cx.wall_time_ms());
    password
}

fn object(path: &'static str, body: Value) -> Object {
    Object { path, name: path, importer: None, body, next: None }
}

impl Object {
    /// Creates it, and returns what a read shows.
    pub(super) fn create(&self, site: &Site) -> Value {
        match self.importer {
            Some(importer) => site.import(self.path, &self.body, importer),
            None => drop(site.post(self.path, &self.body)),
        }
        if let Some((path, body)) = &self.next {
            site.post(path, body);
        }
        let shown = site.shown(self.path);
        assert!(shown.is_object(), "{} cannot be read", self.path);
        shown
    }

    /// Adds a second write to its creation.
    fn then(self, path: &'static str, body: Value) -> Self {
        Self { next: Some((path, body)), ..self }
    }
}

impl From<Object> for Sample {
    fn from(object: Object) -> Self {
        Self { setup: |_| {}, objects: vec![object], credentials: Vec::new() }
    }
}

impl Sample {
    /// Runs the first round of every credential.
    pub(super) fn store_credentials(&self, site: &Site) {
        self.credentials.iter().for_each(|(_, store)| store(site, 1));
    }

    fn with_setup(self, setup: fn(&Site)) -> Self {
        Self { setup, ..self }
    }

    fn and(mut self, object: Object) -> Self {
        self.objects.push(object);
        self
    }

    fn credential(mut self, name: &'static str, store: Store) -> Self {
        self.credentials.push((name, store));
        self
    }
}

/// Saves the time that hashing a password takes.
const BCRYPT_HASH: &str = "$2a$10$N9qo8uLOickgx2ZMRZoMyeIjZAgcfl7p92ldGxad68LJZdL17lhWy";

//! Identity tokens and the OIDC provider. These JSON records are in each `identity/` mount:
//!
//! ```text
//! oidc_tokens/config/                              the issuer; the key does end in a slash
//! oidc_tokens/named_keys/<name>                    two private keys, and the IDs of all pairs
//! oidc_tokens/public_keys/<id>
//! oidc_tokens/roles/<name>
//! oidc_provider/{assignment,scope,client,provider}/<name>
//! ```

use conclave_jose::Algorithm;
use conclave_mount::Operation;
use conclave_oidc::import::{self, Key};
use serde_json::{Value, json};

use super::{jwk, report};
use crate::namespace::renamed;
use crate::{Error, Fields, Namespace, Result, Rule};

pub(super) fn import(namespace: &Namespace) -> Result {
    let oidc = Oidc { namespace };
    let source = &namespace.identity;
    let mut has_issuer = false;
    source.one("oidc_tokens/config/", |config| {
        source.report_as("oidc/config");
        has_issuer = oidc.issuer(None, config)?;
        Ok(())
    })?;
    oidc.each("oidc_tokens/named_keys/", "key", Oidc::key)?;
    source.discard(PUBLIC_KEYS, "expired OIDC public keys");
    oidc.each(ROLES, "role", Oidc::role)?;
    source.discard("oidc_provider/assignment/allow_all", "built-in OIDC assignments");
    oidc.each("oidc_provider/assignment/", "assignment", |oidc, name, assignment| {
        oidc.write("assignment", name, &assignment.body(ASSIGNMENT)?)
    })?;
    oidc.each("oidc_provider/scope/", "scope", |oidc, name, scope| {
        oidc.write("scope", name, &scope.body(SCOPE)?)
    })?;
    oidc.each(CLIENTS, "client", Oidc::client)?;
    let mut lacks_issuer = false;
    oidc.each("oidc_provider/provider/", "provider", |oidc, name, provider| {
        let is_used = provider.is_set("allowed_client_ids");
        lacks_issuer |= !oidc.provider(name, provider)? && is_used;
        Ok(())
    })?;
    let exists = |directory| source.keys(directory).next().is_some();
    let vault_address = namespace.target.vault.api_addr.clone();
    let whose = if vault_address.is_some() { "Vault's" } else { "this node's" };
    if (exists(ROLES) && !has_issuer) || (exists(CLIENTS) && lacks_issuer) {
        let origin = vault_address.unwrap_or_else(|| namespace.kernel().operator.api_addr());
        let message = format!(
            "tokens without a configured issuer name {origin}, which is {whose} api_addr and does \
             not follow later changes of it; if relying parties expect another address, run \
             `conclave write identity/oidc/config issuer=ADDRESS`, and set issuer on each provider"
        );
        namespace.transact(move |_, tx, _| import::default_issuer(tx, &origin))?;
        report(namespace, "oidc/config", &message)?;
    }
    Ok(())
}

struct Oidc<'a> {
    namespace: &'a Namespace,
}

impl Oidc<'_> {
    fn each(
        &self,
        directory: &str,
        kind: &str,
        mut import: impl FnMut(&Self, &str, &Fields) -> Result,
    ) -> Result {
        let source = &self.namespace.identity;
        source.each(directory, |name, record| {
            source.report_as(&format!("oidc/{kind}/{name}"));
            import(self, name, record)
        })
    }

    fn write(&self, kind: &str, name: &str, body: &Value) -> Result {
        self.namespace.write_object(&format!("identity/oidc/{kind}/{name}"), body)
    }

    /// The new name of a key or client. Relying parties know only their IDs.
    fn rename(&self, name: &str) -> String {
        let stored = stored_name(name);
        if stored != name {
            let message = format!("now named {stored}, because Conclave refuses its name");
            self.namespace.identity.note(&message);
        }
        stored
    }

    /// Returns whether the record has an issuer.
    fn issuer(&self, provider: Option<&str>, record: &Fields) -> Result<bool> {
        let (provider, issuer) = (provider.map(str::to_owned), record.text("issuer")?);
        if issuer.is_empty() {
            return Ok(false);
        }
        self.namespace
            .transact(move |_, tx, _| import::issuer(tx, provider.as_deref(), &issuer))?;
        Ok(true)
    }

    /// The settings are kept even if the pairs are not, because the built-in key allows all clients.
    fn key(&self, name: &str, record: &Fields) -> Result {
        let mut key = Key::default();
        let algorithm = Algorithm::named(&record.text("signing_algorithm")?);
        key.algorithm = algorithm.ok_or_else(|| record.malformed("signing_algorithm"))?;
        key.rotation_period_ms = record.duration_ms("rotation_period")?;
        key.verification_ttl_ms = record.duration_ms("verification_ttl")?;
        key.allowed_client_ids = record.get("allowed_client_ids")?;
        key.next_rotation_ms = record.time_ms("next_rotation")?;
        let pairs = self.add_pairs(&mut key, record);
        let name = self.rename(name);
        if self.namespace.transact(move |_, tx, _| import::key(tx, &name, &key))? > 0 {
            self.namespace.identity.note(TOO_MANY_RETIRED);
        }
        pairs.map_err(|error| match error {
            Error::Failed(cause) => Error::failed(format!(
                "imported without all of its pairs: {cause}; have relying parties reload the keys"
            )),
            other => other,
        })
    }

    fn add_pairs(&self, key: &mut Key, record: &Fields) -> Result {
        let (source, now_ms) = (&self.namespace.identity, self.namespace.now_ms());
        // Vault generates the default key's pairs on first use. Before 1.9, it had no next pair.
        let signing: Option<Value> = record.optional("signing_key")?;
        let next: Option<Value> = record.optional("next_signing_key")?;
        for entry in record.objects("key_ring")? {
            let id = entry.text("key_id")?;
            let expires_ms = match entry.time_ms("expire_at")? {
                0 => now_ms.saturating_add(key.verification_ttl_ms),
                expires_ms => expires_ms,
            };
            if expires_ms > now_ms
                && let Some(public) = source.get_raw(&format!("{PUBLIC_KEYS}{id}"))?
                && signing.iter().chain(&next).all(|current| current["kid"] != id)
            {
                let public = serde_json::from_slice(&public).unwrap_or_default();
                key.retired.push((jwk::public(&public)?, expires_ms));
            }
        }
        key.signing = signing.as_ref().map(jwk::private).transpose()?;
        key.next = next.as_ref().map(jwk::private).transpose()?;
        Ok(())
    }

    fn role(&self, name: &str, role: &Fields) -> Result {
        let mut body = role.body(ROLE)?;
        self.fit_to_key(&mut body, "ttl")?;
        self.write("role", name, &body)
    }

    /// Makes a role or client refer to its imported key, or else to one that signs for nobody.
    fn fit_to_key(&self, body: &mut Value, field: &str) -> Result {
        let name = stored_name(body["key"].as_str().unwrap_or_default());
        let path = format!("identity/oidc/key/{name}");
        let read = || self.namespace.request(Operation::Read, &path, &Value::Null);
        let mut key = match read() {
            Err(Error::Failed(_)) => {
                self.namespace.write(&path, &json!({"allowed_client_ids": []}))?;
                self.namespace.identity.fail_at(&format!("oidc/key/{name}"), NEW_KEY);
                read()?
            }
            key => key?,
        };
        body["key"] = name.into();
        // Old releases stored a TTL above the key's `verification_ttl`, and capped it in each token.
        if body[field].as_u64() > key["verification_ttl"].as_u64() {
            body[field] = key["verification_ttl"].take();
        }
        Ok(())
    }

    fn client(&self, name: &str, client: &Fields) -> Result {
        // OpenBao can turn off the one flow that Conclave has.
        if client.optional("authorization_code")? == Some(false) {
            return Err(Error::manual(
                "not imported, because Conclave has only the authorization code flow; give the \
                 application an identity token role instead",
            ));
        }
        let mut body = client.body(CLIENT)?;
        body["client_type"] = match client.get("type")? {
            0_u8 => json!("confidential"),
            1 => json!("public"),
            _ => return Err(client.malformed("type")),
        };
        let (id, secret) = (client.text("client_id")?, client.text("client_secret")?);
        // With either value, a token has expired when it is issued.
        for field in ["id_token_ttl", "access_token_ttl"] {
            if body[field].as_i64().is_some_and(i64::is_negative) {
                body[field] = 0.into();
                let message =
                    format!("imported with 0 for its negative {field}; write a valid one");
                self.namespace.identity.note(&message);
            }
        }
        self.fit_to_key(&mut body, "id_token_ttl")?;
        let name = self.rename(name);
        self.write("client", &name, &body)?;
        let stored_name = name.clone();
        let replaced = (self.namespace)
            .transact(move |_, tx, _| import::client_credentials(tx, &stored_name, &id, &secret));
        if replaced.is_err() {
            let path = format!("identity/oidc/client/{name}");
            self.namespace.request(Operation::Delete, &path, &Value::Null)?;
        }
        replaced
    }

    /// Returns whether the provider has an issuer. The clients are written first, so that the
    /// built-in provider, which allows all of them, is restricted even if a scope is missing.
    fn provider(&self, name: &str, provider: &Fields) -> Result<bool> {
        self.write("provider", name, &provider.body(&[Rule::Lists(&["allowed_client_ids"])])?)?;
        let has_issuer = self.issuer(Some(name), provider)?;
        self.write("provider", name, &provider.body(&[Rule::Lists(&["scopes_supported"])])?)?;
        Ok(has_issuer)
    }
}

fn stored_name(name: &str) -> String {
    if import::is_name(name) { name.to_owned() } else { renamed(name) }
}

const PUBLIC_KEYS: &str = "oidc_tokens/public_keys/";
const ROLES: &str = "oidc_tokens/roles/";
const CLIENTS: &str = "oidc_provider/client/";

const ROLE: &[Rule] =
    &[Rule::Same(&["key", "template", "client_id"]), Rule::Nanoseconds(&["token_ttl -> ttl"])];
const ASSIGNMENT: &[Rule] = &[Rule::Lists(&["entity_ids", "group_ids"])];
const SCOPE: &[Rule] = &[Rule::Same(&["template", "description"])];
const CLIENT: &[Rule] = &[
    Rule::Same(&["key"]),
    Rule::Lists(&["redirect_uris", "assignments"]),
    Rule::Nanoseconds(&["id_token_ttl", "access_token_ttl"]),
    Rule::Ignored(&["name", "namespace_id"]),
];

const NEW_KEY: &str = "replaced by a new key, so that its roles and clients keep their IDs and \
    secrets; they get no tokens until you write its allowed_client_ids";
const TOO_MANY_RETIRED: &str = "only the 255 retired pairs that expire last are imported; tokens of \
    older pairs cannot be verified";

//! Logins and token renewals.

use std::collections::BTreeSet;
use std::sync::Arc;

use conclave_mount::{
    Context, EngineError, ErrorCode, IssuedLogin, Login, Renewal, Request, Storage,
};
use conclave_x509::path::{Budget, Link, describe};
use conclave_x509::{Certificate, Hash};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use crate::chain::{Paths, Verdict};
use crate::roles::{self, METADATA_KEY, Role};
use crate::{budget, config, constraints, invalid, names, ocsp};

const INTERMEDIATES_MAX: usize = 8;
/// The most causes that the log names for one refusal. Each role can have its own.
const CAUSES_MAX: usize = 16;
/// Clients such as Ansible match this text.
const REFUSAL: &str = "failed to match all constraints for this login certificate";
const NO_ROLE: &str = "no role accepts it; the server's log has the cause";
const REVOKED: &str = "the client certificate or its issuer is revoked";

#[derive(Deserialize, JsonSchema)]
pub(crate) struct LoginRequest {
    /// The role to use. Defaults to the first role, by name, that accepts the certificate.
    name: Option<String>,
}

/// The certificates that the client sent.
struct Presented {
    leaf: Certificate,
    intermediates: Vec<Certificate>,
    /// Why some of them cannot be used.
    faults: BTreeSet<String>,
}

pub(crate) async fn login(mut cx: Context<'_>, body: LoginRequest) -> Result<Login, EngineError> {
    let (config, presented) = (config::load(&mut cx)?, Presented::read(&cx)?);
    let candidates = match body.role() {
        Some(name) => vec![name],
        None => names(&mut cx, "certs")?,
    };
    let (name, role) = match presented.find_role(&mut cx, candidates).await {
        Err(error) if config.enable_metadata_on_failures() => {
            let metadata = constraints::metadata(&presented.leaf, &[]);
            return Err(error.with_data(json!({"metadata": metadata}).to_string().into()));
        }
        found => found?,
    };
    let role = &role.record;
    let alias = constraints::alias(role, &presented.leaf).ok_or_else(|| {
        EngineError::invalid(
            "the client certificate has no common name; to identify it by another name, set the \
             role's 'allowed_uri_sans', 'allowed_dns_sans' or 'allowed_email_sans'",
        )
    })?;
    let mut metadata = constraints::metadata(&presented.leaf, &role.allowed_metadata_extensions);
    metadata.insert(METADATA_KEY.into(), name);
    let mut alias_metadata = role.alias_metadata.clone();
    if config.enable_identity_alias_metadata() {
        alias_metadata.extend(metadata.clone());
    }
    cx.set_alias_metadata(alias_metadata);
    cx.set_alias_custom_metadata(role.alias_metadata.clone());
    cx.keep_with_token(presented.fingerprint());
    let login = role.token.login(&alias, metadata, cx.request.caller.address)?;
    Ok(Login { display_name: role.display_name.clone(), ..login })
}

/// A renewal needs the login's own certificate, which the role must still accept.
pub(crate) async fn renew(
    mut cx: Context<'_>,
    login: &IssuedLogin,
) -> Result<Renewal, EngineError> {
    let name = login.metadata.get(METADATA_KEY).cloned().unwrap_or_default();
    let role = roles::load(&mut cx, &name)?
        .ok_or_else(|| EngineError::invalid("the token's role was deleted"))?;
    if !config::load(&mut cx)?.disable_binding() {
        let presented = Presented::read(&cx)?;
        if !presented.was_used_for(login) {
            return Err(EngineError::new(
                ErrorCode::PermissionDenied,
                "the token was issued for another client certificate",
            ));
        }
        presented.find_role(&mut cx, vec![name]).await?;
    }
    Ok(role.record.token.clone().into())
}

pub(crate) fn role_name(request: &Request, _: &mut dyn Storage) -> Option<String> {
    request.parse::<LoginRequest>().ok().filter(|_| request.path == "login")?.role()
}

impl LoginRequest {
    fn role(self) -> Option<String> {
        self.name.filter(|name| !name.is_empty()).map(|name| name.to_lowercase())
    }
}

impl Presented {
    fn read(cx: &Context<'_>) -> Result<Self, EngineError> {
        let chain = cx.client_certificates();
        let (leaf, rest) = chain
            .split_first()
            .ok_or_else(|| EngineError::invalid("client certificate must be supplied"))?;
        let leaf = Certificate::from_der(leaf).map_err(invalid("client certificate"))?;
        let (mut intermediates, mut faults) = (Vec::new(), BTreeSet::new());
        for der in rest.iter().take(INTERMEDIATES_MAX) {
            match Certificate::from_der(der) {
                Ok(_) if Link::parse(der).is_err() => {
                    _ = faults.insert("an intermediate is malformed".into())
                }
                Ok(certificate) => intermediates.push(certificate),
                Err(error) => _ = faults.insert(format!("an intermediate is invalid: {error}")),
            }
        }
        if rest.len() > INTERMEDIATES_MAX {
            faults.insert(format!("the client sent more than {INTERMEDIATES_MAX} intermediates"));
        }
        Ok(Self { leaf, intermediates, faults })
    }

    fn fingerprint(&self) -> Vec<u8> {
        Hash::Sha256.digest(&self.leaf.der)
    }

    /// An imported token has no fingerprint. Its metadata names the issuer's key and the serial number.
    fn was_used_for(&self, login: &IssuedLogin) -> bool {
        if !login.private.is_empty() {
            return login.private == self.fingerprint();
        }
        let metadata = constraints::metadata(&self.leaf, &[]);
        metadata.iter().all(|(name, value)| login.metadata.get(name) == Some(value))
    }

    /// The first candidate that trusts the certificate decides: no later role overrides a revocation.
    async fn find_role(
        &self,
        cx: &mut Context<'_>,
        candidates: Vec<String>,
    ) -> Result<(String, Arc<Role>), EngineError> {
        let now = cx.wall_time_ms() / 1000;
        if !(self.leaf.not_before..=self.leaf.not_after).contains(&now) {
            let cause = "the client certificate has expired or is not yet valid";
            return Err(self.refuse(cx, cause, cause).await);
        }
        let paths = match Paths::new(&self.leaf, &self.intermediates, now) {
            Ok(paths) => paths,
            Err(cause) => return Err(self.refuse(cx, NO_ROLE, &cause).await),
        };
        let (mut budget, mut causes) = (Budget::default(), self.faults.clone());
        for name in candidates {
            let Some(role) = roles::load(cx, &name)? else { continue };
            budget::add_role(&mut budget, &role.record, &self.leaf)?;
            let verdict = match constraints::check(&role.record, &self.leaf) {
                Ok(()) => paths.verify(cx, &role, &mut budget)?,
                Err(cause) => Verdict::Untrusted(cause),
            };
            budget::check(&budget)?;
            let chain = match verdict {
                Verdict::Trusted(chain) => chain,
                Verdict::Revoked => return Err(self.refuse(cx, REVOKED, REVOKED).await),
                Verdict::Untrusted(cause) => {
                    causes.extend((causes.len() < CAUSES_MAX).then_some(cause));
                    continue;
                }
            };
            if role.record.ocsp_enabled
                && let Err(error) = ocsp::check(cx, &role, &chain).await
            {
                return Err(self.refuse(cx, &error.message, &error.message).await);
            }
            return Ok((name, role));
        }
        let causes = Vec::from_iter(causes).join("; ");
        let cause = if causes.is_empty() { "no such role exists" } else { &causes };
        Err(self.refuse(cx, NO_ROLE, cause).await)
    }

    /// Only the log gets `cause`, which would show an anonymous caller what the roles trust. It has
    /// no role's name, because logs hold no stored names.
    async fn refuse(&self, cx: &mut Context<'_>, message: &str, cause: &str) -> EngineError {
        let log = async {
            let serial_number = self.leaf.serial.to_string();
            let subject = describe(&self.leaf.subject);
            tracing::warn!(%subject, %serial_number, %cause, "a client certificate was refused");
            Ok(())
        };
        // A refused request can be evaluated twice.
        _ = cx.once(REFUSAL, log).await;
        EngineError::invalid(format!("{REFUSAL}: {message}"))
    }
}

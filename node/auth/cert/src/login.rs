//! Logins and token renewals.

use std::sync::Arc;

use conclave_mount::{
    Context, EngineError, ErrorCode, IssuedLogin, Login, Renewal, Request, Storage,
};
use conclave_x509::{Certificate, Hash};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use crate::budget::Budget;
use crate::roles::{self, METADATA_KEY, Role};
use crate::{chain, config, constraints, crls, invalid, names, ocsp};

const INTERMEDIATES_MAX: usize = 8;

#[derive(Deserialize, JsonSchema)]
pub(crate) struct LoginRequest {
    /// The role to use. Defaults to the first role, by name, that accepts the certificate.
    name: Option<String>,
}

/// The certificates that the client sent.
struct Presented {
    leaf: Certificate,
    intermediates: Vec<Certificate>,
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
    let (role, alias) = (&role.record, presented.leaf.subject.common_name());
    if alias.is_empty() {
        return Err(EngineError::invalid("the client certificate has no common name"));
    }
    let mut metadata = constraints::metadata(&presented.leaf, &role.allowed_metadata_extensions);
    metadata.insert(METADATA_KEY.into(), name);
    let mut alias_metadata = role.alias_metadata.clone();
    if config.enable_identity_alias_metadata() {
        alias_metadata.extend(metadata.clone());
    }
    cx.set_alias_metadata(alias_metadata);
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
        if login.private != presented.fingerprint() {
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
        let intermediates =
            rest.iter().take(INTERMEDIATES_MAX).filter_map(|der| Certificate::from_der(der).ok());
        Ok(Self {
            leaf: Certificate::from_der(leaf).map_err(invalid("client certificate"))?,
            intermediates: intermediates.collect(),
        })
    }

    fn fingerprint(&self) -> Vec<u8> {
        Hash::Sha256.digest(&self.leaf.der)
    }

    /// The first candidate that trusts the certificate decides: no later role overrides a revocation.
    async fn find_role(
        &self,
        cx: &mut Context<'_>,
        candidates: Vec<String>,
    ) -> Result<(String, Arc<Role>), EngineError> {
        let now = cx.wall_time_ms() / 1000;
        if !chain::is_current(&self.leaf, now) {
            return Err(EngineError::invalid(
                "the client certificate has expired or is not yet valid",
            ));
        }
        let mut budget = Budget::default();
        for name in candidates {
            let Some(role) = roles::load(cx, &name)? else { continue };
            budget.add_role(&role.record, &self.leaf)?;
            if !constraints::are_met(&role.record, &self.leaf) {
                continue;
            }
            let chain = chain::verify(
                &self.leaf,
                &self.intermediates,
                &role.certificates,
                now,
                &mut budget,
            );
            budget.check_attempts()?;
            let Some(chain) = chain else { continue };
            if crls::lists_any(cx, &chain)? {
                return Err(EngineError::invalid(
                    "the client certificate or its issuer is revoked",
                ));
            }
            if role.record.ocsp_enabled {
                ocsp::check(cx, &role, &chain).await?;
            }
            return Ok((name, role));
        }
        Err(EngineError::invalid(
            "no role accepts this client certificate; check its issuer, names and key usage",
        ))
    }
}

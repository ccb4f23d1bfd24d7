//! The `sign` and `issue` endpoints, which apply a role's constraints alike.

use std::collections::BTreeSet;

use conclave_mount::effects::Detail;
use conclave_mount::fields::{DurationMs, StringList};
use conclave_mount::pattern::{check_comparisons, substitute};
use conclave_mount::{Context, EngineError, Hint, Reply};
use conclave_x509::{Hash, KeyType, PrivateKey};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use ssh_key::certificate::CertType;
use ssh_key::{LineEnding, PublicKey};

use crate::certificate::Claims;
use crate::keys::{self, Family, internal};
use crate::options::{self, Options};
use crate::roles::{self, Role};
use crate::{entries, issuers, whole_seconds};

/// OpenSSH rejects a certificate with more.
const PRINCIPALS_MAX: usize = 256;

/// For the result of `key_id_format`.
const KEY_ID_BYTES_MAX: usize = 4096;

#[derive(Deserialize, JsonSchema)]
struct ClaimsRequest {
    /// `user` (the default) or `host`.
    #[schemars(transform = Hint::OneOf(&["user", "host"]))]
    cert_type: Option<String>,
    /// User or host names. If empty, a user certificate is for the role's `default_user`.
    #[schemars(transform = Hint::Essential(2))]
    valid_principals: Option<StringList>,
    /// The ID that sshd logs. Needs the role's `allow_user_key_ids`.
    key_id: Option<String>,
    /// The certificate's lifetime. Defaults to the role's.
    #[schemars(transform = Hint::Essential(3))]
    ttl: Option<DurationMs>,
    /// Replaces the role's default critical options.
    #[serde(default, deserialize_with = "options::deserialize")]
    critical_options: Options,
    /// Replaces the role's default extensions.
    #[serde(default, deserialize_with = "options::deserialize")]
    extensions: Options,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct SignRequest {
    /// The SSH public key to sign.
    #[schemars(transform = Hint::Essential(1))]
    public_key: String,
    #[serde(flatten)]
    claims: ClaimsRequest,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct IssueRequest {
    /// `rsa` (the default), `ec` or `ed25519`.
    #[schemars(transform = Hint::OneOf(&["rsa", "ec", "ed25519"]))]
    key_type: Option<String>,
    /// Defaults to 4096 for RSA and 256 for EC.
    key_bits: Option<u32>,
    #[serde(flatten)]
    claims: ClaimsRequest,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Signed {
    /// The serial number, in hexadecimal.
    #[schemars(transform = Hint::Public)]
    serial_number: String,
    /// The certificate.
    #[schemars(transform = Hint::Public)]
    signed_key: String,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct KeyPair {
    /// The private key, in OpenSSH format.
    private_key: String,
    /// The request's `key_type`.
    private_key_type: String,
    #[serde(flatten)]
    signed: Signed,
}

pub(crate) async fn sign(
    mut cx: Context<'_>,
    body: SignRequest,
) -> Result<Reply<Signed>, EngineError> {
    let role = roles::load(&mut cx, "ca")?;
    let mut warnings = Vec::from_iter(keys::unused_keys(&body.public_key));
    let claims = body.claims.check(&mut cx, &role, &mut warnings)?;
    let key = keys::parse_public(&body.public_key)?;
    check_key(&role, &Family::of_key(&key))?;
    let signed = certify(&mut cx, &role, claims, &key, &mut warnings).await?;
    Ok(Reply::new(&signed)?.with_warnings(warnings))
}

pub(crate) async fn issue(
    mut cx: Context<'_>,
    body: IssueRequest,
) -> Result<Reply<KeyPair>, EngineError> {
    let role = roles::load(&mut cx, "ca")?;
    let key_type = keys::key_type(body.key_type.as_deref(), body.key_bits)?;
    let mut warnings = Vec::from_iter(keys::unused_bits(key_type, body.key_bits));
    let claims = body.claims.check(&mut cx, &role, &mut warnings)?;
    check_key(&role, &Family::of_type(key_type))?;
    // Fails without a CA, before a key is generated in vain.
    issuers::load(&mut cx, &role.issuer_ref)?.open(&mut cx)?;
    let generate = move || {
        keys::to_openssh(&PrivateKey::generate(key_type).map_err(internal)?).map_err(internal)
    };
    let key = match key_type {
        KeyType::Rsa(_) => cx.once((), cx.blocking(generate)).await?,
        _ => generate()?,
    };
    let type_name = body.key_type.filter(|name| !name.is_empty());
    let pair = KeyPair {
        signed: certify(&mut cx, &role, claims, key.public_key(), &mut warnings).await?,
        private_key: key.to_openssh(LineEnding::LF).map_err(internal)?.to_string(),
        private_key_type: type_name.unwrap_or_else(|| key_type.name().into()),
    };
    Ok(Reply::new(&pair)?.with_warnings(warnings))
}

async fn certify(
    cx: &mut Context<'_>,
    role: &Role,
    mut claims: Claims,
    key: &PublicKey,
    warnings: &mut Vec<String>,
) -> Result<Signed, EngineError> {
    if claims.key_id.is_empty() {
        let format = match role.key_id_format.as_str() {
            "" if cx.request.caller.display_name.is_empty() => "vault-{{public_key_hash}}",
            "" => "vault-{{token_display_name}}-{{public_key_hash}}",
            format => format,
        };
        let hash = hex::encode(Hash::Sha256.digest(&key.to_bytes().map_err(internal)?));
        let values = [
            ("{{public_key_hash}}", hash.as_str()),
            ("{{role_name}}", cx.param("role")),
            ("{{token_display_name}}", &cx.request.caller.display_name),
        ];
        claims.key_id = substitute(format, &values, KEY_ID_BYTES_MAX).ok_or_else(|| {
            EngineError::invalid(format!("'key_id_format' produces over {KEY_ID_BYTES_MAX} bytes"))
        })?;
    }
    let ca = issuers::load(cx, &role.issuer_ref)?;
    let signer = ca.open(cx)?;
    if role.algorithm_signer.starts_with("rsa") && !matches!(signer.key_type(), KeyType::Rsa(_)) {
        warnings.push("the role's 'algorithm_signer' has no effect: the CA key is not RSA".into());
    }
    if signer.as_software().is_some() && signer.key_type().bits() >= 4096 {
        cx.offload().await;
    }
    let signed_key = claims.sign(key, (&ca.public_key, &signer), &role.algorithm_signer).await?;
    Ok(Signed { serial_number: format!("{:x}", claims.serial), signed_key })
}

fn check_key(role: &Role, Family { names, bits }: &Family) -> Result<(), EngineError> {
    let is_listed = role.allowed_user_key_lengths.iter().any(|(name, sizes)| {
        // The name of a curve implies its size.
        names.contains(name)
            && (name.contains("nistp") || bits.is_none_or(|bits| sizes.bits.contains(&bits)))
    });
    if is_listed || role.allowed_user_key_lengths.is_empty() {
        return Ok(());
    }
    Err(EngineError::invalid(
        "the key's type or size is not in the role's 'allowed_user_key_lengths'",
    ))
}

impl ClaimsRequest {
    fn check(
        self,
        cx: &mut Context<'_>,
        role: &Role,
        warnings: &mut Vec<String>,
    ) -> Result<Claims, EngineError> {
        let kind = match self.cert_type.as_deref().unwrap_or_default() {
            "" | "user" if role.allow_user_certificates => CertType::User,
            "host" if role.allow_host_certificates => CertType::Host,
            _ => return Err(EngineError::invalid("the role does not allow this 'cert_type'")),
        };
        let key_id = self.key_id.unwrap_or_default();
        if !key_id.is_empty() && !role.allow_user_key_ids {
            return Err(EngineError::invalid("the role does not allow setting 'key_id'"));
        }
        if key_id.contains('\0') {
            return Err(EngineError::invalid("'key_id' must not have a NUL character"));
        }
        let critical_options = critical_options(role, self.critical_options)?;
        let extensions = extensions(cx, role, self.extensions, warnings)?;
        for (field, values) in
            [("critical_options", &critical_options), ("extensions", &extensions)]
        {
            options::check(field, values)?;
            warnings.extend(options::malformed_name(field, values));
        }
        if kind == CertType::Host && !critical_options.is_empty() {
            warnings.push("OpenSSH rejects a host certificate that has critical options".into());
        }
        let now_s = cx.wall_time_ms() / 1000;
        let ttl_s = ttl_s(cx, role, self.ttl.map_or(0, whole_seconds))?;
        cx.storage().note(Detail::Lifetime(ttl_s.saturating_mul(1000)));
        Ok(Claims {
            nonce: cx.random(),
            serial: u64::from_be_bytes(cx.random()),
            kind,
            key_id,
            principals: principals(cx, role, kind, self.valid_principals)?,
            valid_after: now_s.saturating_sub(role.not_before_duration),
            valid_before: now_s + ttl_s,
            critical_options: critical_options.into(),
            extensions: extensions.into(),
        })
    }
}

fn principals(
    cx: &mut Context<'_>,
    role: &Role,
    kind: CertType,
    requested: Option<StringList>,
) -> Result<BTreeSet<String>, EngineError> {
    // OpenSSH splits some principals at commas, so the entries of a JSON list are split too.
    let mut requested = requested.unwrap_or_default().0.join(",");
    if kind == CertType::User && entries(&requested).next().is_none() {
        let default = role.render(cx, &role.default_user, role.default_user_template)?;
        // A template with an empty value must not yield a certificate for every user.
        let is_usable =
            |user: &String| *user == role.default_user || entries(user).next().is_some();
        requested = default.filter(is_usable).ok_or_else(|| unrendered("default_user"))?;
    }
    let principals: BTreeSet<_> = entries(&requested).map(str::to_owned).collect();
    // Such a certificate can be valid for every user or host.
    if principals.is_empty() && !role.allow_empty_principals {
        return Err(EngineError::invalid("empty valid principals not allowed by role"));
    }
    if principals.len() > PRINCIPALS_MAX
        || principals.iter().any(|name| name.contains(char::is_control))
    {
        return Err(EngineError::invalid(format!(
            "'valid_principals' must be at most {PRINCIPALS_MAX} printable names"
        )));
    }
    let (list, is_template) = match kind {
        CertType::Host => (&role.allowed_domains, role.allowed_domains_template),
        _ if role.allowed_users.is_empty() => (&role.default_user, role.default_user_template),
        _ => (&role.allowed_users, role.allowed_users_template),
    };
    let rendered =
        entries(list).filter_map(|entry| role.render(cx, entry, is_template).transpose());
    let allowed = rendered.collect::<Result<Vec<_>, _>>()?.join(",");
    let allowed = Vec::from_iter(entries(&allowed));
    let field = if kind == CertType::Host { "allowed_domains" } else { "allowed_users" };
    check_comparisons(field, &allowed, &principals)?;
    let matches = |name: &str, entry: &str| match kind {
        CertType::Host if name == entry => role.allow_bare_domains,
        CertType::Host => {
            role.allow_subdomains
                && name.strip_suffix(entry).is_some_and(|start| start.ends_with('.'))
        }
        _ => name == entry,
    };
    // As a `default_user`, `*` is only a name.
    let allows_all = list == "*" && (kind == CertType::Host || !role.allowed_users.is_empty());
    let is_allowed = |name: &str| allows_all || allowed.iter().any(|entry| matches(name, entry));
    match principals.iter().find(|name| !is_allowed(name)) {
        Some(name) => {
            Err(EngineError::invalid(format!("{name} is not a valid value for valid_principals")))
        }
        None => Ok(principals),
    }
}

fn ttl_s(cx: &Context<'_>, role: &Role, requested_s: u64) -> Result<u64, EngineError> {
    let or_mount = |own_s: u64, mount_ms: u64| if own_s == 0 { mount_ms / 1000 } else { own_s };
    let max_s = or_mount(role.max_ttl, cx.request.mount.max_lease_ttl_ms);
    match requested_s {
        0 => Ok(or_mount(role.ttl, cx.request.mount.default_lease_ttl_ms).min(max_s)),
        _ if requested_s > max_s => {
            Err(EngineError::invalid(format!("ttl is larger than maximum allowed {max_s}")))
        }
        _ => Ok(requested_s),
    }
}

fn critical_options(role: &Role, requested: Options) -> Result<Options, EngineError> {
    match role.allowed_critical_options.as_str() {
        _ if requested.is_empty() => Ok(role.default_critical_options.clone()),
        "" => Ok(requested),
        allowed => check_names("critical options", requested, allowed),
    }
}

fn extensions(
    cx: &mut Context<'_>,
    role: &Role,
    requested: Options,
    warnings: &mut Vec<String>,
) -> Result<Options, EngineError> {
    if !requested.is_empty() {
        return check_names("extensions", requested, &role.allowed_extensions);
    }
    let mut rendered = Options::new();
    for (name, value) in &role.default_extensions {
        match role.render(cx, value, role.default_extensions_template)? {
            Some(value) => _ = rendered.insert(name.clone(), value),
            None if cx.request.caller.entity_id.is_empty() => {}
            None => return Err(unrendered("default_extensions")),
        }
    }
    if rendered.len() < role.default_extensions.len() {
        warnings.push("the token has no entity, so templated extensions were left out".into());
    }
    Ok(rendered)
}

fn check_names(what: &str, options: Options, allowed: &str) -> Result<Options, EngineError> {
    let listed = BTreeSet::from_iter(entries(allowed));
    let is_allowed = |name: &str| allowed == "*" || listed.contains(name);
    match options.keys().find(|name| !is_allowed(name)) {
        Some(name) => Err(EngineError::invalid(format!("{what} [{name}] are not on allowed list"))),
        None => Ok(options),
    }
}

fn unrendered(field: &str) -> EngineError {
    EngineError::invalid(format!(
        "the caller's identity has no usable value for the template in '{field}'"
    ))
}

//! Roles. A write replaces the whole role, so one type is the request, the record and the response.

use std::collections::BTreeMap;

use conclave_mount::fields::{DurationMs, IntegerList, nullable};
use conclave_mount::internal::Meaning;
use conclave_mount::{Context, EngineError, Hint, Networks, Response};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};

use crate::trash;
use crate::{entries, fields, issuers, options, otp, whole_seconds};

/// The constraints on certificates or one-time passwords. Durations are in seconds.
#[derive(Deserialize, Serialize, JsonSchema, prost::Message)]
#[serde(default)]
#[schemars(transform = Hint::Replaces)]
pub(crate) struct Role {
    /// `ca` or `otp`.
    #[prost(string, tag = "1")]
    #[serde(deserialize_with = "nullable")]
    #[schemars(transform = Hint::Essential(1), transform = Hint::OneOf(&["ca", "otp"]))]
    #[schemars(transform = Meaning::Other)]
    pub(crate) key_type: String,
    /// The user if a request names none.
    #[prost(string, tag = "2")]
    #[serde(deserialize_with = "nullable")]
    #[schemars(transform = Hint::Essential(4), transform = Meaning::Other)]
    pub(crate) default_user: String,
    /// Whether `default_user` is an identity template.
    #[prost(bool, tag = "3")]
    #[serde(deserialize_with = "nullable")]
    #[schemars(transform = Meaning::Other)]
    pub(crate) default_user_template: bool,
    /// Comma-separated users, or `*`. If empty, only `default_user` is allowed.
    #[prost(string, tag = "4")]
    #[serde(deserialize_with = "nullable")]
    #[schemars(transform = Hint::Essential(3), transform = Meaning::Scope)]
    pub(crate) allowed_users: String,
    /// Whether `allowed_users` holds identity templates.
    #[prost(bool, tag = "5")]
    #[serde(deserialize_with = "nullable")]
    #[schemars(transform = Meaning::Other)]
    pub(crate) allowed_users_template: bool,
    /// Comma-separated domains of host certificates, or `*`.
    #[prost(string, tag = "6")]
    #[serde(deserialize_with = "nullable")]
    #[schemars(transform = Meaning::ScopeDomains)]
    pub(crate) allowed_domains: String,
    /// Whether `allowed_domains` holds identity templates.
    #[prost(bool, tag = "7")]
    #[serde(deserialize_with = "nullable")]
    #[schemars(transform = Meaning::Other)]
    pub(crate) allowed_domains_template: bool,
    /// Let one identity value supply several comma-separated names.
    #[prost(bool, tag = "8")]
    #[serde(deserialize_with = "nullable")]
    #[schemars(transform = Meaning::Permission)]
    pub(crate) allow_commas_in_identity_templates: bool,
    /// Sign user certificates.
    #[prost(bool, tag = "9")]
    #[serde(deserialize_with = "nullable")]
    #[schemars(transform = Hint::Essential(2), transform = Meaning::Permission)]
    pub(crate) allow_user_certificates: bool,
    /// Sign host certificates.
    #[prost(bool, tag = "10")]
    #[serde(deserialize_with = "nullable")]
    #[schemars(transform = Meaning::Permission)]
    pub(crate) allow_host_certificates: bool,
    /// Allow the names in `allowed_domains` themselves.
    #[prost(bool, tag = "11")]
    #[serde(deserialize_with = "nullable")]
    #[schemars(transform = Meaning::Permission)]
    pub(crate) allow_bare_domains: bool,
    /// Allow names below `allowed_domains`.
    #[prost(bool, tag = "12")]
    #[serde(deserialize_with = "nullable")]
    #[schemars(transform = Meaning::Permission)]
    pub(crate) allow_subdomains: bool,
    /// Sign certificates without principals, which may be valid for any name.
    #[prost(bool, tag = "13")]
    #[serde(deserialize_with = "nullable")]
    #[schemars(transform = Meaning::Permission)]
    pub(crate) allow_empty_principals: bool,
    /// Let requests set `key_id`.
    #[prost(bool, tag = "14")]
    #[serde(deserialize_with = "nullable")]
    #[schemars(transform = Meaning::Permission)]
    pub(crate) allow_user_key_ids: bool,
    /// The key ID, with `{{token_display_name}}`, `{{role_name}}` and `{{public_key_hash}}`.
    #[prost(string, tag = "15")]
    #[serde(deserialize_with = "nullable")]
    #[schemars(transform = Meaning::Other)]
    pub(crate) key_id_format: String,
    /// Comma-separated critical options that requests may set. Empty allows all.
    #[prost(string, tag = "16")]
    #[serde(deserialize_with = "nullable")]
    #[schemars(transform = Meaning::Scope)]
    pub(crate) allowed_critical_options: String,
    /// The critical options if a request sets none.
    #[prost(btree_map = "string, string", tag = "17")]
    #[serde(deserialize_with = "options::deserialize")]
    #[schemars(transform = Meaning::Other)]
    pub(crate) default_critical_options: BTreeMap<String, String>,
    /// Comma-separated extensions that requests may set, or `*`. Empty allows none.
    #[prost(string, tag = "18")]
    #[serde(deserialize_with = "nullable")]
    #[schemars(transform = Meaning::Scope)]
    pub(crate) allowed_extensions: String,
    /// The extensions if a request sets none.
    #[prost(btree_map = "string, string", tag = "19")]
    #[serde(deserialize_with = "options::deserialize")]
    #[schemars(transform = Meaning::Other)]
    pub(crate) default_extensions: BTreeMap<String, String>,
    /// Whether the values of `default_extensions` are identity templates.
    #[prost(bool, tag = "20")]
    #[serde(deserialize_with = "nullable")]
    #[schemars(transform = Meaning::Other)]
    pub(crate) default_extensions_template: bool,
    /// The allowed sizes in bits, by key type. Empty allows any key.
    #[prost(btree_map = "string, message", tag = "21")]
    #[serde(deserialize_with = "fields::map")]
    #[schemars(transform = Meaning::Other)]
    pub(crate) allowed_user_key_lengths: BTreeMap<String, Sizes>,
    /// The signature algorithm of an RSA CA: `rsa-sha2-256` (the default) or `rsa-sha2-512`.
    #[prost(string, tag = "22")]
    #[serde(deserialize_with = "nullable")]
    #[schemars(transform = Hint::OneOf(&["rsa-sha2-256", "rsa-sha2-512"]))]
    #[schemars(transform = Meaning::Other)]
    pub(crate) algorithm_signer: String,
    /// The default lifetime. Defaults to the mount's.
    #[prost(uint64, tag = "23")]
    #[serde(deserialize_with = "seconds")]
    #[schemars(with = "DurationMs")]
    #[schemars(transform = Hint::Essential(5), transform = Meaning::Limit)]
    pub(crate) ttl: u64,
    /// The longest lifetime. Defaults to the mount's.
    #[prost(uint64, tag = "24")]
    #[serde(deserialize_with = "seconds")]
    #[schemars(with = "DurationMs", transform = Meaning::Limit)]
    pub(crate) max_ttl: u64,
    /// How far certificates are backdated. Defaults to 30 seconds.
    #[prost(uint64, tag = "25", default = "30")]
    #[serde(deserialize_with = "backdating")]
    #[schemars(with = "DurationMs", transform = Meaning::Other)]
    pub(crate) not_before_duration: u64,
    /// Comma-separated CIDR blocks of the hosts that passwords are issued for.
    #[prost(string, tag = "26")]
    #[serde(deserialize_with = "nullable")]
    #[schemars(transform = Meaning::ScopeNetworks)]
    pub(crate) cidr_list: String,
    /// Comma-separated exceptions to `cidr_list`.
    #[prost(string, tag = "27")]
    #[serde(deserialize_with = "nullable")]
    #[schemars(transform = Meaning::Other)]
    pub(crate) exclude_cidr_list: String,
    /// The SSH port that is returned with a password. Defaults to 22.
    #[prost(uint64, tag = "28")]
    #[serde(deserialize_with = "nullable")]
    #[schemars(transform = Meaning::Other)]
    pub(crate) port: u64,
    /// No effect. hvac always sends this setting of Vault's former dynamic mode.
    #[prost(uint64, optional, tag = "29")]
    #[serde(skip_serializing)]
    #[schemars(transform = Meaning::Other)]
    key_bits: Option<u64>,
    /// The name or ID of the issuer that signs. Defaults to the mount's default issuer.
    #[prost(string, tag = "30")]
    #[serde(deserialize_with = "nullable", skip_serializing_if = "String::is_empty")]
    #[schemars(transform = Hint::Reference("./issuers"))]
    #[schemars(transform = Meaning::Other)]
    pub(crate) issuer_ref: String,
}

/// The allowed sizes of one key type.
#[derive(PartialEq, Deserialize, Serialize, JsonSchema, prost::Message)]
#[serde(transparent)]
pub(crate) struct Sizes {
    #[prost(uint64, repeated, tag = "1")]
    #[serde(deserialize_with = "integers")]
    pub(crate) bits: Vec<u64>,
}

pub(crate) async fn list(mut cx: Context<'_>) -> Result<Response, EngineError> {
    let page = cx.list("roles")?;
    let mut data: Value =
        serde_json::from_slice(page.data.as_deref().unwrap_or_default()).unwrap_or_default();
    for name in Vec::<String>::deserialize(data["keys"].clone()).unwrap_or_default() {
        let role: Role = cx.load(&row(&name))?.unwrap_or_default();
        data["key_info"][name] = json!({"key_type": role.key_type});
    }
    Ok(Response { has_more: page.has_more, ..Response::json(&data)? })
}

pub(crate) async fn read(mut cx: Context<'_>) -> Result<Response, EngineError> {
    let role: Role = cx.load(&row(cx.param("role")))?.ok_or_else(EngineError::not_found)?;
    let mut data = json!(role);
    if let Some(fields) = data.as_object_mut() {
        // Vault's OTP roles have no lifetimes.
        let is_unset = |name: &str, value: &Value| name.ends_with("ttl") && *value == 0;
        fields.retain(|name, value| role.uses(name) && !(role.is_otp() && is_unset(name, value)));
    }
    Response::json(&data)
}

pub(crate) async fn write(mut cx: Context<'_>, mut role: Role) -> Result<Response, EngineError> {
    role.key_type.make_ascii_lowercase();
    if role.port == 0 {
        role.port = 22;
    }
    if role.algorithm_signer.is_empty() {
        role.algorithm_signer = "default".into();
    }
    if issuers::is_default(&role.issuer_ref) {
        role.issuer_ref.clear();
    } else {
        cx.require_feature_level(issuers::FEATURE_LEVEL, "'issuer_ref' in an SSH role")?;
    }
    role.check().map_err(EngineError::invalid)?;
    role.networks()?;
    let mut warnings = Vec::from_iter(role.unused_fields());
    if !role.is_otp() && !role.issuer_ref.is_empty() {
        let missing = issuers::load(&mut cx, &role.issuer_ref).err();
        warnings.extend(missing.map(|error| format!("the role cannot sign yet: {error}")));
    }
    for (field, defaults) in [
        ("default_critical_options", &role.default_critical_options),
        ("default_extensions", &role.default_extensions),
    ] {
        options::check(field, defaults)?;
        warnings.extend(options::malformed_name(field, defaults));
    }
    cx.store(&row(cx.param("role")), &role)?;
    Ok(Response { warnings, ..Response::empty() })
}

pub(crate) async fn delete(mut cx: Context<'_>) -> Result<(), EngineError> {
    let name = cx.param("role");
    otp::forget_role(&mut cx, name)?;
    trash::delete(&mut cx, trash::ROLE, &row(name))
}

/// This engine never had the dynamic mode, so there are no such keys.
pub(crate) async fn tidy(_: Context<'_>) -> Result<Response, EngineError> {
    Response::json(&json!({"message": "Removed 0 of 0 host keys."}))
}

/// The role in the path, which must be of this `key_type`.
pub(crate) fn load(cx: &mut Context<'_>, key_type: &str) -> Result<Role, EngineError> {
    let name = cx.param("role");
    match cx.load::<Role>(&row(name))? {
        Some(role) if role.key_type == key_type => Ok(role),
        Some(_) => {
            Err(EngineError::invalid(format!("this path needs a role with key_type={key_type}")))
        }
        None => Err(EngineError::invalid(format!("unknown role: {name}"))),
    }
}

pub(crate) fn row(name: &str) -> String {
    format!("roles/{name}")
}

impl Role {
    /// Fills `text` with the caller's identity if it is a template.
    pub(crate) fn render(
        &self,
        cx: &mut Context<'_>,
        text: &str,
        is_template: bool,
    ) -> Result<Option<String>, EngineError> {
        match (is_template, self.allow_commas_in_identity_templates) {
            (false, _) => Ok(Some(text.to_owned())),
            (true, false) => cx.render(text),
            (true, true) => cx.render_with(text, |value| !value.contains('*')),
        }
    }

    /// The allowed and the excluded networks.
    pub(crate) fn networks(&self) -> Result<(Networks, Networks), EngineError> {
        let parse = |field: &str, list: &str| {
            let blocks: Vec<_> = entries(list).map(str::to_owned).collect();
            Networks::parse(&blocks).map_err(|_| {
                let bad = blocks.chunks(1).find(|block| Networks::parse(block).is_err());
                let bad = bad.unwrap_or_default().concat();
                EngineError::invalid(format!(
                    "'{field}' must list CIDR blocks; invalid CIDR address: {bad:.64}"
                ))
            })
        };
        Ok((
            parse("cidr_list", &self.cidr_list)?,
            parse("exclude_cidr_list", &self.exclude_cidr_list)?,
        ))
    }

    fn is_otp(&self) -> bool {
        self.key_type == "otp"
    }

    fn uses(&self, field: &str) -> bool {
        match field {
            "key_type" | "default_user" | "allowed_users" | "ttl" | "max_ttl" => true,
            "cidr_list" | "exclude_cidr_list" | "port" => self.is_otp(),
            _ => !self.is_otp(),
        }
    }

    /// A warning that names the settings of another kind of role. Clients send their defaults for
    /// all fields, so those do not count.
    fn unused_fields(&self) -> Option<String> {
        let defaults = json!({
            "algorithm_signer": "default", "key_bits": 1024, "not_before_duration": 30, "port": 22,
        });
        let empty = [json!(null), json!(false), json!(0), json!(""), json!({})];
        let mut fields = json!(self);
        fields["key_bits"] = json!(self.key_bits);
        let unused = fields.as_object()?.iter().filter(|&(name, value)| {
            let is_set = !empty.contains(value) && defaults[name] != *value;
            is_set && (name == "key_bits" || !self.uses(name))
        });
        let names = Vec::from_iter(unused.map(|(name, _)| format!("'{name}'"))).join(", ");
        (!names.is_empty()).then(|| format!("no effect with key_type={}: {names}", self.key_type))
    }

    fn check(&self) -> Result<(), &'static str> {
        if self.max_ttl > 0 && self.ttl > self.max_ttl {
            return Err("'ttl' must not exceed 'max_ttl'");
        }
        if !["default", "rsa-sha2-256", "rsa-sha2-512"].contains(&self.algorithm_signer.as_str()) {
            return Err("'algorithm_signer' must be default, rsa-sha2-256 or rsa-sha2-512");
        }
        match self.key_type.as_str() {
            "otp" if self.default_user.is_empty() => Err("an OTP role needs 'default_user'"),
            "otp" if u16::try_from(self.port).is_err() => Err("'port' must be at most 65535"),
            "ca" if !self.allow_user_certificates && !self.allow_host_certificates => {
                Err("set 'allow_user_certificates' or 'allow_host_certificates'")
            }
            "otp" | "ca" => Ok(()),
            _ => Err("'key_type' must be ca or otp"),
        }
    }
}

fn seconds<'de, D: Deserializer<'de>>(field: D) -> Result<u64, D::Error> {
    Ok(Option::<DurationMs>::deserialize(field)?.map_or(0, whole_seconds))
}

fn backdating<'de, D: Deserializer<'de>>(field: D) -> Result<u64, D::Error> {
    let duration = Option::<DurationMs>::deserialize(field)?;
    Ok(duration.map_or_else(|| Role::default().not_before_duration, whole_seconds))
}

fn integers<'de, D: Deserializer<'de>>(field: D) -> Result<Vec<u64>, D::Error> {
    nullable(field).map(|IntegerList(integers)| integers)
}

//! The `jwt` and `oidc` auth methods.

use conclave_jwt::import;
use serde_json::json;

use super::token_fields::{repeat_legacy_names, role_body};
use crate::grants::Login;
use crate::{Kind, Mount, Result, Rule};

pub(super) const KIND: Kind = Kind::new(import).with_login(login);

fn import(mount: &Mount) -> Result {
    let source = &mount.source;
    source.one("config", |config| {
        // Its other options have no effect, so the report names them.
        config.object("provider_config")?.ignore(&["provider"]);
        mount.store_object("config", &config.body(CONFIG)?, import::config)
    })?;
    source.each("role/", |name, role| {
        // The templates could have named policies that deny.
        role.refuse(&["token_policies_template_claims"])?;
        if !["", "client"].contains(&role.text("callback_mode")?.as_str()) {
            source.note("imported, but only the callback mode 'client' works; log in with that");
        }
        let mut body = role_body(role, ROLE)?;
        mount.refuse_unread_restrictions(role)?;
        repeat_legacy_names(role, &mut body);
        // A role without a type is older than browser logins.
        if !role.is_set("role_type") {
            body["role_type"] = json!("jwt");
        }
        mount.write(&format!("role/{name}"), &body)
    })
}

fn login(_: &Mount, login: &mut Login<'_>) -> Result {
    login.keep_role("role")
}

const CONFIG: &[Rule] = &[
    Rule::NonZero(&[
        "bound_issuer",
        "default_role",
        "jwks_ca_pem",
        "jwks_pairs",
        "jwks_url",
        "jwt_supported_algs",
        "jwt_validation_pubkeys",
        "oidc_client_id",
        "oidc_client_secret",
        "oidc_discovery_ca_pem",
        "oidc_discovery_url",
        "oidc_response_mode",
        "oidc_response_types",
        "provider_config",
    ]),
    Rule::Flags(&["namespace_in_state"]),
    Rule::Ignored(&["skip_jwks_validation"]),
];

const ROLE: &[Rule] = &[
    Rule::NonZero(&[
        "allowed_redirect_uris",
        "bound_audiences",
        "bound_claims_type",
        "bound_subject",
        "groups_claim",
        "oidc_scopes",
        "role_type",
        "user_claim",
        "user_claim_json_pointer",
        "verbose_oidc_logging",
    ]),
    // A claim can be bound to `false` or 0.
    Rule::Same(&["bound_claims", "claim_mappings"]),
    Rule::Nanoseconds(&["clock_skew_leeway", "expiration_leeway", "max_age", "not_before_leeway"]),
];

//! What each mount type contains, and how each kind of object is migrated.

use Rule::{
    AppRole, Defaults, Manual, ManualIf, Note, Plain, PlainUnless, Policy, TransitKey, User,
};
use serde_json::Value;

use crate::fields::{is_unset, text};

/// Paths and their rules, in dependency order. A path that ends in `/` is listed.
pub type Contents = &'static [(&'static str, Rule)];

/// How an object is migrated.
#[derive(Clone, Copy)]
pub enum Rule {
    /// Written as it was read.
    Plain,
    /// Settings that exist before anybody writes them. The JSON has the target's defaults, except
    /// the empty ones. Replacing the defaults needs no `overwrite`.
    Defaults(&'static str),
    /// Never written. The advice is reported until the target has the object.
    Manual(&'static str),
    /// `Manual` for settings that exist before anybody writes them. The function decides whether
    /// they are configured.
    ManualIf(fn(&Value) -> bool, &'static str),
    /// `Plain`, unless the named field is set. Then `Manual`, until the target has it set too.
    PlainUnless(&'static str, &'static str),
    /// Never read. The advice is always reported.
    Note(&'static str),
    /// An ACL policy.
    Policy,
    /// A role with its role ID.
    AppRole,
    /// A user, whose password cannot be read.
    User,
    /// A key, which may be exportable.
    TransitKey,
}

/// The contents of a secrets engine, or `None` if the type cannot be migrated.
pub fn engine(kind: &str) -> Option<Contents> {
    Some(match kind {
        "kv" => &[],
        "transit" => &[("config/keys", EMPTY), ("cache-config", EMPTY), ("keys/", TransitKey)],
        "database" => &[("config/", CREDENTIALS), ("roles/", Plain), ("static-roles/", STATIC)],
        "pki" => &[
            ("config/cluster", EMPTY),
            ("config/urls", EMPTY),
            ("config/crl", Defaults(CRL_DEFAULTS)),
            ("config/auto-tidy", Defaults(TIDY_DEFAULTS)),
            ("config/acme", ManualIf(|config| config["enabled"] == true, ACME)),
            ("cel/roles/", CEL),
        ],
        "ssh" => &[("config/ca", SSH_CA), ("roles/", Plain), ("config/zeroaddress", Plain)],
        "totp" => &[("keys/", TOTP)],
        "aws" => &[
            ("config/root", CLOUD),
            ("config/lease", Plain),
            ("roles/", Plain),
            ("static-roles/", STATIC),
        ],
        "azure" => &[("config", CLOUD), ("roles/", PlainUnless("persist_app", OWNS_ACCOUNT))],
        "gcp" => &[
            ("config", CLOUD),
            ("roleset/", Manual(OWNS_ACCOUNT)),
            ("static-account/", Manual(OWNS_ACCOUNT)),
            ("impersonated-account/", Plain),
        ],
        "kubernetes" => &[("config", CREDENTIALS), ("roles/", Plain)],
        "ldap" => &[
            ("config", CREDENTIALS),
            ("role/", Plain),
            ("static-role/", STATIC),
            ("library/", STATIC),
        ],
        _ => return None,
    })
}

/// The contents of an auth method, or `None` if the type cannot be migrated.
pub fn auth_method(kind: &str) -> Option<Contents> {
    Some(match kind {
        "token" => &[("roles/", Plain)],
        "userpass" => &[("users/", User)],
        "approle" => &[("role/", AppRole)],
        "jwt" | "oidc" => &[
            ("config", PlainUnless("oidc_client_id", HIDDEN)),
            ("role/", Plain),
            ("cel/role/", CEL),
        ],
        "cert" => &[("config", EMPTY), ("crls/", CRL), ("certs/", Plain)],
        "kubernetes" => {
            &[("config", PlainUnless("token_reviewer_jwt_set", HIDDEN)), ("role/", Plain)]
        }
        "ldap" => {
            &[("config", ManualIf(has_directory, HIDDEN)), ("groups/", Plain), ("users/", Plain)]
        }
        "github" => &[("config", Plain), ("map/teams/", Plain), ("map/users/", Plain)],
        "aws" => &[
            ("config/client", CLOUD),
            ("config/identity", Defaults(AWS_IDENTITY_DEFAULTS)),
            ("config/sts/", Plain),
            ("config/certificate/", Plain),
            ("config/tidy/identity-accesslist", Plain),
            ("config/tidy/roletag-denylist", Plain),
            ("role/", Plain),
            ("role", ROLE_IDS),
            ("identity-accesslist/", EC2_LISTS),
            ("roletag-denylist/", EC2_LISTS),
        ],
        "azure" => &[("config", CLOUD), ("role/", Plain)],
        "gcp" => &[("config", CLOUD), ("role/", Plain), ("role", ROLE_IDS)],
        _ => return None,
    })
}

/// Whether an LDAP login configuration differs from that of a new mount.
fn has_directory(config: &Value) -> bool {
    let is_set = |field| !is_unset(&config[field]);
    !["", "ldap://127.0.0.1"].contains(&text(config, "url"))
        || ["userdn", "binddn", "upndomain", "groupdn"].into_iter().any(is_set)
}

/// What a namespace's `sys/` contains beside mounts.
pub const SYSTEM: Contents = &[
    ("sys/policies/acl/", Policy),
    ("sys/policies/password/", Plain),
    ("sys/policies/egp/", SENTINEL),
    ("sys/policies/rgp/", SENTINEL),
    ("sys/workflows/manage/", UNSUPPORTED),
    ("sys/external-keys/configs/", UNSUPPORTED),
];

/// What a namespace's `identity/` contains beside entities and groups.
pub const IDENTITY: Contents = &[
    ("identity/mfa/login-enforcement/", MFA),
    ("identity/oidc/config", ManualIf(|config| !is_unset(&config["issuer"]), ISSUER)),
    ("identity/oidc/key/", OIDC),
    ("identity/oidc/role/", OIDC),
    ("identity/oidc/client/", OIDC),
    ("identity/oidc/provider/", OIDC),
    ("identity/oidc/scope/", Plain),
    ("identity/oidc/assignment/", Plain),
];

/// What only the root namespace contains.
pub const GLOBAL: Contents =
    &[("sys/quotas/rate-limit/", Plain), ("sys/quotas/lease-count/", Plain)];

/// The advice about tokens.
pub const TOKENS: &str = "tokens, cubbyholes and leases cannot be exported; have clients \
    log in again, and keep the source running until its leases have expired or are revoked";
/// The advice about the server's own settings.
pub const SERVER_SETTINGS: &str = "audit devices, audited headers, CORS, the plugin catalog \
    and sys/quotas/config are not copied; configure them on the target";

const EMPTY: Rule = Defaults("{}");
const CRL_DEFAULTS: &str = r#"{
    "expiry": "72h", "ocsp_expiry": "12h", "auto_rebuild_grace_period": "12h",
    "delta_rebuild_interval": "15m", "max_crl_entries": 100000
}"#;
const TIDY_DEFAULTS: &str = r#"{
    "interval_duration": 43200, "safety_buffer": 259200, "issuer_safety_buffer": 31536000,
    "acme_account_safety_buffer": 2592000, "revocation_queue_safety_buffer": 172800,
    "min_startup_backoff_duration": 300, "max_startup_backoff_duration": 900
}"#;
const AWS_IDENTITY_DEFAULTS: &str = r#"{
    "iam_alias": "role_id", "iam_metadata": ["account_id", "auth_type"],
    "ec2_alias": "role_id", "ec2_metadata": ["account_id", "auth_type"]
}"#;

const HIDDEN: &str = "the credentials of this configuration cannot be exported; write it on the \
    target with an account of its own, then run again";
const OWNS_ACCOUNT: &str = "creating this changes accounts or permissions in the cloud; create it \
    on the target at cutover";
const CREDENTIALS: Rule = Manual(HIDDEN);
const CLOUD: Rule = Note(
    "cloud credentials cannot be exported; configure this mount on the target, then run again",
);
const STATIC: Rule = Manual(
    "a copy would rotate a live credential; at cutover, delete it on the source and create it on \
     the target",
);
const ACME: &str = "ACME accounts cannot be exported; enable ACME on the target once it has a CA, \
    and register the clients again";
const ISSUER: &str = "the issuer names the source, whose signing keys cannot be copied; set it on \
    the target at cutover";
const EC2_LISTS: Rule = Note(
    "the access list of EC2 instances and the deny list of role tags are not copied; instances \
     register a nonce at their next login, and old role tags are invalid",
);
const UNSUPPORTED: Rule = Note("Conclave does not have this feature; replace what relies on it");
const SSH_CA: Rule = Note(
    "the CA private key cannot be exported; import yours, or generate one and have hosts trust both",
);
const TOTP: Rule = Manual("TOTP keys cannot be exported; import the original URL or enroll again");
const CRL: Rule =
    Manual("CRLs cannot be exported; upload this one, or its revoked certificates can log in");
const ROLE_IDS: Rule =
    Note("these roles get new role IDs; rename the entity aliases that are named after one");
const CEL: Rule = Note("CEL roles are not supported; rewrite this one as an ordinary role");
const SENTINEL: Rule =
    Manual("Sentinel policies are not enforced; rewrite this one with ACL policy conditions");
const MFA: Rule = Manual(
    "MFA secrets cannot be exported; logins need no second factor until you create the methods \
     and this enforcement, and enroll the users again",
);
const OIDC: Rule = Manual(
    "OIDC signing keys and client secrets cannot be copied; create this on the target, and give \
     relying parties the new issuer, credentials and subjects",
);

//! What each mount type contains, and how each kind of object is migrated.

use Rule::{AppRole, Defaults, Manual, Note, Plain, PlainUnless, Policy, TransitKey, User};

/// Paths and their rules, in dependency order. A path that ends in `/` is listed.
pub(crate) type Contents = &'static [(&'static str, Rule)];

#[derive(Clone, Copy)]
pub(crate) enum Rule {
    /// Written as it was read.
    Plain,
    /// Settings that exist before anybody writes them.
    Defaults,
    /// Never written. The advice is reported until the target has the object.
    Manual(&'static str),
    /// `Manual` if the named field is set, otherwise `Plain`.
    PlainUnless(&'static str, &'static str),
    /// Never read. The advice is always reported.
    Note(&'static str),
    Policy,
    AppRole,
    User,
    TransitKey,
}

/// The contents of a secrets engine, or `None` if the type cannot be migrated.
pub(crate) fn engine(kind: &str) -> Option<Contents> {
    Some(match kind {
        "kv" => &[],
        "transit" => &[("config/keys", Defaults), ("keys/", TransitKey)],
        "database" => &[("config/", CREDENTIALS), ("roles/", Plain), ("static-roles/", STATIC)],
        "pki" => &[
            ("config/urls", Defaults),
            ("config/crl", Defaults),
            ("config/auto-tidy", Defaults),
            ("roles/", Plain),
            ("cel/roles/", CEL),
            ("issuers", PKI_CA),
        ],
        "ssh" => &[("config/ca", SSH_CA), ("roles/", Plain), ("config/zeroaddress", Plain)],
        "totp" => &[("keys/", TOTP)],
        "aws" => &[("config", CLOUD), ("roles/", Plain), ("static-roles/", STATIC)],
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
pub(crate) fn auth_method(kind: &str) -> Option<Contents> {
    Some(match kind {
        "token" => &[("roles/", Plain)],
        "userpass" => &[("users/", User)],
        "approle" => &[("role/", AppRole)],
        "jwt" | "oidc" => &[
            ("config", PlainUnless("oidc_client_id", HIDDEN)),
            ("role/", Plain),
            ("cel/role/", CEL),
        ],
        "cert" => &[("config", Defaults), ("crls/", CRL), ("certs/", Plain)],
        "kubernetes" => {
            &[("config", PlainUnless("token_reviewer_jwt_set", HIDDEN)), ("role/", Plain)]
        }
        "ldap" => &[("config", CREDENTIALS), ("groups/", Plain), ("users/", Plain)],
        "github" => &[("config", Plain), ("map/teams/", Plain), ("map/users/", Plain)],
        "aws" => &[("config", CLOUD), ("config/sts/", Plain), ("role/", Plain), ("role", ROLE_IDS)],
        "azure" => &[("config", CLOUD), ("role/", Plain)],
        "gcp" => &[("config", CLOUD), ("role/", Plain), ("role", ROLE_IDS)],
        _ => return None,
    })
}

/// What a namespace contains beside mounts, entities and groups.
pub(crate) const NAMESPACE: Contents = &[
    ("sys/policies/acl/", Policy),
    ("sys/policies/password/", Plain),
    ("sys/policies/egp/", SENTINEL),
    ("sys/policies/rgp/", SENTINEL),
    ("identity/mfa/login-enforcement/", MFA),
    ("identity/oidc/key/", OIDC),
    ("identity/oidc/role/", OIDC),
    ("identity/oidc/client/", OIDC),
    ("identity/oidc/provider/", OIDC),
    ("identity/oidc/scope/", Plain),
    ("identity/oidc/assignment/", Plain),
];

pub(crate) const GLOBAL: Contents =
    &[("sys/quotas/rate-limit/", Plain), ("sys/quotas/lease-count/", Plain)];

pub(crate) const TOKENS: &str = "tokens, cubbyholes and leases cannot be exported; have clients \
    log in again, and keep the source running until its leases have expired or are revoked";
pub(crate) const SERVER_SETTINGS: &str = "audit devices, audited headers, CORS and \
    sys/quotas/config are not copied; configure them on the target";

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
const PKI_CA: Rule = Note(
    "CA private keys cannot be exported; import yours, or have the source sign a new intermediate \
     CA. Then set config/cluster and config/acme, and keep serving the source's CRL",
);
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

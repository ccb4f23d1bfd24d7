//! The `ldap` secrets engine, which is also named `openldap`.
//!
//! ```text
//! config  role/NAME  static-role/NAME  library/NAME  password/ACCOUNT  checkout/ACCOUNT  wal/ID
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;
use conclave_ldap::import::{self, LibraryAccount};
use conclave_provider::Secret;
use serde_json::{Value, json};

use crate::grants::Lease;
use crate::providers::{
    PendingPasswords, each_log_entry, required, static_password, with_root_settings,
};
use crate::{Error, Fields, Kind, Mount, Result, Rule, View};

pub(super) const KIND: Kind = Kind::new(import).with_lease(lease);

fn import(mount: &Mount) -> Result {
    let (source, mut pending) = (&mount.source, PendingPasswords::default());
    each_log_entry(source, |entry| match entry.kind.as_str() {
        "staticRotationKey" => pending.add_static(source, entry),
        _ => Err(entry.unknown()),
    })?;
    source.one("config", |config| mount.write("config", &config_body(config)?))?;
    source.each("role/", |name, role| mount.write(&format!("role/{name}"), &role.body(ROLE)?))?;
    source.each("static-role/", |name, role| {
        let account = role.object("static_account")?;
        let password = static_password(&account, pending.take(name))?;
        let (path, body) = (format!("static-role/{}", name.to_lowercase()), account.body(ACCOUNT)?);
        mount.store_object(&path, &body, move |cx| import::static_role(cx, &password))
    })?;
    source.each("library/", |name, set| {
        let mut accounts = BTreeMap::new();
        for name in set.get::<Vec<String>>("service_account_names")? {
            let account = library_account(source, &name)?;
            accounts.insert(name, account);
        }
        let (path, body) = (format!("library/{}", name.to_lowercase()), set.body(SET)?);
        mount.store_object(&path, &body, move |cx| import::library_set(cx, &accounts))
    })?;
    source.leave_out("password/", WITHOUT_SET);
    source.leave_out("checkout/", WITHOUT_SET);
    Ok(())
}

fn config_body(config: &Fields) -> Result<Value> {
    let directory = config.object("LDAP")?;
    let mut body = directory.body(&[DIRECTORY, ENGINE_DIRECTORY].concat())?;
    match directory.get("credential_type")? {
        0 | 1_u8 => {}
        2 => body["credential_type"] = json!("phrase"),
        _ => return Err(directory.malformed("credential_type")),
    }
    for name in ["password_policy", "length", "skip_static_role_import_rotation"] {
        if config.is_set(name) {
            body[name] = config.get(name)?;
        }
    }
    with_root_settings(config, body)
}

fn library_account(source: &View, name: &str) -> Result<LibraryAccount> {
    let password = source.get_raw(&format!("password/{name}"))?;
    let password = password.and_then(|json| serde_json::from_slice(&json).ok());
    let missing = || Error::failed("the password of one of its accounts is missing or malformed");
    let mut account = LibraryAccount::default();
    account.password = Secret(password.ok_or_else(missing)?);
    if let Some(status) = source.get(&format!("checkout/{name}"))? {
        // The lease identifies the token.
        status.ignore(&["borrower_client_token"]);
        let entity_id = status.text("borrower_entity_id")?;
        account.checked_out_by = (!status.flag("is_available")?).then_some(entity_id);
    }
    Ok(account)
}

fn lease(mount: &Mount, lease: &Lease<'_>) -> Result<Bytes> {
    let private = if lease.internal.is_set("service_account_name") {
        let username = required(lease.internal, "service_account_name")?;
        let (issued_ms, client) = (lease.issued_ms, lease.caller(mount)?);
        mount.store(move |cx| import::check_out_lease(cx, &username, issued_ms, &client))
    } else {
        let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let fields: BTreeMap<String, Value> = lease.internal.get("template_data")?;
        let fields = fields.into_iter().map(|(name, value)| (name, text(value))).collect();
        let template = lease.internal.text("deletion_ldif")?;
        mount.store(move |cx| import::dynamic_lease(cx, &template, &fields))
    };
    private.map(Bytes::from)
}

/// The settings that the engine and the auth method share.
pub(crate) const DIRECTORY: &[Rule] = &[
    Rule::Same(&["groupfilter", "deny_null_bind"]),
    Rule::NonZero(&[
        "url",
        "starttls",
        "insecure_tls",
        "certificate",
        "ClientTLSCert -> client_tls_cert",
        "ClientTLSKey -> client_tls_key",
        "tls_min_version",
        "tls_max_version",
        "connection_timeout",
        "request_timeout",
        "binddn",
        "bindpass",
        "schema",
        "discoverdn",
        "dereference_aliases",
        "upndomain",
        "userdn",
        "userattr",
        "userfilter",
        "username_as_alias",
        "EnableSamaccountnameLogin -> enable_samaccountname_login",
        "groupdn",
        "groupattr",
        "anonymous_group_search",
        "use_token_groups",
        "use_pre111_group_cn_behavior",
        "max_page_size",
        "CaseSensitiveNames -> case_sensitive_names",
    ]),
];

/// Vault tries the previous bind password for some minutes after a rotation.
const ENGINE_DIRECTORY: &[Rule] =
    &[Rule::Ignored(&["last_bind_password", "last_bind_password_rotation"])];

const ROLE: &[Rule] = &[
    Rule::NonZero(&["creation_ldif", "deletion_ldif", "rollback_ldif", "username_template"]),
    Rule::Nanoseconds(&["default_ttl", "max_ttl"]),
    Rule::Ignored(&["name"]),
];

const ACCOUNT: &[Rule] =
    &[Rule::NonZero(&["username", "dn"]), Rule::Nanoseconds(&["rotation_period"])];

const SET: &[Rule] = &[
    Rule::NonZero(&["service_account_names", "disable_check_in_enforcement"]),
    Rule::Nanoseconds(&["ttl", "max_ttl"]),
];

const WITHOUT_SET: &str = "not imported, because the accounts are in no imported library set; add \
                           them to a set, which changes their passwords";

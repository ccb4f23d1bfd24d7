//! The `approle` auth method.
//!
//! ```text
//! role/<lower-case name>                       a role, with the key of H
//! role_id/<salted role ID>                     the role's name as it was created
//! secret_id[_local]/<H(name)>/<H(secret ID)>   a secret ID; H is HMAC-SHA256 in hexadecimal
//! accessor[_local]/<salted accessor>           H(secret ID)
//! ```

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use aws_lc_rs::hmac;
use conclave_auth::import::{self, SecretId};
use conclave_kernel::identity::validate;
use conclave_kernel::tokens::tighter;
use serde_json::json;

use super::token_fields::{repeat_legacy_names, role_body};
use crate::grants::Login;
use crate::lifetimes::issues_batch_tokens;
use crate::odd_fields::valid_networks;
use crate::{Error, Fields, Kind, Mount, Result, Rule, View};

pub(super) const KIND: Kind = Kind::new(import).with_login(login);

type Metadata = BTreeMap<String, String>;

const LOCAL: &str = "secret_id_local/";

fn import(mount: &Mount) -> Result {
    let source = &mount.source;
    let names = index_values(source, "role_id/", "name").map(|name| (name.to_lowercase(), name));
    let names = BTreeMap::from_iter(names);
    let hashes = ["accessor/", "accessor_local/"].into_iter();
    let hashes = hashes.flat_map(|directory| index_values(source, directory, "secret_id_hmac"));
    let hashes = BTreeSet::from_iter(hashes);
    let mut role_ids = BTreeSet::new();
    source.each("role/", |name, role| {
        let (directory, is_batch) = import_role(mount, name, role, names.get(name))?;
        if !role_ids.insert(role.text("role_id")?.to_lowercase()) {
            source.note(
                "its role_id equals another role's except for letter case, which entity aliases \
                 ignore; give it another role_id",
            );
        }
        source.each(&directory, |hash, secret_id| {
            // Destroying a secret ID deletes its accessor first, and a login requires both.
            if !hashes.contains(hash) {
                return Err(Error::Discarded("destroyed secret IDs"));
            }
            import_secret_id(mount, name, is_batch, hash, secret_id)
        })
    })?;
    for directory in ["secret_id/", LOCAL] {
        source.discard(directory, "secret IDs without a role");
    }
    for key in ["role_id/", "accessor/", "accessor_local/", "salt"] {
        source.discard(key, "index entries");
    }
    Ok(())
}

/// One field of each readable record in `directory`.
fn index_values(source: &View, directory: &str, field: &str) -> impl Iterator<Item = String> {
    let keys = source.keys(directory).map(move |key| [directory, key].concat());
    keys.filter_map(move |key| source.peek(&key).ok()??.text(field).ok())
}

/// Returns the directory of the role's secret IDs, and whether it issues batch tokens.
fn import_role(
    mount: &Mount,
    name: &str,
    role: &Fields,
    created_as: Option<&String>,
) -> Result<(String, bool)> {
    let mut body = role_body(role, ROLE)?;
    repeat_legacy_names(role, &mut body);
    let cidrs = role.either(&["bound_cidr_list", "bound_cidr_list_list", "secret_id_bound_cidrs"]);
    if role.is_set(cidrs) {
        body["secret_id_bound_cidrs"] = role.get(cidrs)?;
    }
    let is_local = role.text("secret_id_prefix")? == LOCAL;
    body["local_secret_ids"] = json!(is_local);
    let key = role.text("hmac_key")?;
    if key.is_empty() {
        return Err(role.malformed("hmac_key"));
    }
    let is_lower_case = role.flag("lower_case_role_name")?;
    let hashed_name = created_as.filter(|_| !is_lower_case).map_or(name, String::as_str);
    let hash =
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()), hashed_name.as_bytes());
    let (row, path, name) = (format!("roles/{name}"), format!("role/{name}"), name.to_owned());
    mount.store_object_in(Some(&row), &path, &body, move |cx| {
        import::role(cx, &name, key.as_bytes())
    })?;
    let directory =
        format!("{}{}/", if is_local { LOCAL } else { "secret_id/" }, hex::encode(hash));
    Ok((directory, issues_batch_tokens(Some(&mount.record), &body)))
}

fn import_secret_id(
    mount: &Mount,
    role: &str,
    is_batch: bool,
    hash: &str,
    stored: &Fields,
) -> Result {
    let mut new = SecretId::default();
    new.accessor = stored.text("secret_id_accessor")?;
    mount.source.report_as(&format!("role/{role}/secret-id/{}", new.accessor));
    hex::decode_to_slice(hash, &mut new.hash)
        .map_err(|_| Error::failed("the secret ID's hash has an unknown format"))?;
    stored.ignore(&["secret_id_ttl"]);
    new.created_ms = stored.time_ms("creation_time")?;
    new.updated_ms = stored.time_ms("last_updated_time")?;
    new.expires_ms = stored.time_ms("expiration_time")?;
    if (1..=mount.namespace.now_ms()).contains(&new.expires_ms) {
        return Err(Error::Discarded("expired secret IDs"));
    }
    new.uses_left = tighter(stored.get("secret_id_num_uses")?, stored.get("SecretIDNumUses")?);
    new.login_cidrs = valid_networks(&mount.source, "cidr_list", stored.get("cidr_list")?);
    new.token_cidrs =
        valid_networks(&mount.source, "token_cidr_list", stored.get("token_cidr_list")?);
    new.metadata = stored.get("metadata")?;
    trim_metadata(mount, role, is_batch, &mut new.metadata);
    let role = role.to_owned();
    if !mount.store(move |cx| import::secret_id(cx, &role, &new))? {
        mount.source.note(
            "imported, but it cannot log in, because its CIDR blocks are not within its role's; \
             widen the role's, or replace the secret ID",
        );
    }
    Ok(())
}

/// Removes entries until the metadata fits into a token: the largest first, and those that a policy
/// names last. This grants nothing, because a rule whose template lacks a value can only deny.
fn trim_metadata(mount: &Mount, role: &str, is_batch: bool, metadata: &mut Metadata) {
    let size = |(key, value): (&String, &String)| key.len() + value.len() + ENTRY_BYTES;
    let fits = |metadata: &Metadata| {
        let mut of_login = metadata.clone();
        of_login.insert("role_name".into(), role.into());
        validate::metadata(&of_login).is_ok()
            && !(is_batch && of_login.iter().map(size).sum::<usize>() > BATCH_METADATA_BYTES_MAX)
    };
    if fits(metadata) {
        return;
    }
    let policies = String::from_iter(index_values(&mount.namespace.source, "sys/policy/", "Raw"));
    let is_named = |key: &str| {
        ["}", " "].iter().any(|end| policies.contains(&format!(".metadata.{key}{end}")))
    };
    let mut entries = Vec::from_iter(std::mem::take(metadata));
    entries.sort_by_cached_key(|(key, value)| (Reverse(is_named(key)), size((key, value))));
    let mut removed = Vec::new();
    for (key, value) in entries {
        metadata.insert(key.clone(), value);
        if !fits(metadata) {
            metadata.remove(&key);
            removed.push(format!("{key:.64}"));
        }
    }
    let count = removed.len();
    removed.truncate(REPORTED_KEYS_MAX);
    mount.source.note(&format!(
        "imported without {count} of its metadata keys, which do not fit into a token; check the \
         policies and applications that use them: {}",
        removed.join(", ")
    ));
}

fn login(_: &Mount, login: &mut Login<'_>) -> Result {
    login.keep_role("role_name")
}

/// A batch token has about 3,000 bytes, and also holds its policies.
const BATCH_METADATA_BYTES_MAX: usize = 2560;
/// What the encoding adds to an entry.
const ENTRY_BYTES: usize = 6;
const REPORTED_KEYS_MAX: usize = 32;

const ROLE: &[Rule] = &[
    Rule::Same(&["role_id", "secret_id_num_uses"]),
    Rule::Flags(&["bind_secret_id"]),
    Rule::Nanoseconds(&["secret_id_ttl"]),
];

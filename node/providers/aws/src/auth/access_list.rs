//! The instances that have logged in, and the role tags that are denied.
//!
//! Any process on an instance can read its identity document. So the first login fixes a nonce,
//! which later logins must present.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use conclave_mount::repair::{Fate, Finding, LostRow};
use conclave_mount::{Context, EngineError, Json, Response, format_time};
use conclave_provider::{existing, make_uuid, require};
use prost::Message;
use schemars::JsonSchema;
use serde::{Serialize, Serializer};

use super::document::Document;
use super::login::decode_base64;
use super::role::Role;
use super::{role_tag, tidy};

#[derive(Message, Serialize, JsonSchema)]
#[prost(skip_debug)]
pub(crate) struct Entry {
    #[prost(string, tag = "1")]
    pub(crate) role: String,
    #[prost(string, tag = "2")]
    pub(crate) client_nonce: String,
    #[prost(string, tag = "3")]
    pub(crate) pending_time: String,
    #[prost(bool, tag = "4")]
    pub(crate) disallow_reauthentication: bool,
    #[prost(uint64, tag = "5")]
    #[serde(rename = "creation_time", serialize_with = "rfc3339")]
    #[schemars(with = "String")]
    pub(crate) created_ms: u64,
    #[prost(uint64, tag = "6")]
    #[serde(rename = "expiration_time", serialize_with = "rfc3339")]
    #[schemars(with = "String")]
    pub(crate) expires_ms: u64,
}

/// Checks and records a login's nonce. Returns the nonce if it was generated here.
pub(crate) fn admit(
    cx: &mut Context<'_>,
    role_name: &str,
    role: &Role,
    document: &Document,
    nonce: Option<&str>,
) -> Result<Option<String>, EngineError> {
    let given = nonce.unwrap_or_default();
    require!(given.len() <= 128, "'nonce' is longer than 128 characters");
    let known = cx.load::<Entry>(&format!("{ACCESS_LIST}/{}", document.instance_id))?;
    if let Some(known) = &known {
        let is_closed = known.disallow_reauthentication || role.disallow_reauthentication;
        require!(!is_closed, "reauthentication is disabled");
        require!(document.pending_time >= known.pending_time, "the identity document is outdated");
        let migrated = role.allow_instance_migration && document.pending_time > known.pending_time;
        let matches = verify_slices_are_equal(given.as_bytes(), known.client_nonce.as_bytes());
        require!(migrated || matches.is_ok(), "client nonce mismatch");
    }
    let entry = Entry {
        role: role_name.to_lowercase(),
        client_nonce: nonce.map_or_else(|| make_uuid(cx), str::to_owned),
        pending_time: document.pending_time.clone(),
        disallow_reauthentication: role.disallow_reauthentication
            || nonce.is_some_and(str::is_empty),
        ..known.unwrap_or_default()
    };
    let is_needed = nonce.is_none() && !entry.disallow_reauthentication;
    let generated = is_needed.then(|| entry.client_nonce.clone());
    entry.store(cx, ACCESS_LIST, &document.instance_id, role).map(|()| generated)
}

/// Keeps an instance's entry for as long as a renewed token can live.
pub(crate) fn extend(
    cx: &mut Context<'_>,
    role: &Role,
    Document { instance_id, .. }: &Document,
) -> Result<(), EngineError> {
    let entry: Entry = existing(cx, &format!("{ACCESS_LIST}/{instance_id}"))?;
    entry.store(cx, ACCESS_LIST, instance_id, role)
}

impl Entry {
    pub(crate) fn store(
        mut self,
        cx: &mut Context<'_>,
        list: &str,
        name: &str,
        role: &Role,
    ) -> Result<(), EngineError> {
        let ttl_ms = cx.request.mount.max_lease_ttl_ms.max(role.token.0.max_ttl_ms);
        self.expires_ms = self.expires_ms.max(cx.request.now_ms.saturating_add(ttl_ms));
        if self.created_ms == 0 {
            self.created_ms = cx.request.now_ms;
            tidy::ensure_scheduled(cx, list)?;
        }
        cx.store(&format!("{list}/{name}"), &self)
    }
}

/// Takes over the entries that a forced promotion lost. An entry of either list only refuses logins.
pub(crate) fn repair(cx: &mut Context<'_>, lost: &mut LostRow<'_>) -> Result<(), EngineError> {
    match lost.path.split_once('/') {
        Some(("tidy", _)) => lost.ignore(),
        Some((list @ (ACCESS_LIST | DENY_LIST), _)) => {
            let Some(entry) = lost.decode::<Entry>()? else { return Ok(()) };
            lost.ignore();
            if lost.fate == Fate::Absent && !cx.storage().contains(lost.path)? {
                tidy::ensure_scheduled(cx, list)?;
                cx.store(lost.path, &entry)?;
                lost.report(Finding::access_removed(
                    list,
                    "The old cluster's new entries apply here too.",
                ));
            }
        }
        _ => {}
    }
    Ok(())
}

pub(crate) async fn list(mut cx: Context<'_>) -> Result<Response, EngineError> {
    cx.list(list_name(&cx))
}

pub(crate) async fn read(mut cx: Context<'_>) -> Result<Json<Entry>, EngineError> {
    cx.load(&entry_row(&cx))?.map(Json).ok_or_else(EngineError::not_found)
}

pub(crate) async fn delete(mut cx: Context<'_>) -> Result<(), EngineError> {
    cx.delete(&entry_row(&cx))
}

/// The list that the request's path refers to, by its current or its deprecated name.
pub(crate) fn list_name(cx: &Context<'_>) -> &'static str {
    let path = cx.request.path.trim_start_matches("config/").trim_start_matches("tidy/");
    if path.starts_with("identity-") { ACCESS_LIST } else { DENY_LIST }
}

/// The entry that the request's path names, in plain text or in base64.
pub(crate) fn entry_name(cx: &Context<'_>) -> String {
    let decoded = decode_base64("", Some(cx.param("entry"))).ok();
    decoded
        .and_then(|name| String::from_utf8(name).ok())
        .unwrap_or_else(|| cx.param("entry").into())
}

/// An instance ID is its own canonical name.
fn entry_row(cx: &Context<'_>) -> String {
    format!("{}/{}", list_name(cx), role_tag::canonical(&entry_name(cx)))
}

fn rfc3339<S: Serializer>(ms: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&format_time(*ms))
}

pub(crate) const ACCESS_LIST: &str = "identity-accesslist";
pub(crate) const DENY_LIST: &str = "roletag-denylist";

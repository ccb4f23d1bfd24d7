//! Vault's JSON envelope around a response's data.
//!
//! The data is already JSON and is copied in verbatim. It is parsed only for [`Shape::Legacy`].

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Serialize;
use serde_json::value::RawValue;

use crate::core::Response;
use crate::routes::is_document;

/// The layout of a response body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    /// The standard envelope.
    Enveloped,
    /// The envelope, with the data's fields repeated at the top level for old clients.
    Legacy,
    /// No envelope, unless the response is wrapped. Used for help, OpenAPI and OIDC.
    Bare,
}

impl Shape {
    /// The shape of responses at this path.
    pub(super) fn of(path: &str, is_help: bool) -> Self {
        if is_document(path, is_help) {
            return Self::Bare;
        }
        let below = LEGACY_PREFIXES.iter().find_map(|prefix| path.strip_prefix(prefix));
        let is_below = below.is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '-']));
        if is_below || LEGACY_PATHS.contains(&path) { Self::Legacy } else { Self::Enveloped }
    }
}

/// The body of a successful response. The envelope always has every field that clients expect.
pub(super) fn success(request_id: &str, response: &Response, shape: Shape) -> Bytes {
    let data: &[u8] = response.data.as_ref().map_or(b"null", |data| data.as_ref());
    if shape == Shape::Bare && response.wrap_info.is_none() {
        return [data, b"\n"].concat().into();
    }
    let is_legacy = shape == Shape::Legacy;
    let auth: &[u8] = response.auth.as_ref().map_or(b"null", |auth| auth.as_ref());
    let warnings = &response.warnings;
    let mut out = Vec::with_capacity(256 + data.len() * if is_legacy { 2 } else { 1 });
    out.extend_from_slice(b"{\"request_id\":");
    write_json(&mut out, request_id);
    out.extend_from_slice(b",\"lease_id\":");
    write_json(&mut out, &response.lease_id);
    out.extend_from_slice(b",\"renewable\":");
    write_json(&mut out, &response.renewable);
    out.extend_from_slice(b",\"lease_duration\":");
    write_json(&mut out, &response.lease_duration_s);
    out.extend_from_slice(b",\"data\":");
    out.extend_from_slice(data);
    out.extend_from_slice(b",\"wrap_info\":");
    out.extend_from_slice(response.wrap_info.as_ref().map_or(b"null", |info| info.as_ref()));
    out.extend_from_slice(b",\"warnings\":");
    if warnings.is_empty() {
        out.extend_from_slice(b"null");
    } else {
        write_json(&mut out, warnings.as_slice());
    }
    out.extend_from_slice(b",\"auth\":");
    out.extend_from_slice(auth);
    out.extend_from_slice(b",\"mount_type\":");
    write_json(&mut out, &*response.mount_type);
    if is_legacy {
        write_members(&mut out, data);
    }
    out.extend_from_slice(b"}\n");
    out.into()
}

/// The body of an error. An empty message gives an empty list, which clients read as "not found".
pub(super) fn errors(message: &str, data: Option<&Bytes>) -> Bytes {
    let mut out = Vec::with_capacity(32 + message.len());
    out.extend_from_slice(b"{\"errors\":");
    let list: &[&str] = if message.is_empty() { &[] } else { &[message] };
    write_json(&mut out, list);
    if let Some(data) = data {
        out.extend_from_slice(b",\"data\":");
        out.extend_from_slice(data);
    }
    out.extend_from_slice(b"}\n");
    out.into()
}

/// The envelope's own fields, which repeated data fields never replace.
const ENVELOPE_FIELDS: [&str; 9] = [
    "request_id",
    "lease_id",
    "renewable",
    "lease_duration",
    "data",
    "wrap_info",
    "warnings",
    "auth",
    "mount_type",
];

/// These paths have the legacy shape, as do those that extend them with `/` or `-`.
const LEGACY_PREFIXES: [&str; 7] = [
    "sys/mounts",
    "sys/auth",
    "sys/audit",
    "sys/policy",
    "sys/capabilities",
    "sys/key-status",
    "sys/config/auditing/request-headers",
];

/// Only these exact paths have the legacy shape.
const LEGACY_PATHS: [&str; 10] = [
    "sys/config/cors",
    "sys/ha-status",
    "sys/rekey/backup",
    "sys/rekey/recovery-key-backup",
    "sys/remount",
    "sys/rotate",
    "sys/rotate/keyring",
    "sys/rotate/recovery/backup",
    "sys/rotate/root/backup",
    "sys/wrapping/wrap",
];

/// Writes the members of the object `data`, each after a comma.
fn write_members(out: &mut Vec<u8>, data: &[u8]) {
    let members: BTreeMap<String, &RawValue> = serde_json::from_slice(data).unwrap_or_default();
    for (name, value) in
        members.iter().filter(|(name, _)| !ENVELOPE_FIELDS.contains(&name.as_str()))
    {
        out.push(b',');
        write_json(out, name);
        out.push(b':');
        out.extend_from_slice(value.get().as_bytes());
    }
}

fn write_json<T: Serialize + ?Sized>(out: &mut Vec<u8>, value: &T) {
    serde_json::to_writer(out, value).expect("strings and numbers are written as JSON into memory");
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Without `wrap_info`, the client could not unwrap the response.
    #[test]
    fn wrap_info_is_returned_in_every_shape() {
        let wrap_info = Some(Bytes::from_static(br#"{"token":"t"}"#));
        let response = Response { wrap_info, ..Response::default() };
        for shape in [Shape::Enveloped, Shape::Legacy, Shape::Bare] {
            let body = String::from_utf8(success("id", &response, shape).into()).unwrap();
            assert!(body.contains(r#""wrap_info":{"token":"t"}"#), "{shape:?}: {body}");
        }
    }

    #[test]
    fn legacy_fields_do_not_replace_envelope_fields() {
        let data = Some(Bytes::from_static(br#"{"a":1,"data":["deny"]}"#));
        let body = success("id", &Response { data, ..Response::default() }, Shape::Legacy);
        let body: serde_json::Value = serde_json::from_slice(&body).unwrap();
        assert_eq!([&body["a"], &body["data"]["a"]], [1, 1]);
    }

    #[test]
    fn only_legacy_paths_have_the_legacy_shape() {
        for path in [
            "sys/mounts",
            "sys/mounts/secret/tune",
            "sys/auth",
            "sys/audit-hash/file",
            "sys/policy/a",
            "sys/capabilities-self",
            "sys/key-status",
            "sys/config/cors",
            "sys/config/auditing/request-headers",
            "sys/config/auditing/request-headers/x-a",
            "sys/remount",
            "sys/rotate",
            "sys/rotate/keyring",
        ] {
            assert_eq!(Shape::of(path, false), Shape::Legacy, "{path}");
        }
        for path in [
            "sys/policies/acl",
            "sys/authority",
            "sys/remount/status/1",
            "sys/rotate/config",
            "sys/config/cors/x",
            "sys/config/ui/headers",
            "secret/sys/mounts",
        ] {
            assert_eq!(Shape::of(path, false), Shape::Enveloped, "{path}");
        }
        assert_eq!(Shape::of("sys/mounts", true), Shape::Bare);
    }
}

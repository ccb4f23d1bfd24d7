//! The `client_id` and `remote_address` of a record, which every audited request computes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ring::digest::{SHA256, digest};

use crate::namespaces;
use crate::tokens::TokenRecord;

/// Caches the client IDs of tokens without an entity.
#[derive(Default)]
pub(crate) struct ClientIds(Mutex<BTreeMap<String, String>>);

impl ClientIds {
    /// As in Vault, such tokens are one client if their namespace and policies are equal.
    pub(crate) fn of(&self, token: &TokenRecord) -> String {
        let text =
            [token.policies.join("\x7f"), namespaces::display_id(&token.namespace)].join("\0");
        let hash = |text: &String| BASE64_STANDARD.encode(digest(&SHA256, text.as_bytes()));
        if text.len() > CACHED_BYTES_MAX {
            return hash(&text);
        }
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if known.len() >= CACHED_MAX {
            known.clear();
        }
        known.entry(text).or_insert_with_key(hash).clone()
    }
}

/// Formats an address. `Display` takes 1,300 instructions for an IPv4 one.
pub(crate) fn address(address: IpAddr) -> String {
    let IpAddr::V4(address) = address else { return address.to_string() };
    let mut text = String::with_capacity(16);
    for octet in address.octets() {
        for unit in [100, 10, 1].into_iter().filter(|unit| octet.max(1) >= *unit) {
            text.push(char::from(b'0' + octet / unit % 10));
        }
        text.push('.');
    }
    text.pop();
    text
}

const CACHED_MAX: usize = 256;
const CACHED_BYTES_MAX: usize = 512;

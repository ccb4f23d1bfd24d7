//! `sys/rekey/backup` and its aliases: the PGP-encrypted shares of the last rekey that requested a
//! backup.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_barrier::Path;
use conclave_kernel::endpoint::Context;
use conclave_kernel::key_ceremonies::Share;
use conclave_kernel::pgp::PgpKey;
use conclave_kernel::transaction::update;
use conclave_kernel::{Error, Response, errors, rows};
use prost::Message;
use serde_json::json;

/// Tags are never reused.
#[derive(Clone, PartialEq, Message)]
struct Backup {
    #[prost(string, tag = "1")]
    nonce: String,
    #[prost(message, repeated, tag = "2")]
    shares: Vec<EncryptedShare>,
}

#[derive(Clone, PartialEq, Message)]
struct EncryptedShare {
    #[prost(string, tag = "1")]
    fingerprint: String,
    #[prost(bytes = "vec", tag = "2")]
    message: Vec<u8>,
}

/// Stores shares that are **already encrypted** to `keys`.
pub(crate) async fn store(
    cx: &Context<'_>,
    nonce: &str,
    keys: &[PgpKey],
    encrypted: &[Share],
) -> Result<(), Error> {
    let share = |(key, message): (&PgpKey, &Share)| EncryptedShare {
        fingerprint: key.fingerprint(),
        message: message.to_vec(),
    };
    let shares = keys.iter().zip(encrypted).map(share).collect();
    let record = Backup { nonce: nonce.to_owned(), shares };
    let row = row(&cx.request.path);
    update(&cx.kernel.barrier, |tx, _| rows::write(tx, &row, &record)).await
}

pub(crate) fn read(cx: &mut Context<'_>) -> Result<Response, Error> {
    let stored = cx.tx.get(&row(&cx.request.path)).map_err(errors::from_barrier)?;
    let stored = stored.ok_or_else(|| Error::invalid("no backed-up keys found"))?;
    let backup = Backup::decode(&stored.value[..])
        .map_err(|_| Error::internal("the stored rekey backup is malformed"))?;
    let by_fingerprint = |encode: fn(&[u8]) -> String| {
        let mut keys: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for share in &backup.shares {
            keys.entry(&share.fingerprint).or_default().push(encode(&share.message));
        }
        keys
    };
    Response::json(&json!({
        "nonce": backup.nonce,
        "keys": by_fingerprint(|message| hex::encode(message)),
        "keys_base64": by_fingerprint(|message| BASE64.encode(message)),
    }))
}

pub(crate) fn delete(cx: &mut Context<'_>) -> Result<Response, Error> {
    cx.tx.delete(&row(&cx.request.path)).map_err(errors::from_barrier)?;
    Ok(Response::empty())
}

fn row(request_path: &str) -> Path {
    rows::rekey_backup(if request_path.contains("recovery") { "recovery" } else { "unseal" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_encoding_is_stable() {
        let share = EncryptedShare { fingerprint: "ab".into(), message: vec![7] };
        let backup = Backup { nonce: "n".into(), shares: vec![share] };
        assert_eq!(hex::encode(backup.encode_to_vec()), "0a016e12070a026162120107");
    }
}

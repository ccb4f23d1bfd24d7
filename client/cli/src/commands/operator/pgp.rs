//! PGP public keys from files, for `init`, `rekey` and `generate-root`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::Failure;

/// Reads an armored, base64 or binary key, and returns it in base64. The server validates it.
pub(super) fn read_key(path: &str) -> Result<String, Failure> {
    if path.starts_with("keybase:") {
        let message = "keybase: keys are not supported; download the public key and pass its file";
        return Err(Failure::local(message.into()));
    }
    let path = path.trim().trim_start_matches('@');
    let failed = |why: &str| Failure::local(format!("cannot read the PGP key {path:?}: {why}"));
    let bytes = std::fs::read(path).map_err(|error| failed(&error.to_string()))?;
    let text = conclave_sdk::decode_text(&bytes).filter(|text| !text.contains('\0'));
    let key = match &text {
        Some(armor) if armor.contains("-----BEGIN PGP") => STANDARD.encode(armor),
        Some(base64) => base64.split_whitespace().collect(),
        None => STANDARD.encode(&bytes),
    };
    // An empty value would mean "do not encrypt", and a private key must not leave this machine.
    let first_byte = STANDARD.decode(key.get(..4).unwrap_or_default()).unwrap_or_default();
    match first_byte.first() {
        None => Err(failed("the file is empty or not a key")),
        Some(0x94..=0x96 | 0xc5) => Err(failed(PRIVATE)),
        _ if text.is_some_and(|text| text.contains("PRIVATE KEY")) => Err(failed(PRIVATE)),
        _ => Ok(key),
    }
}

pub(super) fn read_keys(paths: &[String]) -> Result<Vec<String>, Failure> {
    paths.iter().map(|path| read_key(path)).collect()
}

pub(super) const HOW_TO_DECRYPT: &str =
    "Decrypt a PGP-encrypted value with: echo VALUE | base64 -d | gpg --decrypt\n\n";

const PRIVATE: &str = "it is a private key; export the public key with `gpg --export`";

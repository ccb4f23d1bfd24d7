//! Key transport for import and BYOK export: `RSA-OAEP(ephemeral) || AES-KWP(ephemeral, key)`.
//!
//! This is `CKM_RSA_AES_KEY_WRAP` of PKCS #11; AES-KWP is RFC 5649.

use aws_lc_rs::key_wrap::{AES_128, AES_256, AesKek, KeyWrapPadded};
use aws_lc_rs::rsa::{
    OAEP_SHA1_MGF1SHA1, OAEP_SHA256_MGF1SHA256, OAEP_SHA384_MGF1SHA384, OAEP_SHA512_MGF1SHA512,
};
use conclave_mount::EngineError;
use zeroize::Zeroizing;

use super::rsa::{self, Padding};
use super::{Secret, failed, make_secret};

/// The OAEP padding that the request field `field` names. The default is SHA-256.
pub(crate) fn padding(field: &str, hash: Option<&str>) -> Result<Padding, EngineError> {
    Ok(Padding::Oaep(match hash.unwrap_or_default().to_ascii_uppercase().as_str() {
        "SHA1" => &OAEP_SHA1_MGF1SHA1,
        "" | "SHA256" => &OAEP_SHA256_MGF1SHA256,
        "SHA384" => &OAEP_SHA384_MGF1SHA384,
        "SHA512" => &OAEP_SHA512_MGF1SHA512,
        _ => {
            let message = format!("'{field}' must be SHA1, SHA256, SHA384 or SHA512");
            return Err(EngineError::invalid(message));
        }
    }))
}

pub(crate) fn wrap(public: &[u8], padding: Padding, key: &[u8]) -> Result<Vec<u8>, EngineError> {
    let ephemeral = make_secret(32)?;
    let mut wrapped = rsa::encrypt(public, padding, &ephemeral)?;
    let mut output = vec![0; key.len() + 15];
    let cipher = AesKek::new(&AES_256, &ephemeral).map_err(failed)?;
    wrapped.extend_from_slice(cipher.wrap_with_padding(key, &mut output).map_err(failed)?);
    Ok(wrapped)
}

pub(crate) fn unwrap(
    private: &rsa::PrivateKey,
    padding: Padding,
    wrapped: &[u8],
) -> Result<Secret, EngineError> {
    let (ephemeral, key) = wrapped
        .split_at_checked(private.length())
        .filter(|(_, key)| key.len() >= 16)
        .ok_or_else(|| EngineError::invalid("provided ciphertext is too short"))?;
    let open = || {
        let ephemeral = private.decrypt(padding, ephemeral).ok()?;
        let aes = if ephemeral.len() == 16 { &AES_128 } else { &AES_256 };
        let mut output = Zeroizing::new(vec![0; key.len()]);
        let length = AesKek::new(aes, &ephemeral).ok()?.unwrap_with_padding(key, &mut output);
        let length = length.ok()?.len();
        output.truncate(length);
        Some(output)
    };
    open().ok_or_else(|| {
        EngineError::invalid(
            "cannot unwrap 'ciphertext'; check the wrapping key and 'hash_function'",
        )
    })
}

//! The nonce of AES-GCM, which some modules insist on choosing.
//!
//! | Module | Takes | Returns its own nonce |
//! |---|---|---|
//! | Most | A random nonce | Never, or in place of the given one |
//! | AWS CloudHSM | 12 zero bytes | In their place |
//! | Thales Luna in FIPS mode | None | After the tag, 16 bytes long |
//!
//! The stored form is always `nonce || encrypted key || tag`.

/// Encrypts a 32-byte key with `gcm`, trying each convention while the module `refuses` it.
/// Returns `None` if the module's output has an unknown form.
pub(crate) fn encrypt<E>(
    random: [u8; NONCE_BYTES],
    gcm: impl FnMut(&mut [u8]) -> Result<Vec<u8>, E>,
    refuses: impl Fn(&E) -> bool,
) -> Result<Option<Vec<u8>>, E> {
    encrypt_to(ENCRYPTED_BYTES, random, gcm, refuses)
}

/// Like [`encrypt`], for data that has `encrypted_bytes` with its tag.
pub(crate) fn encrypt_to<E>(
    encrypted_bytes: usize,
    random: [u8; NONCE_BYTES],
    mut gcm: impl FnMut(&mut [u8]) -> Result<Vec<u8>, E>,
    refuses: impl Fn(&E) -> bool,
) -> Result<Option<Vec<u8>>, E> {
    let mut first_refusal = None;
    // The empty nonce points into a buffer too, in case a module writes to it regardless.
    let zeroes = [0; NONCE_BYTES];
    for (mut buffer, length) in [(random, NONCE_BYTES), (zeroes, NONCE_BYTES), (zeroes, 0)] {
        match gcm(&mut buffer[..length]) {
            Ok(output) => {
                if let Some(stored) = join(&buffer[..length], &output, encrypted_bytes) {
                    return Ok(Some(stored));
                }
            }
            Err(error) if refuses(&error) => first_refusal = first_refusal.or(Some(error)),
            Err(error) => return Err(error),
        }
    }
    first_refusal.map_or(Ok(None), Err)
}

/// Separates the stored form into the nonce and the rest.
pub(crate) fn split(stored: &[u8]) -> Option<(&[u8], &[u8])> {
    let (nonce, encrypted) = stored.split_at(stored.len().checked_sub(ENCRYPTED_BYTES)?);
    is_usable(nonce).then_some((nonce, encrypted))
}

fn join(parameter: &[u8], output: &[u8], encrypted_bytes: usize) -> Option<Vec<u8>> {
    let (encrypted, appended) = output.split_at_checked(encrypted_bytes)?;
    let nonce = if appended.is_empty() { parameter } else { appended };
    is_usable(nonce).then(|| [nonce, encrypted].concat())
}

/// A module that encrypts under zeroes or an empty nonce would repeat it, which breaks GCM.
fn is_usable(nonce: &[u8]) -> bool {
    (NONCE_BYTES..=16).contains(&nonce.len()) && nonce.iter().any(|byte| *byte != 0)
}

pub(crate) const NONCE_BYTES: usize = 12;
/// A key and its tag.
const ENCRYPTED_BYTES: usize = 32 + 16;

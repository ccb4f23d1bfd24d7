//! Encrypted copies of a command's variables, for use while the cluster is unreachable.
//!
//! A file is a salt followed by AES-256-GCM ciphertext of the time and the content. The key comes
//! from a passphrase, because the token is stored on the same disk.

use std::fs;
use std::io::ErrorKind;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::pbkdf2;

use crate::{Error, files};

/// The copies that were read with one token.
pub struct OfflineCopies(PathBuf);

impl OfflineCopies {
    /// The copies of `token` in the CLI's cache directory.
    pub fn new(cache: &Path, token: &str) -> Self {
        Self(cache.join(DIRECTORY).join(files::hash(token)))
    }

    /// Whether any token may have copies.
    pub fn exist(cache: &Path) -> bool {
        cache.join(DIRECTORY).exists()
    }

    /// Replaces the copy of `request`, which describes what was read. `now` is in Unix seconds.
    pub fn save(
        &self,
        request: &str,
        passphrase: &str,
        now: i64,
        content: &[u8],
    ) -> Result<(), Error> {
        let (path, mut salt) = (self.0.join(files::hash(request)), [0; SALT_BYTES]);
        getrandom::fill(&mut salt).map_err(Error::file(&path))?;
        let mut data = [&now.to_be_bytes(), content].concat();
        let (key, nonce) = key(passphrase, &salt)?;
        key.seal_in_place_append_tag(nonce, Aad::from(request), &mut data)
            .map_err(Error::file(&path))?;
        files::write_private(&path, &[&salt, &data[..]].concat())
    }

    /// Returns the copy's time and content.
    pub fn load(&self, request: &str, passphrase: &str, now: i64) -> Result<(i64, Vec<u8>), Error> {
        let path = self.0.join(files::hash(request));
        let mut data = fs::read(&path).map_err(|error| match error.kind() {
            ErrorKind::NotFound => Error("there is no offline copy".into()),
            _ => Error::file(&path)(error),
        })?;
        let invalid = || Error("the passphrase is wrong, or the offline copy is damaged".into());
        let (salt, data) = data.split_at_mut_checked(SALT_BYTES).ok_or_else(invalid)?;
        let (key, nonce) = key(passphrase, salt)?;
        let data = key.open_in_place(nonce, Aad::from(request), data).map_err(|_| invalid())?;
        let (time, content) = data.split_first_chunk().ok_or_else(invalid)?;
        let time = i64::from_be_bytes(*time);
        if now.abs_diff(time) > AGE_DAYS_MAX * 24 * 3600 {
            fs::remove_file(&path).map_err(Error::file(&path))?;
            return Err(Error(format!("the offline copy is older than {AGE_DAYS_MAX} days")));
        }
        Ok((time, content.to_vec()))
    }

    /// Deletes the token's copies.
    pub fn delete(&self) -> Result<(), Error> {
        if self.0.exists() {
            fs::remove_dir_all(&self.0).map_err(Error::file(&self.0))?;
        }
        Ok(())
    }
}

/// Each salt encrypts one message, so the nonce can be constant.
fn key(passphrase: &str, salt: &[u8]) -> Result<(LessSafeKey, Nonce), Error> {
    let mut key = [0; 32];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ITERATIONS, salt, passphrase.as_bytes(), &mut key);
    let key =
        UnboundKey::new(&AES_256_GCM, &key).map_err(|_| Error("cannot derive a key".into()))?;
    Ok((LessSafeKey::new(key), Nonce::assume_unique_for_key([0; 12])))
}

const DIRECTORY: &str = "offline-v1";
const SALT_BYTES: usize = 32;
const ITERATIONS: NonZeroU32 = NonZeroU32::new(600_000).expect("it is not zero");
const AGE_DAYS_MAX: u64 = 7;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_needs_its_token_request_and_passphrase_and_expires() {
        let cache = tempfile::tempdir().unwrap();
        let copies = OfflineCopies::new(cache.path(), "token");
        copies.save("dev", "phrase", 5, b"canary").unwrap();
        assert_eq!(copies.load("dev", "phrase", 9).unwrap(), (5, b"canary".to_vec()));
        assert!(copies.load("dev", "wrong", 9).is_err());
        assert!(copies.load("prod", "phrase", 9).is_err());
        assert!(OfflineCopies::new(cache.path(), "other").load("dev", "phrase", 9).is_err());
        assert!(copies.load("dev", "phrase", 700_000).unwrap_err().0.contains("older"));
        assert!(copies.load("dev", "phrase", 9).is_err());
    }
}

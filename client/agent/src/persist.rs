//! The persistent cache, which hands the token and its leases to the next process.
//!
//! ```text
//! file = HEADER | salt (32 bytes) | AES-256-GCM(key, nonce = 0, aad = HEADER, JSON)
//! key  = HKDF-SHA256(service account token, salt, info = HEADER)                      RFC 5869
//! ```
//!
//! Each write has a new salt, so a key is used once. **The file holds no key.** Decrypting it
//! requires the service account token.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fs, io};

use aws_lc_rs::error::Unspecified;
use aws_lc_rs::{aead, hkdf};
use conclave_sdk::{Auth, Token};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::Notify;
use tracing::{info, warn};

use crate::Error;
use crate::block::Block;
use crate::files::{self, Attributes};
use crate::time::{self, Task};

/// The `persist` block.
pub(crate) struct Settings {
    file: PathBuf,
    secret_file: PathBuf,
    keep_after_import: bool,
    exit_on_error: bool,
}

/// The records. Clones share them, and the default store discards them.
#[derive(Clone, Default)]
pub(crate) struct Store(Option<Arc<Shared>>);

#[derive(Clone, Copy)]
pub(crate) enum Section {
    /// The credentials in templates, which are dropped with the auto-auth token.
    Templates,
    /// The API proxy's cache.
    Responses,
}

struct Shared {
    settings: Settings,
    state: Mutex<State>,
    changed: Notify,
}

struct State {
    contents: Contents,
    /// The secret that encrypts the file; `None` if the file is out of date.
    saved_with: Option<Vec<u8>>,
    saves: bool,
}

#[derive(Default, Serialize, Deserialize)]
struct Contents {
    token: Option<String>,
    templates: BTreeMap<String, Value>,
    responses: BTreeMap<String, Value>,
}

impl Settings {
    pub(crate) fn parse(kind: &str, block: &mut Block) -> Result<Self, Error> {
        if kind != "kubernetes" {
            return Err(block.error("the persist type must be \"kubernetes\""));
        }
        let directory = PathBuf::from(block.required("path")?);
        if !directory.is_dir() {
            return Err(block.error("path must be an existing directory"));
        }
        Ok(Self {
            file: directory.join("conclave-agent-cache"),
            secret_file: block.path("service_account_token_file")?.unwrap_or(TOKEN_FILE.into()),
            keep_after_import: block.flag("keep_after_import", false)?,
            exit_on_error: block.flag("exit_on_err", false)?,
        })
    }

    /// Imports the file of an earlier process, if there is one.
    pub(crate) fn open(self) -> Result<Store, Error> {
        let (mut contents, mut saves) = (Contents::default(), true);
        match self.import(&self.secret()?).map_err(Error::file("restore", &self.file)) {
            Ok(None) => {}
            Ok(Some(imported)) => {
                info!("restored the cache from {}", self.file.display());
                (contents, saves) = (imported, self.keep_after_import);
            }
            Err(error) if self.exit_on_error => return Err(error),
            Err(error) => warn!("starting with an empty cache: {error}"),
        }
        if !saves {
            fs::remove_file(&self.file).map_err(Error::file("remove", &self.file))?;
        }
        let state = Mutex::new(State { contents, saved_with: None, saves });
        Ok(Store(Some(Arc::new(Shared { settings: self, state, changed: Notify::new() }))))
    }

    fn import(&self, secret: &[u8]) -> io::Result<Option<Contents>> {
        let file = match files::read_destination(&self.file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let contents = decrypt(secret, &file).ok().and_then(|it| serde_json::from_slice(&it).ok());
        let invalid = "it is damaged, or was written with another service account token";
        contents.map(Some).ok_or_else(|| io::Error::other(invalid))
    }

    fn secret(&self) -> Result<Vec<u8>, Error> {
        let path = &self.secret_file;
        let secret = files::read(path, None).map_err(Error::file("read", path))?;
        let secret = Some(secret.trim_ascii().to_vec()).filter(|secret| !secret.is_empty());
        secret.ok_or("it is empty").map_err(Error::file("use", path))
    }
}

impl Store {
    /// Keeps the file up to date, also when Kubernetes rotates the service account token.
    pub(crate) fn keep_saved(&self) -> Option<Task> {
        let (store, shared) = (self.clone(), self.0.clone()?);
        Some(Task::spawn(async move {
            loop {
                time::within(SECRET_INTERVAL, shared.changed.notified()).await;
                store.save();
                time::sleep(SAVE_PAUSE).await;
            }
        }))
    }

    /// Writes the file if it is out of date.
    pub(crate) fn save(&self) {
        if let Some(Err(error)) = self.0.as_deref().map(Shared::save) {
            warn!("cannot save the cache: {error}");
        }
    }

    pub(crate) fn token(&self) -> Option<Token> {
        self.0.as_ref()?.lock().contents.token.clone().map(Token::new)
    }

    /// Records the current auto-auth token, unless checking it later would spend one of its uses.
    pub(crate) fn set_token(&self, auth: &Auth) {
        if !self.has_token(auth) {
            self.change(|contents| {
                contents.token = (!auth.has_limited_uses).then(|| auth.token.expose().to_owned());
                contents.templates.clear();
            });
        }
    }

    pub(crate) fn has_token(&self, auth: &Auth) -> bool {
        self.token().is_some_and(|token| token.expose() == auth.token.expose())
    }

    pub(crate) fn keys(&self, section: Section) -> Vec<String> {
        let keys = |shared: &Shared| shared.lock().contents.of(section).keys().cloned().collect();
        self.0.as_deref().map(keys).unwrap_or_default()
    }

    pub(crate) fn get<T: DeserializeOwned>(&self, section: Section, key: &str) -> Option<T> {
        T::deserialize(self.0.as_ref()?.lock().contents.of(section).get(key)?).ok()
    }

    pub(crate) fn put(&self, section: Section, key: &str, record: &impl Serialize) {
        self.change(|contents| {
            let record = serde_json::to_value(record).ok();
            contents.of(section).extend(record.map(|record| (key.to_owned(), record)));
        });
    }

    pub(crate) fn remove(&self, section: Section, key: &str) {
        self.change(|contents| _ = contents.of(section).remove(key));
    }

    fn change(&self, change: impl FnOnce(&mut Contents)) {
        let Some(shared) = &self.0 else { return };
        let mut state = shared.lock();
        change(&mut state.contents);
        state.saved_with = None;
        shared.changed.notify_one();
    }
}

impl Shared {
    fn save(&self) -> Result<(), Error> {
        let (mut state, path) = (self.lock(), &self.settings.file);
        if !state.saves {
            return Ok(());
        }
        let secret = self.settings.secret()?;
        if state.saved_with.as_ref() != Some(&secret) {
            let json = serde_json::to_vec(&state.contents).map_err(Error::file("write", path))?;
            let file = encrypt(&secret, json).map_err(Error::file("encrypt", path))?;
            let private = Attributes { mode: Some(0o600), ..Attributes::default() };
            files::write(path, &file, private).map_err(Error::file("write", path))?;
            state.saved_with = Some(secret);
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Contents {
    fn of(&mut self, section: Section) -> &mut BTreeMap<String, Value> {
        match section {
            Section::Templates => &mut self.templates,
            Section::Responses => &mut self.responses,
        }
    }
}

fn encrypt(secret: &[u8], mut json: Vec<u8>) -> Result<Vec<u8>, Unspecified> {
    let mut salt = [0; SALT_BYTES];
    getrandom::fill(&mut salt).map_err(|_| Unspecified)?;
    let (key, nonce) = derive_key(secret, &salt)?;
    key.seal_in_place_append_tag(nonce, aead::Aad::from(HEADER), &mut json)?;
    Ok([HEADER, &salt, &json].concat())
}

fn decrypt(secret: &[u8], file: &[u8]) -> Result<Vec<u8>, Unspecified> {
    let body = file.strip_prefix(HEADER).and_then(|body| body.split_at_checked(SALT_BYTES));
    let (salt, ciphertext) = body.ok_or(Unspecified)?;
    let ((key, nonce), mut buffer) = (derive_key(secret, salt)?, ciphertext.to_vec());
    key.open_in_place(nonce, aead::Aad::from(HEADER), &mut buffer).map(|json| json.to_vec())
}

fn derive_key(secret: &[u8], salt: &[u8]) -> Result<(aead::LessSafeKey, aead::Nonce), Unspecified> {
    let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(secret);
    let key = aead::UnboundKey::from(extracted.expand(&[HEADER], &aead::AES_256_GCM)?);
    Ok((aead::LessSafeKey::new(key), aead::Nonce::assume_unique_for_key([0; aead::NONCE_LEN])))
}

const HEADER: &[u8] = b"conclave agent cache 1\n";
const SALT_BYTES: usize = 32;
const TOKEN_FILE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";
const SECRET_INTERVAL: Duration = Duration::from_secs(5);
const SAVE_PAUSE: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_token_opens_an_unchanged_file() {
        let file = encrypt(b"token", b"canary".to_vec()).unwrap();
        assert_eq!(decrypt(b"token", &file).unwrap(), b"canary");
        assert_ne!(encrypt(b"token", b"canary".to_vec()).unwrap(), file);
        assert!(decrypt(b"other", &file).is_err());
        for index in 0..file.len() {
            let mut changed = file.clone();
            changed[index] ^= 1;
            assert!(decrypt(b"token", &changed).is_err());
            assert!(decrypt(b"token", &file[..index]).is_err());
        }
    }

    #[test]
    fn the_layout_is_stable() {
        let file = [
            HEADER,
            &[7; SALT_BYTES],
            &hex::decode("52e1a55c99278c88fe96a30d8206e71b8e12").unwrap(),
        ]
        .concat();
        assert_eq!(decrypt(b"token", &file).unwrap(), b"{}");
    }

    #[test]
    fn the_file_follows_a_rotated_service_account_token() {
        let directory = tempfile::tempdir().unwrap();
        let [file, secret_file] = ["cache", "token"].map(|name| directory.path().join(name));
        let open = || {
            let (file, secret_file) = (file.clone(), secret_file.clone());
            Settings { file, secret_file, keep_after_import: true, exit_on_error: true }.open()
        };
        fs::write(&secret_file, "first").unwrap();
        let store = open().unwrap();
        store.put(Section::Responses, "key", &1);
        store.save();
        fs::write(&secret_file, "second").unwrap();
        assert!(open().err().unwrap().0.contains("another service account token"));
        store.save();
        assert_eq!(open().unwrap().get::<u8>(Section::Responses, "key"), Some(1));
    }
}

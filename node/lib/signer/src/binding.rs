//! How requests and stored records refer to a managed key.

use conclave_base::EngineError;
use conclave_x509::{KeyType, PublicKey};
use prost::Message;

/// What an engine stores instead of a private key. It holds no secret. Tags are never reused.
///
/// The name finds the key, and the public key or check value identifies it. A key that is deleted
/// from the registry and registered again under its name therefore keeps working.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Binding {
    /// The key's name in the registry of its namespace.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The UUID that the key had in the registry when it was bound.
    #[prost(string, tag = "2")]
    pub id: String,
    /// The `SubjectPublicKeyInfo`; empty for a symmetric key.
    #[prost(bytes = "vec", tag = "3")]
    pub public_key: Vec<u8>,
    /// For a symmetric key, its ciphertext of a fixed text.
    #[prost(bytes = "vec", tag = "4")]
    pub check_value: Vec<u8>,
}

impl Binding {
    /// The public key, unless the key is symmetric.
    pub fn public_key(&self) -> Option<PublicKey> {
        PublicKey::from_der(&self.public_key).ok()
    }

    /// The public key and its type.
    ///
    /// # Errors
    /// The key is symmetric.
    pub fn signing_key(&self) -> Result<(PublicKey, KeyType), EngineError> {
        let typed = self.public_key().and_then(|key| key.key_type().map(|kind| (key, kind)));
        typed.ok_or_else(|| {
            EngineError::invalid(format!(
                "managed key {:?} is symmetric, so it cannot sign",
                self.name
            ))
        })
    }
}

/// A request's choice of a managed key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selector<'a> {
    /// The field `managed_key_name`.
    Name(&'a str),
    /// The field `managed_key_id`.
    Id(&'a str),
}

impl<'a> Selector<'a> {
    /// Reads the two fields. Returns `None` if both are missing or empty.
    ///
    /// # Errors
    /// Both are set.
    pub fn of(name: Option<&'a str>, id: Option<&'a str>) -> Result<Option<Self>, EngineError> {
        match [name, id].map(|field| field.filter(|text| !text.is_empty())) {
            [Some(_), Some(_)] => {
                Err(EngineError::invalid("set only one of 'managed_key_name' and 'managed_key_id'"))
            }
            [name, id] => Ok(name.map(Self::Name).or(id.map(Self::Id))),
        }
    }

    /// Like [`Self::of`], for a request that needs a managed key.
    ///
    /// # Errors
    /// Both fields or neither are set.
    pub fn required(name: Option<&'a str>, id: Option<&'a str>) -> Result<Self, EngineError> {
        let missing = || EngineError::invalid("'managed_key_name' or 'managed_key_id' is required");
        Self::of(name, id)?.ok_or_else(missing)
    }
}

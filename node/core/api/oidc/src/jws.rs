//! Signs and verifies identity tokens with a named key.

use conclave_barrier::Transaction;
use conclave_jose::compact;
use conclave_kernel::Error;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::signing_key::{KeyRecord, PairRecord};

const TOKEN_BYTES_MAX: usize = 128 << 10;

#[derive(Serialize, Deserialize)]
struct Header {
    alg: String,
    #[serde(default)]
    kid: String,
}

/// Signs claims with the key's current pair.
pub(crate) fn sign(
    tx: &mut Transaction,
    key: &KeyRecord,
    claims: &impl Serialize,
) -> Result<String, Error> {
    let pair = key.signing.as_ref().ok_or_else(|| Error::internal("a key has no pair yet"))?;
    let header = Header { alg: pair.algorithm().name().to_owned(), kid: pair.id.clone() };
    let (header, claims) = (to_json(&header)?, to_json(claims)?);
    compact::sign(&pair.load_private_key(tx)?, &header, &claims)
        .map_err(|_| Error::internal("cannot sign an identity token"))
}

fn to_json(part: &impl Serialize) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(part).map_err(|_| Error::internal("cannot serialize an identity token"))
}

/// A parsed token whose signature has not been checked.
pub(crate) struct Unverified<'a> {
    header: Header,
    jws: compact::Jws<'a>,
}

impl<'a> Unverified<'a> {
    pub(crate) fn parse(token: &'a str) -> Option<Self> {
        let jws = compact::Jws::parse(token, TOKEN_BYTES_MAX)?;
        Some(Self { header: serde_json::from_slice(jws.header()).ok()?, jws })
    }

    /// Returns the claims if one of `pairs` signed them. The pair determines the algorithm.
    pub(crate) fn verify<'p>(
        &self,
        pairs: impl IntoIterator<Item = &'p PairRecord>,
    ) -> Option<Map<String, Value>> {
        let Header { alg, kid } = &self.header;
        let is_named = |pair: &&PairRecord| pair.id == *kid && pair.algorithm().name() == alg;
        let pair = pairs.into_iter().find(is_named)?;
        serde_json::from_slice(self.jws.verify(pair.algorithm(), &pair.public)?).ok()
    }
}

//! Authorization codes and access tokens.

use conclave_barrier::{Barrier, Transaction};
use conclave_kernel::internal::Ancestry;
use conclave_kernel::internal::clock::is_future;
use conclave_kernel::tokens::{predates_restore, stateless};
use conclave_kernel::transaction::update;
use conclave_kernel::{Error, Kernel, denials, spent_codes};
use conclave_ports::Ports;
use prost::Message;
use zeroize::Zeroizing;

use super::oauth_error::{INVALID_GRANT, oauth_error};
use super::pkce::Method;

pub(super) const CODE_TTL_MS: u64 = 300_000;

/// A code must fit in a URL.
const CODE_BYTES_MAX: usize = 4096;

const CODE: &[u8] = b"conclave authorization code 1";
const ACCESS_TOKEN: &[u8] = b"conclave access token 1";

/// The prefix of batch tokens, which log redactors recognize.
const ACCESS_TOKEN_PREFIX: &str = "hvb.";

/// Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct Code {
    #[prost(string, tag = "1")]
    pub(super) provider: String,
    #[prost(string, tag = "2")]
    pub(super) client_id: String,
    #[prost(string, tag = "3")]
    pub(super) entity_id: String,
    #[prost(string, tag = "4")]
    pub(super) redirect_uri: String,
    #[prost(string, tag = "5")]
    pub(super) nonce: String,
    #[prost(string, repeated, tag = "6")]
    pub(super) scopes: Vec<String>,
    /// The login time; 0 unless the client sent `max_age`.
    #[prost(uint64, tag = "7")]
    pub(super) auth_time_s: u64,
    /// Empty without PKCE.
    #[prost(string, tag = "8")]
    pub(super) challenge: String,
    #[prost(enumeration = "Method", tag = "9")]
    pub(super) method: i32,
    #[prost(uint64, tag = "10")]
    pub(super) expires_ms: u64,
    /// Valid only in this cluster epoch, because a restore may lose the record of its use.
    #[prost(uint64, tag = "11")]
    pub(super) epoch: u64,
    /// The issuing namespace. Spent codes are stored cluster-wide, so without it a client of
    /// another namespace could spend this one.
    #[prost(bytes = "vec", tag = "12")]
    pub(super) namespace: Vec<u8>,
    /// Valid only in this history, because a restored cluster can have the same epoch.
    #[prost(fixed64, tag = "13")]
    pub(super) history: u64,
}

/// A decrypted code, with the salt that identifies it once spent.
pub(super) struct Presented {
    pub(super) code: Code,
    salt: [u8; 32],
}

/// Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct AccessToken {
    #[prost(string, tag = "1")]
    pub(super) provider: String,
    #[prost(string, tag = "2")]
    pub(super) client_id: String,
    #[prost(string, tag = "3")]
    pub(super) entity_id: String,
    #[prost(string, repeated, tag = "4")]
    pub(super) scopes: Vec<String>,
    #[prost(uint64, tag = "5")]
    pub(super) expires_ms: u64,
    /// 0 if an older version issued it.
    #[prost(uint64, tag = "6")]
    pub(super) issued_ms: u64,
    /// The digest of its code, under which a leak revocation denies both.
    #[prost(bytes = "vec", tag = "7")]
    pub(super) sign_in: Vec<u8>,
    /// The history that issued it; see [`Ancestry`].
    #[prost(fixed64, tag = "8")]
    pub(super) history: u64,
}

impl Code {
    pub(super) fn encrypt(&self, barrier: &Barrier, ports: &Ports) -> Result<String, Error> {
        let record = Zeroizing::new(self.encode_to_vec());
        let text = stateless::encrypt(barrier, ports, CODE, record)?;
        if text.len() > CODE_BYTES_MAX {
            return Err(Error::invalid(
                "the code would be too long; send a shorter redirect_uri, nonce or scope",
            ));
        }
        Ok(text.to_string())
    }
}

impl Presented {
    /// Accepts an unexpired, unspent code of this namespace and epoch. A concurrent exchange makes
    /// the commit conflict.
    pub(super) fn decrypt(
        barrier: &Barrier,
        tx: &mut Transaction,
        text: &str,
        namespace: &[u8],
        now_ms: u64,
    ) -> Result<Self, Error> {
        let refused = || oauth_error(INVALID_GRANT, "authorization grant is invalid or expired");
        let decrypted = stateless::decrypt(barrier, CODE, text).ok_or_else(refused)?;
        let code = Code::decode(decrypted.record.as_slice())
            .map_err(|_| Error::internal("an authorization code cannot be read"))?;
        if code.namespace.as_slice() != namespace {
            return Err(refused());
        }
        if spent_codes::is_spent(tx, &decrypted.salt)?
            || denials::contains(tx, &denials::digest(barrier, text))?
            || code.expires_ms <= now_ms
            || is_future(code.expires_ms, now_ms + CODE_TTL_MS)
            || predates_restore(tx, namespace, code.expires_ms.saturating_sub(CODE_TTL_MS))?
            || code.epoch != tx.view().epoch()
            || code.history != Ancestry::load(tx.view().as_ref())?.history()
        {
            return Err(refused());
        }
        Ok(Self { code, salt: decrypted.salt })
    }

    pub(super) fn spend(&self, tx: &mut Transaction) -> Result<(), Error> {
        spent_codes::spend(tx, &self.salt, self.code.expires_ms)
    }

    /// Spends the code of a rejected exchange in a separate transaction.
    pub(super) async fn burn(&self, kernel: &Kernel) -> Result<(), Error> {
        update(&kernel.barrier, |tx, _| self.spend(tx)).await
    }
}

impl AccessToken {
    pub(super) fn encrypt(&self, barrier: &Barrier, ports: &Ports) -> Result<String, Error> {
        let record = Zeroizing::new(self.encode_to_vec());
        let text = stateless::encrypt(barrier, ports, ACCESS_TOKEN, record)?;
        Ok([ACCESS_TOKEN_PREFIX, &text].concat())
    }

    /// Returns `None` if the token is invalid or expired.
    pub(super) fn decrypt(barrier: &Barrier, text: &str, now_ms: u64) -> Option<Self> {
        let text = text.strip_prefix(ACCESS_TOKEN_PREFIX)?;
        let decrypted = stateless::decrypt(barrier, ACCESS_TOKEN, text)?;
        let token = Self::decode(decrypted.record.as_slice()).ok()?;
        (now_ms < token.expires_ms && !is_future(token.issued_ms, now_ms)).then_some(token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Codes and access tokens must stay valid across an upgrade.
    #[test]
    fn golden_layouts() {
        let code = Code {
            provider: "p".into(),
            client_id: "c".into(),
            entity_id: "e".into(),
            redirect_uri: "r".into(),
            nonce: "n".into(),
            scopes: vec!["s".into()],
            auth_time_s: 7,
            challenge: "h".into(),
            method: Method::S256 as i32,
            expires_ms: 10,
            epoch: 11,
            namespace: vec![12],
            history: 0,
        };
        assert_eq!(
            hex::encode(code.encode_to_vec()),
            "0a01701201631a01652201722a016e32017338074201684801500a580b62010c"
        );
        let token = AccessToken {
            provider: "p".into(),
            client_id: "c".into(),
            entity_id: "e".into(),
            scopes: vec!["s".into()],
            expires_ms: 5,
            sign_in: Vec::new(),
            issued_ms: 0,
            history: 0,
        };
        assert_eq!(hex::encode(token.encode_to_vec()), "0a01701201631a01652201732805");
        let token = AccessToken { issued_ms: 6, sign_in: vec![7], ..token };
        assert!(token.encode_to_vec().ends_with(&[0x30, 6, 0x3a, 1, 7]));
        let (code, token) = (Code { history: 1, ..code }, AccessToken { history: 1, ..token });
        assert!(hex::encode(code.encode_to_vec()).ends_with("690100000000000000"));
        assert!(hex::encode(token.encode_to_vec()).ends_with("410100000000000000"));
    }
}

//! The messages between a node and the process of a PKCS#11 library. Both ends are the same binary.

use conclave_signer::internal::Fault;
use conclave_x509::{Algorithm, Hash};
use prost::{Enumeration, Message};

/// Opens one key in the process. All keys of a process have the same token.
#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct Setup {
    #[prost(message, required, tag = "1")]
    pub(super) token: TokenSetup,
    #[prost(string, tag = "2")]
    pub(super) key_label: String,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) key_id: Vec<u8>,
    #[prost(message, required, tag = "4")]
    pub(super) shape: Shape,
    #[prost(uint32, tag = "5")]
    pub(super) max_parallel: u32,
    #[prost(string, tag = "6")]
    pub(super) oaep_hash: String,
}

#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub(super) struct TokenSetup {
    /// The library's path.
    #[prost(bytes = "vec", tag = "1")]
    pub(super) library: Vec<u8>,
    #[prost(uint64, optional, tag = "2")]
    pub(super) slot: Option<u64>,
    #[prost(string, optional, tag = "3")]
    pub(super) label: Option<String>,
    #[prost(string, tag = "4")]
    pub(super) pin: String,
    #[prost(bool, tag = "5")]
    pub(super) read_write: bool,
}

/// The type and size of a key, as far as they are known.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(super) struct Shape {
    #[prost(enumeration = "Family", tag = "1")]
    pub(super) family: i32,
    #[prost(uint32, optional, tag = "2")]
    pub(super) bits: Option<u32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Enumeration)]
pub(super) enum Family {
    Any = 0,
    Rsa = 1,
    Ecdsa = 2,
    Ed25519 = 3,
    Aes = 4,
}

#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct Request {
    #[prost(enumeration = "Operation", tag = "1")]
    pub(super) operation: i32,
    /// What is signed, encrypted or decrypted.
    #[prost(bytes = "vec", tag = "2")]
    pub(super) input: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) associated_data: Vec<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Enumeration)]
pub(super) enum Operation {
    /// Returns the public key in DER, or nothing for an AES key.
    Find = 0,
    /// Like `Find`, after creating the key if it is missing.
    Generate = 1,
    /// The input is a `DigestInfo`.
    SignPkcs1 = 2,
    /// The length of the input, a digest, selects the hash function.
    SignPss = 3,
    SignEcdsa = 4,
    SignEd25519 = 5,
    EncryptGcm = 6,
    DecryptGcm = 7,
    DecryptOaep = 8,
}

#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct Response {
    #[prost(enumeration = "Status", tag = "1")]
    status: i32,
    /// The output, or the cause of a fault.
    #[prost(bytes = "vec", tag = "2")]
    body: Vec<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Enumeration)]
enum Status {
    Unavailable = 0,
    Unsupported = 1,
    WrongPin = 2,
    Nothing = 3,
    Output = 4,
}

/// `None` stands for a key that was not found, or for an invalid ciphertext.
pub(super) type Outcome = Result<Option<Vec<u8>>, Fault>;

impl Shape {
    pub(super) fn new(family: Family, bits: Option<u32>) -> Self {
        Self { family: family.into(), bits }
    }
}

impl Operation {
    /// The operation that signs with `algorithm`, and its input for a digest or Ed25519 message.
    pub(super) fn signing(algorithm: Algorithm, data: &[u8]) -> (Self, Vec<u8>) {
        match algorithm {
            Algorithm::Rsa(hash) => (Self::SignPkcs1, digest_info(hash, data)),
            Algorithm::RsaPss(_) => (Self::SignPss, data.into()),
            Algorithm::Ecdsa(_) => (Self::SignEcdsa, data.into()),
            Algorithm::Ed25519 => (Self::SignEd25519, data.into()),
        }
    }
}

/// `SEQUENCE { SEQUENCE { OID, NULL }, OCTET STRING }` (RFC 8017, section 9.2).
fn digest_info(hash: Hash, digest: &[u8]) -> Vec<u8> {
    let oid: &[u8] = match hash {
        Hash::Sha1 => b"\x2b\x0e\x03\x02\x1a",
        Hash::Sha256 => b"\x60\x86\x48\x01\x65\x03\x04\x02\x01",
        Hash::Sha384 => b"\x60\x86\x48\x01\x65\x03\x04\x02\x02",
        Hash::Sha512 => b"\x60\x86\x48\x01\x65\x03\x04\x02\x03",
    };
    // Every length is below 128, and so takes one byte.
    let element = |tag: u8, content: &[u8]| [&[tag, content.len() as u8], content].concat();
    let algorithm = element(0x30, &[element(0x06, oid), element(0x05, &[])].concat());
    element(0x30, &[algorithm, element(0x04, digest)].concat())
}

impl Response {
    pub(super) fn of(outcome: Outcome) -> Self {
        let (status, body) = match outcome {
            Ok(Some(output)) => (Status::Output, output),
            Ok(None) => (Status::Nothing, Vec::new()),
            Err(Fault::WrongPin) => (Status::WrongPin, Vec::new()),
            Err(Fault::Unsupported(cause)) => (Status::Unsupported, cause.into()),
            Err(fault) => (Status::Unavailable, fault.to_string().into()),
        };
        Self { status: status.into(), body }
    }

    pub(super) fn into_outcome(self) -> Outcome {
        let cause = || String::from_utf8_lossy(&self.body).chars().take(CAUSE_CHARS_MAX).collect();
        match self.status() {
            Status::Output => Ok(Some(self.body)),
            Status::Nothing => Ok(None),
            Status::WrongPin => Err(Fault::WrongPin),
            Status::Unsupported => Err(Fault::Unsupported(cause())),
            Status::Unavailable => Err(Fault::Unavailable(cause())),
        }
    }
}

const CAUSE_CHARS_MAX: usize = 1024;

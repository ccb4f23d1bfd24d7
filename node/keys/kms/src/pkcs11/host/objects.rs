//! Finds, describes and generates the objects of a key.

use conclave_signer::internal::Fault;
use conclave_x509::{Certificate, KeyType, PublicKey};
use cryptoki::mechanism::Mechanism;
use cryptoki::object::{self, Attribute, AttributeType, ObjectClass, ObjectHandle};
use cryptoki::session::Session;
use der::Decode as _;
use der::asn1::OctetString;

use super::key::Failure;
use crate::pkcs11::device::check_key;
use crate::pkcs11::messages::{Family, Setup, Shape};
use crate::pkcs11::template;

/// The one private or secret key with the configured label and ID.
pub(super) fn search(session: &Session, setup: &Setup) -> Result<ObjectHandle, Failure> {
    let mut found = Vec::new();
    for class in [ObjectClass::PRIVATE_KEY, ObjectClass::SECRET_KEY] {
        let template =
            template(&setup.key_id, setup.key_label.as_bytes(), &[Attribute::Class(class)]);
        found.extend(session.find_objects(&template)?);
    }
    match found[..] {
        [] => Err(Failure::Missing),
        [handle] => Ok(handle),
        _ if setup.key_id.is_empty() => {
            Err(refuse("several keys have this 'key_label'; set 'key_id'"))
        }
        _ if setup.key_label.is_empty() => {
            Err(refuse("several keys have this 'key_id'; set 'key_label'"))
        }
        _ => {
            Err(refuse("several keys have this 'key_label' and 'key_id'; rename one on the token"))
        }
    }
}

/// Returns the key's `SubjectPublicKeyInfo`, or nothing for an AES key.
pub(super) fn inspect(
    session: &Session,
    key: ObjectHandle,
    wanted: Shape,
) -> Result<Vec<u8>, Failure> {
    use AttributeType::{AlwaysAuthenticate, ValueLen};
    let attributes = session.get_attributes(key, &[AttributeType::KeyType])?;
    if attributes == [Attribute::KeyType(object::KeyType::AES)] {
        let bits = match session.get_attributes(key, &[ValueLen])?[..] {
            [Attribute::ValueLen(bytes)] => u32::try_from(*bytes).ok().filter(|bytes| *bytes > 0),
            _ => None,
        };
        let bits = bits.map(|bytes| bytes.saturating_mul(8));
        return check_key(wanted, None, bits).map(|()| Vec::new()).map_err(Failure::Refused);
    }
    let types = [object::KeyType::RSA, object::KeyType::EC, object::KeyType::EC_EDWARDS];
    let is_known = |kind: &object::KeyType| attributes == [Attribute::KeyType(*kind)];
    let kind = types.into_iter().find(is_known).ok_or_else(|| refuse(UNKNOWN_TYPE))?;
    if session.get_attributes(key, &[AlwaysAuthenticate])? == [Attribute::AlwaysAuthenticate(true)]
    {
        return Err(refuse("a key with CKA_ALWAYS_AUTHENTICATE is not supported"));
    }
    let public_key = find_public_key(session, key, kind)?.ok_or_else(|| refuse(NO_PUBLIC_KEY))?;
    public_key.key_type().ok_or_else(|| refuse(UNKNOWN_TYPE))?;
    check_key(wanted, Some(&public_key), None).map_err(Failure::Refused)?;
    public_key.to_der().map_err(|_| refuse(UNKNOWN_TYPE))
}

/// Reads the private key's own attributes, or else those of the public key or certificate that has
/// its ID and label, its ID, or its label.
fn find_public_key(
    session: &Session,
    key: ObjectHandle,
    kind: object::KeyType,
) -> Result<Option<PublicKey>, Failure> {
    if let Some(public_key) = read_public_key(session, key, kind)? {
        return Ok(Some(public_key));
    }
    let (id, label) =
        (read(session, key, AttributeType::Id)?, read(session, key, AttributeType::Label)?);
    let names: [(&[u8], &[u8]); 3] = [(&id, &label), (&id, &[]), (&[], &label)];
    for (id, label) in names.into_iter().filter(|(id, label)| !id.is_empty() || !label.is_empty()) {
        let find = |class| session.find_objects(&template(id, label, &[Attribute::Class(class)]));
        if let [public] = find(ObjectClass::PUBLIC_KEY)?[..] {
            return read_public_key(session, public, kind);
        }
        if let [certificate] = find(ObjectClass::CERTIFICATE)?[..] {
            let der = read(session, certificate, AttributeType::Value)?;
            return Ok(Certificate::from_der(&der).ok().map(|it| it.public_key));
        }
    }
    Ok(None)
}

fn read_public_key(
    session: &Session,
    object: ObjectHandle,
    kind: object::KeyType,
) -> Result<Option<PublicKey>, Failure> {
    let read = |attribute| read(session, object, attribute);
    if kind == object::KeyType::RSA {
        let (modulus, exponent) =
            (read(AttributeType::Modulus)?, read(AttributeType::PublicExponent)?);
        let is_complete = !modulus.is_empty() && !exponent.is_empty();
        return Ok(PublicKey::rsa(&modulus, &exponent).ok().filter(|_| is_complete));
    }
    let (parameters, point) = (read(AttributeType::EcParams)?, read(AttributeType::EcPoint)?);
    if parameters.is_empty() || point.is_empty() {
        return Ok(PublicKey::from_der(&read(AttributeType::PublicKeyInfo)?).ok());
    }
    let curve = CURVES.iter().find(|(_, known, _)| *known == parameters);
    let (key_type, _, point_bytes) = curve.ok_or_else(|| refuse(UNKNOWN_TYPE))?;
    Ok(unwrap_point(point, *point_bytes).and_then(|point| PublicKey::new(*key_type, &point).ok()))
}

/// The standard wraps a point in an OCTET STRING, but some tokens do not. A bare point can look like
/// one, so the length decides.
fn unwrap_point(point: Vec<u8>, bytes: usize) -> Option<Vec<u8>> {
    if point.len() == bytes {
        return Some(point);
    }
    Some(OctetString::from_der(&point).ok()?.as_bytes().to_vec()).filter(|it| it.len() == bytes)
}

/// An attribute's bytes; empty if the object lacks it.
fn read(session: &Session, object: ObjectHandle, kind: AttributeType) -> Result<Vec<u8>, Failure> {
    use Attribute::{EcParams, EcPoint, Id, Label, Modulus, PublicExponent, PublicKeyInfo, Value};
    Ok(match session.get_attributes(object, &[kind])?.pop() {
        Some(
            EcParams(bytes)
            | EcPoint(bytes)
            | Id(bytes)
            | Label(bytes)
            | Modulus(bytes)
            | PublicExponent(bytes)
            | PublicKeyInfo(bytes)
            | Value(bytes),
        ) => bytes,
        _ => Vec::new(),
    })
}

/// Creates a key that cannot be exported. Without `key_id`, `random` is the ID that pairs its halves.
pub(super) fn generate(session: &Session, setup: &Setup, random: [u8; 16]) -> Result<(), Failure> {
    use Attribute::{
        Decrypt, Encrypt, Extractable, Private, Sensitive, Sign, Token, Unwrap, Verify, Wrap,
    };
    let id = if setup.key_id.is_empty() { &random[..] } else { &setup.key_id };
    let named = |attributes: &[Attribute]| template(id, setup.key_label.as_bytes(), attributes);
    let mut secret =
        named(&[Token(true), Private(true), Sensitive(true), Extractable(false), Unwrap(false)]);
    let mut public = named(&[Token(true), Verify(true), Wrap(false)]);
    let (mechanism, curve) = match (setup.shape.family(), setup.shape.bits) {
        (Family::Any, _) => {
            return Err(refuse("'mechanism' or 'curve' is required to generate a key"));
        }
        (Family::Aes, bits) => {
            let bytes = Attribute::ValueLen(ulong(bits.unwrap_or(256) / 8));
            secret.extend([Encrypt(true), Decrypt(true), Wrap(false), bytes]);
            return Ok(session.generate_key(&Mechanism::AesKeyGen, &secret).map(drop)?);
        }
        (Family::Rsa, bits) => {
            let bits = Attribute::ModulusBits(ulong(bits.unwrap_or(RSA_BITS_DEFAULT)));
            public.extend([Encrypt(true), bits, Attribute::PublicExponent(vec![1, 0, 1])]);
            secret.push(Decrypt(true));
            (Mechanism::RsaPkcsKeyPairGen, None)
        }
        (Family::Ecdsa, Some(384)) => (Mechanism::EccKeyPairGen, Some(P384)),
        (Family::Ecdsa, Some(521)) => (Mechanism::EccKeyPairGen, Some(P521)),
        (Family::Ecdsa, _) => (Mechanism::EccKeyPairGen, Some(P256)),
        (Family::Ed25519, _) => (Mechanism::EccEdwardsKeyPairGen, Some(ED25519)),
    };
    public.extend(curve.map(|curve| Attribute::EcParams(curve.into())));
    secret.push(Sign(true));
    Ok(session.generate_key_pair(&mechanism, &public, &secret).map(drop)?)
}

fn ulong(number: u32) -> cryptoki::types::Ulong {
    std::ffi::c_ulong::from(number).into()
}

fn refuse(cause: &str) -> Failure {
    Failure::Refused(Fault::Unsupported(cause.into()))
}

/// Each curve's `CKA_EC_PARAMS`, and the length of its points. Ed25519 has an OID and a name.
const CURVES: [(KeyType, &[u8], usize); 5] = [
    (KeyType::P256, P256, 65),
    (KeyType::P384, P384, 97),
    (KeyType::P521, P521, 133),
    (KeyType::Ed25519, ED25519, 32),
    (KeyType::Ed25519, b"\x13\x0cedwards25519", 32),
];
const P256: &[u8] = b"\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07";
const P384: &[u8] = b"\x06\x05\x2b\x81\x04\x00\x22";
const P521: &[u8] = b"\x06\x05\x2b\x81\x04\x00\x23";
const ED25519: &[u8] = b"\x06\x03\x2b\x65\x70";
const RSA_BITS_DEFAULT: u32 = 3072;
const UNKNOWN_TYPE: &str = "the token's key must be RSA, P-256, P-384, P-521, Ed25519 or AES";
const NO_PUBLIC_KEY: &str = "the token has no single public key or certificate with the key's ID \
    or label; import one";

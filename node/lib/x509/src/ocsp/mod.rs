//! OCSP (RFC 6960): [`request`] and [`verify`] for clients, [`parse_request`] and [`respond`] for
//! responders.

mod asn1;

use der::asn1::{GeneralizedTime, Null, OctetString};
use der::{Any, Decode, Encode};

pub use asn1::CertId;
use asn1::{
    CertStatus, OcspRequest, OcspResponse, ResponderId, ResponseBytes, ResponseData,
    ResponseStatus, RevokedInfo, SingleRequest, SingleResponse, TbsRequest,
};

use crate::signed::{Signatory, Signed, Unsigned};
use crate::{Certificate, Error, Extension, Hash, Result, Serial, Signer, date_time, oid};

/// The whole response to a malformed request.
pub const MALFORMED: &[u8] = &[0x30, 3, 0x0a, 1, ResponseStatus::MalformedRequest as u8];
/// The whole response of a responder that cannot speak for the issuer.
pub const UNAUTHORIZED: &[u8] = &[0x30, 3, 0x0a, 1, ResponseStatus::Unauthorized as u8];

/// The revocation status of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// Not revoked.
    Good,
    /// Revoked at this time.
    Revoked(u64),
    /// The responder does not know the certificate.
    Unknown,
}

/// A status with its period of validity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Answer {
    /// The status.
    pub status: Status,
    /// When it was known to be correct.
    pub this_update: u64,
    /// When it expires.
    pub next_update: Option<u64>,
}

/// A parsed request.
pub struct Request {
    /// The certificates in question: at least one.
    pub ids: Vec<CertId>,
    /// The nonce to repeat in the response.
    pub nonce: Option<Extension>,
}

impl CertId {
    /// Identifies a certificate with SHA-1, the one hash that every responder supports.
    pub fn new(serial: &Serial, issuer: &Certificate) -> Result<Self> {
        Ok(Self {
            hash: Hash::Sha1.identifier(),
            issuer_name_hash: OctetString::new(Hash::Sha1.digest(&issuer.subject.0.to_der()?))?,
            issuer_key_hash: OctetString::new(issuer.public_key.id())?,
            serial: serial.to_int()?,
        })
    }

    /// The certificate's serial number.
    pub fn serial(&self) -> Serial {
        Serial::new(self.serial.as_bytes())
    }

    /// Whether the hashes are those of `issuer`'s name and key.
    pub fn has_issuer(&self, issuer: &Certificate) -> bool {
        let (Some(hash), Ok(name)) = (Hash::from_oid(self.hash.oid), issuer.subject.0.to_der())
        else {
            return false;
        };
        hash.digest(&name) == self.issuer_name_hash.as_bytes()
            && hash.digest(issuer.public_key.as_bytes()) == self.issuer_key_hash.as_bytes()
    }
}

/// Returns a DER request for one certificate.
pub fn request(certificate: &Certificate, issuer: &Certificate) -> Result<Vec<u8>> {
    let single = SingleRequest { id: CertId::new(&certificate.serial, issuer)?, extensions: None };
    let content = TbsRequest { requests: vec![single], ..TbsRequest::default() };
    Ok(OcspRequest { content, signature: None }.to_der()?)
}

/// Returns the status of `certificate` from a DER response. A revocation counts at any time.
///
/// # Errors
/// The response is not about this certificate, is not current at `now`, or was not signed by
/// `issuer`, one of `trusted`, or a responder that one of them certified for OCSP signing.
pub fn verify(
    response: &[u8],
    certificate: &Certificate,
    issuer: &Certificate,
    trusted: &[Certificate],
    now: u64,
) -> Result<Answer> {
    let OcspResponse { status, bytes } = OcspResponse::from_der(response)?;
    let bytes = bytes
        .filter(|bytes| status == ResponseStatus::Successful && bytes.kind == oid::OCSP_BASIC)
        .ok_or_else(|| Error::new(format!("the OCSP response holds no status ({status:?})")))?;
    let signed = Signed::from_der(bytes.response.as_bytes())?;
    if !std::iter::once(issuer).chain(trusted).any(|ca| is_authorized(&signed, ca, now)) {
        return Err(Error::new("the OCSP response is not signed by the issuer or its responder"));
    }
    let mut responses = signed.content.decode_as::<ResponseData>()?.responses.into_iter();
    let single = responses
        .find(|single| single.id.serial() == certificate.serial && single.id.has_issuer(issuer))
        .ok_or_else(|| Error::new("the OCSP response is about another certificate"))?;
    let seconds = |time: GeneralizedTime| time.to_unix_duration().as_secs();
    let (this_update, next_update) = (seconds(single.this_update), single.next_update.map(seconds));
    let is_current =
        this_update <= now + CLOCK_SKEW_SECONDS_MAX && next_update.is_none_or(|next| now <= next);
    if !is_current && !matches!(single.status, CertStatus::Revoked(_)) {
        return Err(Error::new("the OCSP response has expired or is not yet valid"));
    }
    let status = match single.status {
        CertStatus::Good(Null) => Status::Good,
        CertStatus::Revoked(info) => Status::Revoked(seconds(info.time)),
        CertStatus::Unknown(Null) => Status::Unknown,
    };
    Ok(Answer { status, this_update, next_update })
}

/// RFC 6960, section 4.2.2.2.
fn is_authorized(response: &Signed<'_>, ca: &Certificate, now: u64) -> bool {
    let included = response.certificates.iter().flatten().take(CERTIFICATES_MAX);
    let mut responders = included.filter_map(|any| Certificate::from_der(&any.to_der().ok()?).ok());
    response.is_signed_by(&ca.public_key)
        || responders.any(|responder| {
            responder.extended_key_usage().contains(&oid::OCSP_SIGNING)
                && (responder.not_before..=responder.not_after).contains(&now)
                && responder.is_signed_by(ca)
                && response.is_signed_by(&responder.public_key)
        })
}

/// Parses a DER request. Its signature, if any, is not checked.
pub fn parse_request(der: &[u8]) -> Result<Request> {
    let content = OcspRequest::from_der(der)?.content;
    if !(1..=CERTIFICATES_MAX).contains(&content.requests.len()) {
        return Err(Error::new("an OCSP request names no certificate, or too many"));
    }
    let nonce = content.extensions.into_iter().flatten().find(|extension| {
        extension.extn_id == oid::OCSP_NONCE
            && extension.extn_value.as_bytes().len() <= NONCE_BYTES_MAX
    });
    Ok(Request { ids: content.requests.into_iter().map(|single| single.id).collect(), nonce })
}

/// Returns a signed DER response.
pub fn respond(
    answers: &[(CertId, Answer)],
    nonce: Option<Extension>,
    signer: &Signer<'_>,
) -> Result<Vec<u8>> {
    signer.sign(|signer| unsigned_response(answers, nonce, signer))
}

/// Encodes a response for a signature that is made elsewhere.
pub(crate) fn unsigned_response(
    answers: &[(CertId, Answer)],
    nonce: Option<Extension>,
    signer: &Signatory<'_>,
) -> Result<Unsigned<Vec<u8>>> {
    let time = |seconds| date_time(seconds).map(GeneralizedTime::from);
    let responses = answers.iter().map(|(id, answer)| {
        let status = match answer.status {
            Status::Good => CertStatus::Good(Null),
            Status::Revoked(at) => {
                CertStatus::Revoked(RevokedInfo { time: time(at)?, reason: None })
            }
            Status::Unknown => CertStatus::Unknown(Null),
        };
        let this_update = time(answer.this_update)?;
        let next_update = answer.next_update.map(time).transpose()?;
        Ok(SingleResponse { id: id.clone(), status, this_update, next_update, extensions: None })
    });
    let produced_at = answers.iter().map(|(_, answer)| answer.this_update).max().unwrap_or(0);
    let content = ResponseData {
        version: None,
        responder: ResponderId::Key(OctetString::new(signer.public_key.id())?),
        produced_at: Any::encode_from(&time(produced_at)?)?,
        responses: responses.collect::<Result<_>>()?,
        extensions: nonce.map(|nonce| vec![nonce]),
    };
    Ok(signer.unsigned(content.to_der()?, |signed| {
        let bytes = ResponseBytes { kind: oid::OCSP_BASIC, response: OctetString::new(signed)? };
        Ok(OcspResponse { status: ResponseStatus::Successful, bytes: Some(bytes) }.to_der()?)
    }))
}

const CLOCK_SKEW_SECONDS_MAX: u64 = 300;
/// In one request or response.
const CERTIFICATES_MAX: usize = 32;
/// 128 bytes (RFC 9654) and their DER header.
const NONCE_BYTES_MAX: usize = 131;

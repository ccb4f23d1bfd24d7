//! Encodes and encrypts forwarded requests and their responses.
//!
//! They are encrypted inside TLS with a key that only unsealed members have, so a peer's TLS key
//! does not reveal a client's token or data. Transport details are sent in the [`packed`] form, which
//! older members read too.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use conclave_barrier::{EnvelopeError, EnvelopeId, PeerCipher, Route};
use conclave_core::audit::Head;
use conclave_core::{
    AuditHead, ClientRequest, Error, ErrorCode, Idempotency, IdempotencyKey, Operation, PassCodes,
    ReadLevel, Request, RequestNumber, Response, Token, Wrap, WrapFormat, packed,
};
use conclave_proto::v1;
use conclave_proto::v1::forwarded_request::ReadLevel as WireReadLevel;
use prost::Message as _;
use zeroize::Zeroizing;

use crate::errors::{internal, outcome_unknown};
use crate::peer::MESSAGE_BYTES_MAX;

/// Encrypts a request for the leader. The reply is bound to the returned ID.
///
/// # Errors
/// `TooLarge` if it exceeds the peer message limit; `Internal` if this node must be restarted.
pub(crate) fn encrypt_request(
    cipher: &PeerCipher,
    route: Route,
    request: &Request,
) -> Result<(v1::ForwardRequest, EnvelopeId), Error> {
    encrypt(cipher, route, &into_wire(request))
}

/// Encrypts a request with the details of its transport. See [`encrypt_request`].
pub(super) fn encrypt_client_request(
    cipher: &PeerCipher,
    route: Route,
    request: &ClientRequest,
) -> Result<(v1::ForwardRequest, EnvelopeId), Error> {
    let headers = into_wire_headers(&packed::pack_headers(request));
    encrypt(cipher, route, &v1::ForwardedRequest { headers, ..into_wire(request) })
}

fn encrypt(
    cipher: &PeerCipher,
    route: Route,
    message: &v1::ForwardedRequest,
) -> Result<(v1::ForwardRequest, EnvelopeId), Error> {
    let plaintext = Zeroizing::new(message.encode_to_vec());
    if plaintext.len() > MESSAGE_BYTES_MAX - ENVELOPE_BYTES_MAX {
        return Err(Error::new(
            ErrorCode::TooLarge,
            "the request is too large to forward to the leader; send a smaller one",
        ));
    }
    let (sealed, id) = cipher.encrypt_request(route, &plaintext).map_err(internal)?;
    Ok((v1::ForwardRequest { from: route.from, sealed }, id))
}

/// Encrypts the head (latest sequence number and hash) of each of this node's audit logs, for the
/// leader to commit.
pub(crate) fn encrypt_audit_heads(
    cipher: &PeerCipher,
    route: Route,
    heads: &[AuditHead],
) -> Result<(v1::ForwardRequest, EnvelopeId), Error> {
    let heads = heads.iter().map(|known| v1::AuditHead {
        device_id: known.device.to_vec().into(),
        path: known.path.clone(),
        seq: known.head.seq,
        hash: known.head.hash.to_vec().into(),
    });
    let heads = v1::AuditHeads { heads: heads.collect() };
    let message = v1::ForwardedRequest { audit_heads: Some(heads), ..Default::default() };
    let sealed = cipher.encrypt_request(route, &message.encode_to_vec());
    let (sealed, id) = sealed.map_err(internal)?;
    Ok((v1::ForwardRequest { from: route.from, sealed }, id))
}

/// Encrypts a [`Forwarded::History`].
pub(crate) fn encrypt_history(
    cipher: &PeerCipher,
    route: Route,
    body: Bytes,
) -> Result<(v1::ForwardRequest, EnvelopeId), Error> {
    let message = v1::ForwardedRequest { operation: HISTORY_OPERATION, body, ..Default::default() };
    let (sealed, id) = cipher.encrypt_request(route, &message.encode_to_vec()).map_err(internal)?;
    Ok((v1::ForwardRequest { from: route.from, sealed }, id))
}

/// Encrypts a [`Forwarded::SharesUsed`].
pub(crate) fn encrypt_shares_used(
    cipher: &PeerCipher,
    route: Route,
    revision: u64,
) -> Result<(v1::ForwardRequest, EnvelopeId), Error> {
    let (operation, body) = (SHARES_USED_OPERATION, revision.encode_to_vec().into());
    encrypt(cipher, route, &v1::ForwardedRequest { operation, body, ..Default::default() })
}

/// No client's [`Operation`] has these numbers.
const HISTORY_OPERATION: u32 = 1000;
const SHARES_USED_OPERATION: u32 = 1010;

/// A message from a member to the leader.
pub(crate) enum Forwarded {
    /// A client's request.
    Request(Box<ClientRequest>),
    /// The latest sequence number and hash of each of the member's audit logs.
    AuditHeads(Vec<AuditHead>),
    /// A batch of access history. If it is empty, any member is to commit its own.
    History(Bytes),
    /// The shares of the rekey at this revision were used, so its kept response is to be deleted.
    SharesUsed(u64),
}

/// [`decrypt_forwarded`] for a message that must be a client's request.
pub(crate) fn decrypt_request(
    cipher: &PeerCipher,
    route: Route,
    sealed: &[u8],
) -> Result<(Result<Request, Error>, EnvelopeId), EnvelopeError> {
    let (forwarded, id) = decrypt_forwarded(cipher, route, sealed)?;
    let request = forwarded.and_then(|forwarded| match forwarded {
        Forwarded::Request(request) => Ok(request.request),
        Forwarded::AuditHeads(_) | Forwarded::History(_) | Forwarded::SharesUsed(_) => {
            Err(unreadable())
        }
    });
    Ok((request, id))
}

/// Decrypts a member's message, and returns it with the ID that the reply must be bound to. The
/// inner error means that this version cannot decode it.
///
/// # Errors
/// Decryption failed, so nothing may be executed.
pub(crate) fn decrypt_forwarded(
    cipher: &PeerCipher,
    route: Route,
    sealed: &[u8],
) -> Result<(Result<Forwarded, Error>, EnvelopeId), EnvelopeError> {
    let (plaintext, id) = cipher.decrypt_request(route, sealed)?;
    let forwarded = v1::ForwardedRequest::decode(plaintext.as_slice())
        .map_err(|_| unreadable())
        .and_then(|mut message| match message.audit_heads.take() {
            Some(heads) => from_wire_heads(heads).map(Forwarded::AuditHeads),
            None if message.operation == HISTORY_OPERATION => Ok(Forwarded::History(message.body)),
            None if message.operation == SHARES_USED_OPERATION => {
                u64::decode(message.body).map(Forwarded::SharesUsed).map_err(|_| unreadable())
            }
            None => from_wire(message)
                .map(|request| Forwarded::Request(Box::new(packed::unpack_request(request)))),
        });
    Ok((forwarded, id))
}

fn from_wire_heads(message: v1::AuditHeads) -> Result<Vec<AuditHead>, Error> {
    let heads = message.heads.into_iter().map(|head| {
        let device = head.device_id.as_ref().try_into().map_err(|_| unreadable())?;
        let hash = head.hash.as_ref().try_into().map_err(|_| unreadable())?;
        Ok(AuditHead { device, path: head.path, head: Head { seq: head.seq, hash } })
    });
    heads.collect()
}

fn unreadable() -> Error {
    Error::invalid("a forwarded request cannot be read; upgrade this node")
}

/// Encrypts the reply to the request with this ID.
///
/// # Errors
/// Encryption failed, and this node must be restarted. The request has already been executed.
pub(crate) fn encrypt_reply(
    cipher: &PeerCipher,
    route: Route,
    request: EnvelopeId,
    served: Result<Response, Error>,
) -> Result<v1::ForwardReply, EnvelopeError> {
    let plaintext = Zeroizing::new(into_wire_reply(served).encode_to_vec());
    cipher.encrypt_reply(route, request, &plaintext).map(|sealed| v1::ForwardReply { sealed })
}

/// Decrypts the leader's reply.
///
/// # Errors
/// The leader's error, or `OutcomeUnknown` if the reply cannot be read.
pub(crate) fn decrypt_reply(
    cipher: &PeerCipher,
    route: Route,
    request: EnvelopeId,
    reply: &v1::ForwardReply,
) -> Result<Response, Error> {
    let plaintext = cipher
        .decrypt_reply(route, request, &reply.sealed)
        .inspect_err(|error| tracing::warn!(%error, "the leader's response was dropped"))
        .map_err(|_| outcome_unknown())?;
    let reply = v1::ForwardedReply::decode(plaintext.as_slice()).map_err(|_| outcome_unknown())?;
    from_wire_reply(reply)
}

/// Withholds a response if the client requested response wrapping and the leader did not apply it.
/// An older leader ignores the option, and the client must not see the secret.
pub(crate) fn check_wrapping(request: &Request, response: Response) -> Result<Response, Error> {
    if request.wrap.is_none() || (response.data.is_none() && response.auth.is_none()) {
        return Ok(response);
    }
    Err(Error::new(
        ErrorCode::OutcomeUnknown,
        "the leader does not support response wrapping, so the response is withheld; upgrade that node",
    ))
}

fn into_wire(request: &Request) -> v1::ForwardedRequest {
    v1::ForwardedRequest {
        operation: request.operation as u32,
        path: request.path.clone(),
        namespace: request.namespace.clone(),
        token: request
            .token
            .as_ref()
            .map(|token| Bytes::copy_from_slice(token.expose().as_bytes()))
            .unwrap_or_default(),
        body: request.body.clone(),
        query: request.query.clone().into_iter().collect(),
        client_addr: request.client.map(|addr| addr.to_string()).unwrap_or_default(),
        request_id: request.id.clone(),
        idempotency: request.idempotency.as_ref().map(into_wire_tag),
        deadline_ms: u64::try_from(request.time_limit.as_millis()).unwrap_or(u64::MAX),
        read_level: match request.read_level {
            ReadLevel::Linearizable => None,
            ReadLevel::AtRevision(revision) => Some(WireReadLevel::AtRevision(revision)),
            ReadLevel::Stale => Some(WireReadLevel::Stale(true)),
        },
        headers: into_wire_headers(&request.headers),
        audit_heads: None,
        idempotency_key: match &request.idempotency {
            Some(Idempotency::Keyed(key)) => key.as_str().to_owned(),
            Some(Idempotency::Numbered(_)) | None => String::new(),
        },
        wrap_ttl_ms: request.wrap.map_or(0, |wrap| wrap.ttl_ms),
        wrap_as_jwt: request.wrap.is_some_and(|wrap| wrap.format == WrapFormat::Jwt),
        pass_codes: request.codes.expose().map(str::to_owned).collect(),
        kv_mount: request.kv_mount.clone(),
    }
}

fn into_wire_tag(idempotency: &Idempotency) -> v1::RequestTag {
    match idempotency {
        Idempotency::Numbered(RequestNumber { session, sequence, low_water }) => {
            v1::RequestTag { session: session.clone(), sequence: *sequence, low_water: *low_water }
        }
        Idempotency::Keyed(_) => v1::RequestTag::default(),
    }
}

fn from_wire_idempotency(
    tag: Option<v1::RequestTag>,
    key: &str,
) -> Result<Option<Idempotency>, Error> {
    if !key.is_empty() {
        return IdempotencyKey::new(key).map(|key| Some(Idempotency::Keyed(key)));
    }
    let number = tag.map(|v1::RequestTag { session, sequence, low_water }| RequestNumber {
        session,
        sequence,
        low_water,
    });
    Ok(number.map(Idempotency::Numbered))
}

/// Fails with `InvalidRequest` for an operation that this version does not know.
fn from_wire(message: v1::ForwardedRequest) -> Result<Request, Error> {
    let operation = Operation::from_wire(message.operation)
        .ok_or_else(|| Error::invalid("unknown operation; upgrade this node"))?;
    let token = match message.token.as_ref() {
        b"" => None,
        bytes => {
            let text = String::from_utf8(bytes.to_vec())
                .map_err(|_| Error::new(ErrorCode::PermissionDenied, "permission denied"))?;
            Some(Token::new(text))
        }
    };
    Ok(Request {
        id: message.request_id,
        operation,
        path: message.path,
        namespace: message.namespace,
        token,
        body: message.body,
        query: message.query.into_iter().collect(),
        client: message.client_addr.parse().ok(),
        headers: from_wire_headers(message.headers),
        forwarded_from: String::new(),
        idempotency: from_wire_idempotency(message.idempotency, &message.idempotency_key)?,
        read_level: match message.read_level {
            Some(WireReadLevel::AtRevision(revision)) => ReadLevel::AtRevision(revision),
            Some(WireReadLevel::Stale(true)) => ReadLevel::Stale,
            Some(WireReadLevel::Stale(false)) | None => ReadLevel::Linearizable,
        },
        wrap: (message.wrap_ttl_ms > 0).then_some(Wrap {
            ttl_ms: message.wrap_ttl_ms,
            format: if message.wrap_as_jwt { WrapFormat::Jwt } else { WrapFormat::Token },
        }),
        codes: PassCodes::new(message.pass_codes.iter().map(String::as_str))?,
        kv_mount: message.kv_mount,
        time_limit: Duration::from_millis(message.deadline_ms),
    })
}

fn into_wire_headers(headers: &BTreeMap<String, Vec<String>>) -> Vec<v1::ForwardedHeader> {
    let pairs = headers.iter().flat_map(|(name, values)| {
        values.iter().map(|value| v1::ForwardedHeader { name: name.clone(), value: value.clone() })
    });
    pairs.collect()
}

fn from_wire_headers(pairs: Vec<v1::ForwardedHeader>) -> BTreeMap<String, Vec<String>> {
    let mut headers = BTreeMap::<String, Vec<String>>::new();
    for v1::ForwardedHeader { name, value } in pairs {
        headers.entry(name).or_default().push(value);
    }
    headers
}

fn into_wire_reply(served: Result<Response, Error>) -> v1::ForwardedReply {
    match served {
        Ok(response) => v1::ForwardedReply {
            data: response.data,
            warnings: response.warnings,
            revision: response.revision,
            auth: response.auth,
            lease_duration_s: response.lease_duration_s,
            wrap_info: response.wrap_info,
            lease_id: response.lease_id,
            renewable: response.renewable,
            goes_on: response.goes_on,
            status: response.status.map(u32::from),
            mount_type: response.mount_type.into_owned(),
            ..v1::ForwardedReply::default()
        },
        Err(error) => {
            if let Some(detail) = &error.internal {
                tracing::error!(detail, "a forwarded request failed");
            }
            v1::ForwardedReply {
                error_code: conclave_proto::ErrorCode::from_engine(error.code) as u32,
                error_message: error.message,
                data: error.data,
                ..v1::ForwardedReply::default()
            }
        }
    }
}

fn from_wire_reply(reply: v1::ForwardedReply) -> Result<Response, Error> {
    if reply.error_code == 0 {
        return Ok(Response {
            // The leader has already converted `has_more` into a warning.
            has_more: false,
            data: reply.data,
            warnings: reply.warnings,
            auth: reply.auth,
            lease_duration_s: reply.lease_duration_s,
            wrap_info: reply.wrap_info,
            lease_id: reply.lease_id,
            renewable: reply.renewable,
            goes_on: reply.goes_on,
            status: reply.status.and_then(|status| status.try_into().ok()),
            mount_type: reply.mount_type.into(),
            revision: reply.revision,
        });
    }
    let code = conclave_proto::ErrorCode::from_wire(reply.error_code)
        .map_or(ErrorCode::Internal, conclave_proto::ErrorCode::to_engine);
    let mut error = Error::new(code, reply.error_message);
    error.data = reply.data;
    Err(error)
}

/// An upper bound on the overhead of encryption and the outer message.
const ENVELOPE_BYTES_MAX: usize = 256;

#[cfg(test)]
mod tests;

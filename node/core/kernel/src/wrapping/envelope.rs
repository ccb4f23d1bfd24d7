//! The stored form of a wrapped response. It is the HTTP envelope, which clients can read from the
//! cubbyhole.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::{Error, Response};

/// The JSON body of an HTTP response, with the fields that clients expect, in the same order.
#[derive(Serialize, Deserialize)]
struct Envelope<'a> {
    request_id: &'a str,
    lease_id: &'a str,
    renewable: bool,
    lease_duration: u64,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
    wrap_info: Option<()>,
    warnings: Option<Vec<String>>,
    #[serde(borrow)]
    auth: Option<&'a RawValue>,
}

pub(super) fn write(request_id: &str, response: &Response) -> Result<String, Error> {
    let envelope = Envelope {
        request_id,
        lease_id: &response.lease_id,
        renewable: response.renewable,
        lease_duration: response.lease_duration_s,
        data: raw(response.data.as_ref())?,
        wrap_info: None,
        warnings: (!response.warnings.is_empty()).then(|| response.warnings.clone()),
        auth: raw(response.auth.as_ref())?,
    };
    serde_json::to_string(&envelope).map_err(|_| corrupt())
}

/// The inverse of [`write()`].
pub(super) fn read(text: &str) -> Result<Response, Error> {
    let envelope: Envelope<'_> = serde_json::from_str(text).map_err(|_| corrupt())?;
    let bytes = |part: &RawValue| Bytes::copy_from_slice(part.get().as_bytes());
    Ok(Response {
        data: envelope.data.map(bytes),
        auth: envelope.auth.map(bytes),
        warnings: envelope.warnings.unwrap_or_default(),
        lease_id: envelope.lease_id.to_owned(),
        renewable: envelope.renewable,
        lease_duration_s: envelope.lease_duration,
        ..Response::default()
    })
}

fn raw(part: Option<&Bytes>) -> Result<Option<&RawValue>, Error> {
    part.map(|part| serde_json::from_slice(part).map_err(|_| corrupt())).transpose()
}

fn corrupt() -> Error {
    Error::internal("a wrapped response is not valid JSON")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_round_trips() {
        let response = Response {
            data: Some(Bytes::from_static(br#"{"b":"\u00e9", "a":1.50}"#)),
            auth: Some(Bytes::from_static(br#"{"client_token":"t"}"#)),
            warnings: vec!["w \"x\"".into()],
            lease_id: "db/creds/app/x".into(),
            renewable: true,
            lease_duration_s: 7,
            ..Response::default()
        };
        let text = write("id", &response).unwrap();
        assert_eq!(
            text,
            r#"{"request_id":"id","lease_id":"db/creds/app/x","renewable":true,"lease_duration":7,"data":{"b":"\u00e9", "a":1.50},"wrap_info":null,"warnings":["w \"x\""],"auth":{"client_token":"t"}}"#
        );
        let back = read(&text).unwrap();
        assert_eq!((back.data, back.auth), (response.data, response.auth));
        assert_eq!((back.warnings, back.lease_duration_s), (response.warnings, 7));
        assert_eq!((back.lease_id, back.renewable), (response.lease_id, true));
        let nothing = read(&write("id", &Response::empty()).unwrap()).unwrap();
        assert!(nothing.is_empty());
    }
}

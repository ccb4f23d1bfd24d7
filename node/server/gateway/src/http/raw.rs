//! Binary requests and raw responses, for engines that do not use JSON and the envelope.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use conclave_mount::HttpHead;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, Uri};

use crate::core::Raw;
use crate::{head, path};

/// Whether the request's body is binary.
pub(super) fn is_binary(headers: &HeaderMap) -> bool {
    Raw::REQUEST_TYPES.iter().any(|name| head::is_media_type(headers, name).unwrap_or(false))
}

/// The HTTP response, if the engine returned a raw one.
pub(super) fn response(response: &crate::core::Response) -> Option<Response<Bytes>> {
    let raw = Raw::decode(response.status, response.data.as_deref())?;
    let mut response = super::json_response(StatusCode::from_u16(raw.status).ok()?, raw.body);
    for (name, value) in raw.headers {
        response
            .headers_mut()
            .append(HeaderName::try_from(name).ok()?, HeaderValue::try_from(value).ok()?);
    }
    Some(response)
}

/// Applies the status and headers that a plugin has set.
pub(super) fn apply_head<B>(head: Option<Box<HttpHead>>, response: &mut Response<B>) {
    let Some(head) = head else { return };
    if let Some(status) = head.status.and_then(|status| StatusCode::from_u16(status).ok()) {
        *response.status_mut() = status;
    }
    for (name, value) in head.headers {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::try_from(value)) {
            response.headers_mut().append(name, value);
        }
    }
}

/// An OCSP GET ends in base64 (RFC 6960 §A.1), whose slashes can create empty path segments.
/// Returns such a path, decoded and with `_` for those slashes. A valid path is never rewritten.
pub(super) fn ocsp_path(uri: &Uri) -> Option<String> {
    // A DER sequence starts with `M` in base64.
    let (start, request) = uri.path().split_once("ocsp/M")?;
    let request = format!("M{}", path::percent_decode(request).ok()?);
    let content_bytes = |der: &[u8]| match *der {
        [0x30, length @ ..=0x7f, ref rest @ ..] | [0x30, 0x81, length, ref rest @ ..] => {
            Some((usize::from(length), rest.len()))
        }
        [0x30, 0x82, high, low, ref rest @ ..] => {
            Some((u16::from_be_bytes([high, low]).into(), rest.len()))
        }
        _ => None,
    };
    let (declared, actual) = content_bytes(&BASE64_STANDARD.decode(&request).ok()?)?;
    let start = path::decode(start).ok()?;
    (declared == actual && request.split('/').any(str::is_empty))
        .then(|| format!("{start}ocsp/{}", request.replace('/', "_")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ocsp_requests_with_empty_segments_are_rewritten() {
        for (sent, expected) in [
            ("/v1/pki/ocsp/MAT/////", Some("v1/pki/ocsp/MAT_____")),
            ("/v1/pki/unified-ocsp/MAH%2F", Some("v1/pki/unified-ocsp/MAH_")),
            ("/v1/pki/ocsp/MAT/AAAA", None),
            ("/v1/secret/ocsp/Max/", None),
        ] {
            assert_eq!(ocsp_path(&sent.parse().unwrap()).as_deref(), expected, "{sent}");
        }
    }
}

//! The response that is stored, encrypted, for a retry of its request.

use bytes::Bytes;
use prost::Message;

use crate::{Error, ErrorCode, Response};

/// The size limit of a stored response: 4 KiB less the encryption overhead.
const REPLY_BYTES_MAX: usize = 4096 - 64;

/// A response or an error. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
struct ReplyRecord {
    /// JSON of `data`, if any.
    #[prost(bytes = "bytes", optional, tag = "1")]
    data: Option<Bytes>,
    #[prost(string, repeated, tag = "2")]
    warnings: Vec<String>,
    /// 0 for success; otherwise one of [`CODES`].
    #[prost(uint32, tag = "3")]
    error_code: u32,
    #[prost(string, tag = "4")]
    error_message: String,
    /// JSON of `auth`, if a token was created or renewed.
    #[prost(bytes = "bytes", optional, tag = "5")]
    auth: Option<Bytes>,
    #[prost(uint64, tag = "6")]
    lease_duration_s: u64,
    /// JSON of `wrap_info`, if the response is wrapped.
    #[prost(bytes = "bytes", optional, tag = "9")]
    wrap_info: Option<Bytes>,
    #[prost(string, tag = "7")]
    lease_id: String,
    #[prost(bool, tag = "8")]
    renewable: bool,
    #[prost(bool, tag = "10")]
    goes_on: bool,
    #[prost(uint32, optional, tag = "11")]
    status: Option<u32>,
}

/// Encodes a result. An oversized one becomes an error, so a retry never succeeds without its data.
pub(super) fn encode(result: &Result<Response, Error>) -> Bytes {
    let mut record = match result {
        Ok(response) => ReplyRecord {
            data: response.data.clone(),
            warnings: response.warnings.clone(),
            auth: response.auth.clone(),
            lease_duration_s: response.lease_duration_s,
            wrap_info: response.wrap_info.clone(),
            lease_id: response.lease_id.clone(),
            renewable: response.renewable,
            goes_on: response.goes_on,
            status: response.status.map(u32::from),
            ..ReplyRecord::default()
        },
        Err(error) => ReplyRecord {
            data: error.data.clone(),
            error_code: error.code as u32,
            error_message: error.message.clone(),
            ..ReplyRecord::default()
        },
    };
    if record.encoded_len() > REPLY_BYTES_MAX {
        let (error_code, outcome) = match result {
            Ok(_) => (ErrorCode::Conflict as u32, "succeeded"),
            Err(error) => (error.code as u32, "failed"),
        };
        let error_message = format!(
            "this request already {outcome}, but its response was too large to keep for a retry; \
             read the current state"
        );
        record = ReplyRecord { error_code, error_message, ..ReplyRecord::default() };
    }
    record.encode_to_vec().into()
}

/// Decodes the original result. The outer error means that the record is corrupt.
pub(super) fn decode(bytes: Bytes) -> Result<Result<Response, Error>, Error> {
    let record = ReplyRecord::decode(bytes)
        .map_err(|error| Error::internal(format!("a stored response cannot be read: {error}")))?;
    if record.error_code == 0 {
        return Ok(Ok(Response {
            data: record.data,
            warnings: record.warnings,
            auth: record.auth,
            lease_duration_s: record.lease_duration_s,
            wrap_info: record.wrap_info,
            lease_id: record.lease_id,
            renewable: record.renewable,
            goes_on: record.goes_on,
            status: record.status.and_then(|status| status.try_into().ok()),
            ..Response::default()
        }));
    }
    let code = CODES.into_iter().find(|code| *code as u32 == record.error_code);
    let code =
        code.ok_or_else(|| Error::internal("a stored response has an unknown error code"))?;
    let mut error = Error::new(code, record.error_message);
    error.data = record.data;
    Ok(Err(error))
}

/// The error codes that can be stored and replayed.
const CODES: [ErrorCode; 7] = [
    ErrorCode::InvalidRequest,
    ErrorCode::CasMismatch,
    ErrorCode::PermissionDenied,
    ErrorCode::NotFound,
    ErrorCode::UnsupportedOperation,
    ErrorCode::Conflict,
    ErrorCode::TooLarge,
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_and_errors_round_trip() {
        let response = Response {
            data: Some(Bytes::from_static(b"{\"version\":1}")),
            warnings: vec!["w".into()],
            lease_id: "l".into(),
            renewable: true,
            goes_on: true,
            ..Default::default()
        };
        let back = decode(encode(&Ok(response))).unwrap().unwrap();
        assert_eq!(back.data.as_deref(), Some(&b"{\"version\":1}"[..]));
        assert_eq!(back.warnings, ["w"]);
        assert_eq!((back.lease_id.as_str(), back.renewable, back.goes_on), ("l", true, true));
        for code in CODES {
            let error = Error::new(code, "m").with_data(Bytes::from_static(b"{}"));
            let back = decode(encode(&Err(error))).unwrap().unwrap_err();
            assert_eq!((back.code, back.message.as_str()), (code, "m"));
            assert_eq!(back.data.as_deref(), Some(&b"{}"[..]));
        }
    }

    #[test]
    fn a_large_response_is_replayed_as_an_error() {
        let response =
            Response { data: Some(vec![b'x'; REPLY_BYTES_MAX].into()), ..Default::default() };
        let encoded = encode(&Ok(response));
        assert!(encoded.len() <= REPLY_BYTES_MAX);
        assert_eq!(decode(encoded).unwrap().unwrap_err().code, ErrorCode::Conflict);
    }

    #[test]
    fn golden_layout() {
        let error = Error::new(ErrorCode::CasMismatch, "m");
        assert_eq!(hex::encode(encode(&Err(error))), "180222016d");
        let response = Response { data: Some(Bytes::from_static(b"{}")), ..Default::default() };
        assert_eq!(hex::encode(encode(&Ok(response))), "0a027b7d");
    }
}

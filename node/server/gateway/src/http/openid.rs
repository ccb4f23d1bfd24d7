//! The OpenID Connect and OAuth 2.0 endpoints, whose format the standards define. Their responses
//! have no envelope, their errors use OAuth's fields, and clients can use Basic authentication.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{self, HeaderMap, HeaderValue};
use http::{Request, StatusCode};
use serde::Deserialize;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use super::{HttpApi, HttpResult, json_response};
use crate::admission::Permit;
use crate::error::ApiError;
use crate::head;
use crate::path::percent_decode;
use crate::request_body::RequestBody;
use crate::routes::OidcEndpoint;

impl OidcEndpoint {
    /// Adds `Cache-Control` to public documents. A key set can be cached for a minute, because a
    /// key is published at least that long before it signs.
    pub(super) fn add_cache_control(self, headers: &mut HeaderMap) {
        let cache = match self {
            Self::Discovery => "max-age=3600",
            Self::KeySet => "max-age=60",
            Self::Introspection | Self::Authorization | Self::Token | Self::UserInfo => return,
        };
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static(cache));
    }

    /// Builds an OAuth error response if the core supplied one. Other errors pass through.
    pub(super) fn error_response(self, error: ApiError) -> HttpResult {
        let own_data = error.data.as_ref().filter(|_| error.head.is_none());
        let parsed = own_data.and_then(|data| serde_json::from_slice(data).ok());
        let (Some(OAuthError { error: code, error_description }), Some(data)) =
            (parsed, &error.data)
        else {
            return Err(error);
        };
        let status = match &*code {
            "invalid_client" | "invalid_token" => StatusCode::UNAUTHORIZED,
            _ => StatusCode::from_u16(error.http_status()).unwrap_or(StatusCode::BAD_REQUEST),
        };
        let challenge = match (self, &*code) {
            (Self::Token, "invalid_client") => Some("Basic realm=\"conclave\"".to_owned()),
            (Self::UserInfo, "invalid_token" | "invalid_request") => {
                let description = error_description.replace(['"', '\\'], "'");
                Some(format!("Bearer error=\"{code}\",error_description=\"{description}\""))
            }
            _ => None,
        };
        let mut response = json_response(status, data.clone());
        if let Some(challenge) = challenge.and_then(|text| HeaderValue::from_str(&text).ok()) {
            response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
        }
        Ok(response)
    }
}

/// The body of an OAuth error.
#[derive(Deserialize)]
struct OAuthError {
    error: String,
    error_description: String,
}

impl HttpApi {
    /// Reads the JSON body. At the token endpoint, adds the client credentials from the
    /// `Authorization` header (RFC 6749 §2.3.1).
    pub(super) async fn read_fields(
        &self,
        path: &str,
        request: Request<RequestBody>,
    ) -> Result<(Bytes, Arc<Permit>), ApiError> {
        let credentials = match OidcEndpoint::at(path) {
            Some(OidcEndpoint::Token) => Credentials::read(request.headers())?,
            _ => None,
        };
        let (body, permit) = self.read_object(request).await?;
        let body = match credentials {
            Some(credentials) => credentials.add_to(&body)?,
            None => body,
        };
        Ok((body, permit))
    }
}

/// OAuth client credentials from `Authorization: Basic`: form-encoded, then base64-encoded.
struct Credentials {
    client_id: String,
    client_secret: Zeroizing<String>,
}

impl Credentials {
    fn read(headers: &HeaderMap) -> Result<Option<Self>, ApiError> {
        let Some(sent) = head::credentials(headers, "basic")? else { return Ok(None) };
        let read = Self::decode(sent).ok_or_else(|| {
            ApiError::invalid(
                "the Authorization header is not a base64-encoded client ID and secret",
            )
        });
        read.map(Some)
    }

    fn decode(sent: &str) -> Option<Self> {
        let text = Zeroizing::new(String::from_utf8(STANDARD.decode(sent).ok()?).ok()?);
        let (client_id, client_secret) = text.split_once(':')?;
        let decode = |part: &str| percent_decode(&part.replace('+', " ")).ok();
        let client_secret = Zeroizing::new(decode(client_secret)?);
        Some(Self { client_id: decode(client_id)?, client_secret })
    }

    /// Adds the credentials to the body. A body with different credentials is ambiguous and
    /// rejected.
    fn add_to(&self, body: &Bytes) -> Result<Bytes, ApiError> {
        let mut fields: Map<String, Value> = match body.is_empty() {
            true => Map::new(),
            false => serde_json::from_slice(body)
                .map_err(|_| ApiError::invalid("the body must be a JSON object"))?,
        };
        for (field, value) in
            [("client_id", &self.client_id), ("client_secret", &*self.client_secret)]
        {
            let previous = fields.insert(field.to_owned(), value.clone().into());
            // RFC 6749 §3.2: a parameter without a value counts as omitted.
            let previous =
                previous.filter(|previous| !previous.is_null() && previous.as_str() != Some(""));
            if previous.is_some_and(|previous| previous != value.as_str()) {
                return Err(ApiError::invalid(format!(
                    "'{field}' differs between the Authorization header and the body"
                )));
            }
        }
        Ok(Value::Object(fields).to_string().into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 6749 §2.3.1: both values are form-encoded before base64 encoding.
    #[test]
    fn basic_credentials_are_decoded_and_added_to_the_body() {
        let read = |text: &str| Credentials::decode(&STANDARD.encode(text));
        let credentials = read("app:hvo%5Fsecret%5F1").unwrap();
        let joined = |body: &'static str| {
            let joined = credentials.add_to(&Bytes::from_static(body.as_bytes())).ok()?;
            Some(String::from_utf8(joined.to_vec()).unwrap())
        };
        let expected = r#"{"client_id":"app","client_secret":"hvo_secret_1"}"#;
        assert_eq!(joined("").as_deref(), Some(expected));
        assert_eq!(joined(r#"{"client_id":"app"}"#).as_deref(), Some(expected));
        assert_eq!(joined(r#"{"client_id":null,"client_secret":""}"#).as_deref(), Some(expected));
        assert_eq!(joined(r#"{"client_id":"other"}"#), None);
        assert!(read("app").is_none() && read("%zz:x").is_none());
        assert!(Credentials::decode("???").is_none());
    }
}

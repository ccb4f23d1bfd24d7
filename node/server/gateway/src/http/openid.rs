//! Where others read answers by a standard: OpenID Connect and OAuth 2.0. Their answers stand alone, their
//! errors have members of their own, and applications name themselves as OAuth lets them.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{self, HeaderMap, HeaderValue};
use http::{Request, StatusCode};
use serde::Deserialize;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use super::{Answer, HttpDoor, json_answer};
use crate::admission::Permit;
use crate::error::Refusal;
use crate::head;
use crate::path::percent_decode;
use crate::request_body::Inbound;
use crate::routes::Endpoint;

impl Endpoint {
    /// Adds what its answers carry. A set of keys may be kept for a minute: a key is published for at
    /// least as long before it signs.
    pub(super) fn mark(self, headers: &mut HeaderMap) {
        let cache = match self {
            Self::Discovery => "max-age=3600",
            Self::KeySet => "max-age=60",
            Self::Introspection | Self::Authorization | Self::Token | Self::UserInfo => return,
        };
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static(cache));
    }

    /// An error in the words of OAuth, where the core has said one; else the refusal as it is.
    pub(super) fn refuse(self, refusal: Refusal) -> Answer {
        let said = refusal.data.as_ref().and_then(|data| serde_json::from_slice(data).ok());
        let (Some(Said { error, error_description }), Some(data)) = (said, &refusal.data) else {
            return Err(refusal);
        };
        let status = match &*error {
            "invalid_client" | "invalid_token" => StatusCode::UNAUTHORIZED,
            _ => StatusCode::from_u16(refusal.http_status()).unwrap_or(StatusCode::BAD_REQUEST),
        };
        let challenge = match (self, &*error) {
            (Self::Token, "invalid_client") => Some("Basic realm=\"conclave\"".to_owned()),
            (Self::UserInfo, "invalid_token" | "invalid_request") => {
                let description = error_description.replace(['"', '\\'], "'");
                Some(format!("Bearer error=\"{error}\",error_description=\"{description}\""))
            }
            _ => None,
        };
        let mut answer = json_answer(status, data.clone());
        if let Some(challenge) = challenge.and_then(|text| HeaderValue::from_str(&text).ok()) {
            answer.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
        }
        Ok(answer)
    }
}

/// An error as OAuth has it.
#[derive(Deserialize)]
struct Said {
    error: String,
    error_description: String,
}

impl HttpDoor {
    /// The fields of a body, with those that an application has put into a header (RFC 6749 §2.3.1).
    pub(super) async fn read_fields(
        &self,
        path: &str,
        request: Request<Inbound>,
    ) -> Result<(Bytes, Arc<Permit>), Refusal> {
        let credentials = match Endpoint::at(path) {
            Some(Endpoint::Token) => Credentials::read(request.headers())?,
            _ => None,
        };
        let (body, permit) = self.read_object(request).await?;
        let body = match credentials {
            Some(credentials) => credentials.join(&body)?,
            None => body,
        };
        Ok((body, permit))
    }
}

/// Who an application says that it is, by `Authorization: Basic`: both as in a form, in base64.
struct Credentials {
    client_id: String,
    client_secret: Zeroizing<String>,
}

impl Credentials {
    fn read(headers: &HeaderMap) -> Result<Option<Self>, Refusal> {
        let Some(sent) = head::credentials(headers, "basic")? else { return Ok(None) };
        let read = Self::decode(sent).ok_or_else(|| {
            Refusal::invalid(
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

    /// The body with both in it. A body that names another application is refused: two readers could
    /// pick differently.
    fn join(&self, body: &Bytes) -> Result<Bytes, Refusal> {
        let mut fields: Map<String, Value> = match body.is_empty() {
            true => Map::new(),
            false => serde_json::from_slice(body)
                .map_err(|_| Refusal::invalid("the body must be a JSON object"))?,
        };
        for (field, value) in
            [("client_id", &self.client_id), ("client_secret", &*self.client_secret)]
        {
            let before = fields.insert(field.to_owned(), value.clone().into());
            // RFC 6749 §3.2: a parameter without a value is as if it were left out.
            let before = before.filter(|before| !before.is_null() && before.as_str() != Some(""));
            if before.is_some_and(|before| before != value.as_str()) {
                return Err(Refusal::invalid(format!(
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

    /// RFC 6749 §2.3.1: both are encoded as in a form before the base64.
    #[test]
    fn applications_may_name_themselves_in_a_header() {
        let read = |text: &str| Credentials::decode(&STANDARD.encode(text));
        let credentials = read("app:hvo%5Fsecret%5F1").unwrap();
        let joined = |body: &'static str| {
            let joined = credentials.join(&Bytes::from_static(body.as_bytes())).ok()?;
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

//! The signed `GetCallerIdentity` request of an IAM login.
//!
//! The caller is not authenticated yet, so its request is rebuilt from checked parts: the mount
//! chooses the destination, and no other action, path or response format gets through.

use std::collections::BTreeMap;

use bytes::Bytes;
use conclave_cloud::Cloud;
use conclave_cloud::aws::{Partition, Service, parse_xml};
use conclave_mount::EngineError;
use conclave_provider::require;
use http::header::{CONTENT_TYPE, HOST};
use http::{Request, Response};
use quick_xml::events::Event;
use serde::Deserialize;
use serde_json::Value;
use url::{Position, Url, form_urlencoded};

use super::config::Config;
use super::login::{LoginRequest, decode_base64};
use super::principal::Principal;

pub(crate) struct SignedRequest<'a> {
    method: &'a str,
    url: Url,
    /// By lower-case name.
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
    /// From the query and the body.
    parameters: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CallerResponse {
    get_caller_identity_result: Caller,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Caller {
    arn: String,
    user_id: String,
}

impl<'a> SignedRequest<'a> {
    pub(crate) fn parse(login: &'a LoginRequest) -> Result<Self, EngineError> {
        let method = login.iam_http_request_method.as_deref().unwrap_or_default();
        require!(matches!(method, "POST" | "GET"), "'iam_http_request_method' must be POST or GET");
        let url = decode_base64("iam_request_url", login.iam_request_url.as_deref())?;
        let url = Url::parse(&String::from_utf8_lossy(&url)).ok().filter(|url| url.path() == "/");
        let url = url.ok_or_else(|| EngineError::invalid("'iam_request_url' is not an STS URL"))?;
        let body = decode_base64("iam_request_body", login.iam_request_body.as_deref())?;
        let mut parameters = BTreeMap::<String, String>::new();
        for (name, value) in url.query_pairs().chain(form_urlencoded::parse(&body)) {
            let is_allowed = match &*name {
                "Action" => value == "GetCallerIdentity",
                "Version" => value == "2011-06-15",
                name => method == "GET" && SIGNATURE_FIELDS.contains(&name),
            };
            let is_new = parameters.insert(name.into(), value.into()).is_none();
            require!(is_allowed && is_new, "{NOT_PLAIN}");
        }
        // Some servers also split a query at semicolons.
        let is_ambiguous = url.as_str().contains(';') || method == "GET" && !body.is_empty();
        require!(parameters.contains_key("Action") && !is_ambiguous, "{NOT_PLAIN}");
        let headers = parse_headers(&login.iam_request_headers)?;
        Ok(Self { method, url, headers, body, parameters })
    }

    /// The request to send to STS.
    pub(crate) fn rebuild(
        self,
        cloud: &Cloud,
        config: &Config,
    ) -> Result<Request<Bytes>, EngineError> {
        let (region, signed) = self.scope().ok_or_else(|| {
            EngineError::invalid("the request must have exactly one AWS Signature Version 4")
        })?;
        let is_signed = |name: &str| signed.split(';').any(|signed| signed == name);
        let server_id = &config.iam_server_id_header_value;
        require!(
            server_id.is_empty()
                || self.headers.get(SERVER_ID) == Some(server_id) && is_signed(SERVER_ID),
            "the X-Vault-AWS-IAM-Server-ID header is missing, unsigned or for another server"
        );
        let (endpoint, host) = self.destination(cloud, config, region)?;
        let query = &self.url[Position::AfterPath..Position::AfterQuery];
        let request = Request::builder().method(self.method).uri(format!("{endpoint}/{query}"));
        let mut request = request.header(HOST, host);
        for (name, value) in &self.headers {
            let extra = config.allowed_sts_header_values.iter().map(String::as_str);
            let is_listed = extra.chain(SIGNATURE_FIELDS).any(|ok| ok.eq_ignore_ascii_case(name));
            require!(
                is_listed || !name.starts_with("x-amz-"),
                "'iam_request_headers' has an X-Amz- header that is not in 'allowed_sts_header_values'"
            );
            let is_needed = matches!(&**name, "authorization" | "content-type") || is_signed(name);
            if (is_listed || is_needed) && !CONNECTION_HEADERS.contains(&&**name) {
                request = request.header(name, value);
            }
        }
        request.body(self.body.into()).map_err(|_| malformed_headers())
    }

    /// The signature's region and its list of signed headers.
    fn scope(&self) -> Option<(&str, &str)> {
        let parameter = |name: &str| self.parameters.get(name).map(String::as_str);
        let (credential, signed) = match self.headers.get("authorization") {
            None => (parameter("X-Amz-Credential")?, parameter("X-Amz-SignedHeaders")?),
            Some(_) if SIGNATURE_FIELDS.iter().any(|name| parameter(name).is_some()) => {
                return None;
            }
            Some(header) if header.matches('=').count() != 3 => return None,
            Some(header) => {
                let mut fields = header.strip_prefix("AWS4-HMAC-SHA256 ")?.split(',');
                let mut next = |name: &str| fields.next()?.trim().strip_prefix(name);
                (next("Credential=")?, next("SignedHeaders=")?)
            }
        };
        let is_plain = signed.bytes().all(|b| b.is_ascii_alphanumeric() || b";-_".contains(&b));
        Some((credential.split('/').nth(2).filter(|region| is_plain && is_region(region))?, signed))
    }

    /// The endpoint to connect to, and the `Host` header that the caller signed.
    fn destination(
        &self,
        cloud: &Cloud,
        config: &Config,
        region: &str,
    ) -> Result<(String, &str), EngineError> {
        let (access, host) = (&config.access, &self.url[Position::BeforeHost..Position::AfterPort]);
        let expected = if access.sts_region.is_empty() { "us-east-1" } else { &access.sts_region };
        if !config.use_sts_region_from_client && !access.sts_endpoint.is_empty() {
            return Ok((Service::new(cloud, "sts", expected, &access.sts_endpoint).endpoint, host));
        }
        require!(
            config.use_sts_region_from_client || region == expected,
            "the request must be signed for {expected}, unless 'use_sts_region_from_client' is set"
        );
        let domain = Partition::of_region(region).domain;
        let endpoint = match host {
            "sts.amazonaws.com" => format!("https://{host}"),
            _ if host == format!("sts-fips.{region}.{domain}") => format!("https://{host}"),
            _ => Service::new(cloud, "sts", region, "").endpoint,
        };
        require!(endpoint.ends_with(&format!("//{host}")), "'iam_request_url' is not an STS URL");
        Ok((endpoint, host))
    }
}

/// Accepts only an XML document whose root is the response to `GetCallerIdentity`.
pub(crate) fn parse_response(response: &Response<Bytes>) -> Result<Principal, EngineError> {
    let content_type = response.headers().get(CONTENT_TYPE).map(|value| value.as_bytes());
    let mut reader = quick_xml::Reader::from_reader(&response.body()[..]);
    reader.config_mut().trim_text(true);
    let mut events = std::iter::from_fn(|| reader.read_event().ok());
    let root = events.find(|event| !matches!(event, Event::Decl(_)));
    require!(
        content_type.is_some_and(|value| value.starts_with(b"text/xml"))
            && matches!(root, Some(Event::Start(root)) if root.name().0 == "GetCallerIdentityResponse"),
        "STS did not return a GetCallerIdentity response"
    );
    let caller = parse_xml::<CallerResponse>(response.body())?.get_caller_identity_result;
    let unique_id = caller.user_id.split(':').next().unwrap_or_default().to_owned();
    Ok(Principal { arn: caller.arn, unique_id, lacks_path: false })
}

/// Clients send a JSON object, usually in base64, whose values are strings or lists of one string.
fn parse_headers(headers: &Value) -> Result<BTreeMap<String, String>, EngineError> {
    let object = match headers.as_str() {
        Some(text) if text.starts_with('{') => serde_json::from_str(text),
        Some(text) => serde_json::from_slice(&decode_base64("iam_request_headers", Some(text))?),
        None => BTreeMap::<String, Value>::deserialize(headers),
    };
    let mut headers = BTreeMap::new();
    for (name, value) in object.map_err(|_| malformed_headers())? {
        let text = match value.as_array().map_or(std::slice::from_ref(&value), Vec::as_slice) {
            [Value::String(text)] => text.clone(),
            [Value::Number(number)] => number.to_string(),
            _ => return Err(malformed_headers()),
        };
        if headers.insert(name.to_ascii_lowercase(), text).is_some() || headers.len() > HEADERS_MAX
        {
            return Err(malformed_headers());
        }
    }
    Ok(headers)
}

/// A region becomes part of a host name. `s3-us-west-2` would make that the name of a bucket.
fn is_region(region: &str) -> bool {
    region.rsplit_once('-').is_some_and(|(place, number)| {
        place.bytes().all(|b| b.is_ascii_lowercase() || b == b'-')
            && place.contains('-')
            && number.bytes().all(|b| b.is_ascii_digit())
    })
}

fn malformed_headers() -> EngineError {
    EngineError::invalid(
        "'iam_request_headers' must be a JSON object with one value for each header",
    )
}

const NOT_PLAIN: &str = "the signed request must be a GetCallerIdentity without other parameters";
const SERVER_ID: &str = "x-vault-aws-iam-server-id";
const HEADERS_MAX: usize = 64;
const CONNECTION_HEADERS: [&str; 6] =
    ["host", "content-length", "transfer-encoding", "connection", "upgrade", "expect"];
const SIGNATURE_FIELDS: [&str; 9] = [
    "X-Amz-Algorithm",
    "X-Amz-Content-Sha256",
    "X-Amz-Credential",
    "X-Amz-Date",
    "X-Amz-Expires",
    "X-Amz-Security-Token",
    "X-Amz-Signature",
    "X-Amz-SignedHeaders",
    "X-Amz-User-Agent",
];

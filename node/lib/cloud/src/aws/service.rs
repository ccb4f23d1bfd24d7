//! Endpoints, and signed requests in AWS's query and JSON protocols.

use std::time::{Duration, UNIX_EPOCH};

use aws_sigv4::http_request::{
    PayloadChecksumKind, PercentEncodingMode, SignableBody, SignableRequest, SigningSettings,
    UriPathNormalizationMode, sign,
};
use aws_sigv4::sign::v4::SigningParams;
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Request, Response};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Credentials, Partition, instance_metadata, profile};
use crate::cloud::{parse_json, post_form};
use crate::{Cloud, Error, form};

/// One AWS service in one region.
#[derive(Clone)]
pub struct Service {
    /// The signing name, such as `kms`.
    pub name: &'static str,
    /// The signing region.
    pub region: String,
    /// The base URL, without a trailing slash.
    pub endpoint: String,
    cloud: Cloud,
}

impl Service {
    /// An empty `region` means [`region`]'s default. An empty `endpoint` means
    /// `AWS_ENDPOINT_URL_<NAME>`, `AWS_ENDPOINT_URL` or the service's public endpoint, which is its
    /// FIPS endpoint with `AWS_USE_FIPS_ENDPOINT=true` or a region such as `fips-us-east-1`.
    pub fn new(cloud: &Cloud, name: &'static str, region: &str, endpoint: &str) -> Self {
        let region = self::region(cloud, region);
        let is_fips = cloud.variable("AWS_USE_FIPS_ENDPOINT");
        let is_fips = is_fips.is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let (host, region) = Partition::of_region(&region).endpoint(name, &region, is_fips);
        let specific = format!("AWS_ENDPOINT_URL_{}", name.to_uppercase());
        let endpoint = match cloud.setting(endpoint, &[&specific, "AWS_ENDPOINT_URL"]) {
            Some(url) if url.contains("://") => url,
            Some(host) => format!("https://{host}"),
            None => format!("https://{host}"),
        };
        let endpoint = endpoint.trim_end_matches('/').to_owned();
        Self { name, region: region.to_owned(), endpoint, cloud: cloud.clone() }
    }

    /// Calls an action of IAM, STS or EC2. Empty parameters are left out, except tag values.
    ///
    /// # Errors
    /// As [`Cloud::send`], or the response's root element is not a `T`.
    pub async fn query<T: DeserializeOwned>(
        &self,
        credentials: &Credentials,
        action: &str,
        parameters: &[(&str, &str)],
    ) -> Result<T, Error> {
        let response = self.send(credentials, self.query_request(action, parameters)?).await;
        let body = response.map_err(|error| error.context(action))?.into_body();
        // `T` may ignore the content, and a proxy's page must not count as success.
        if !String::from_utf8_lossy(&body).contains(&format!("<{action}Response")) {
            return Err(Error::other("the endpoint's response is not from AWS").context(action));
        }
        parse_xml(&body)
    }

    /// The unsigned request of [`query`](Self::query).
    ///
    /// # Errors
    /// The endpoint is not a URL.
    pub fn query_request(
        &self,
        action: &str,
        parameters: &[(&str, &str)],
    ) -> Result<Request<Bytes>, Error> {
        let version = match self.name {
            "iam" => "2010-05-08",
            "sts" => "2011-06-15",
            "ec2" => "2016-11-15",
            _ => "",
        };
        let fields = [&[("Action", action), ("Version", version)], parameters].concat();
        let mut body = form(&fields);
        let empty_tags =
            fields.iter().filter(|(name, value)| name.ends_with(".Value") && value.is_empty());
        body.extend(empty_tags.map(|(name, _)| format!("&{name}=")));
        post_form(&format!("{}/", self.endpoint), &body)
    }

    /// Calls an operation of the JSON 1.1 protocol, such as `TrentService.Encrypt`.
    ///
    /// # Errors
    /// As [`Cloud::json`].
    pub async fn json(
        &self,
        credentials: &Credentials,
        target: &str,
        body: &Value,
    ) -> Result<Value, Error> {
        let request = Request::post(format!("{}/", self.endpoint))
            .header(CONTENT_TYPE, "application/x-amz-json-1.1")
            .header("x-amz-target", target)
            .body(body.to_string().into())?;
        parse_json(self.send(credentials, request).await?.body())
    }

    /// Signs and sends a request.
    ///
    /// # Errors
    /// As [`Cloud::send`].
    pub async fn send(
        &self,
        credentials: &Credentials,
        mut request: Request<Bytes>,
    ) -> Result<Response<Bytes>, Error> {
        self.sign(credentials, &mut request)?;
        Box::pin(self.cloud.send(request)).await
    }

    /// Adds a Signature Version 4 over the request's URL, headers and body.
    ///
    /// # Errors
    /// The URL or a credential is malformed.
    pub fn sign(
        &self,
        credentials: &Credentials,
        request: &mut Request<Bytes>,
    ) -> Result<(), Error> {
        self.try_sign(credentials, request).ok_or_else(|| {
            Error::other("cannot sign the request: the AWS endpoint or credentials are malformed")
        })
    }

    fn try_sign(&self, credentials: &Credentials, request: &mut Request<Bytes>) -> Option<()> {
        let Credentials { access_key, secret_key, session_token, .. } = credentials;
        // The signer panics on a relative URL and on an invalid header value.
        request.uri().authority()?;
        for text in [access_key, &**session_token, &self.region] {
            HeaderValue::from_str(text).ok()?.to_str().ok()?;
        }
        let mut settings = SigningSettings::default();
        if self.name == "s3" {
            settings.percent_encoding_mode = PercentEncodingMode::Single;
            settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
            settings.uri_path_normalization_mode = UriPathNormalizationMode::Disabled;
        }
        let token = Some(session_token.to_string()).filter(|token| !token.is_empty());
        let identity =
            aws_credential_types::Credentials::new(access_key, &**secret_key, token, None, "")
                .into();
        let parameters = SigningParams::builder()
            .identity(&identity)
            .region(&self.region)
            .name(self.name)
            .time(UNIX_EPOCH + Duration::from_millis(self.cloud.now_ms()))
            .settings(settings)
            .build();
        let headers = request.headers().iter();
        let signable = SignableRequest::new(
            request.method().as_str(),
            request.uri().to_string(),
            headers.filter_map(|(name, value)| Some((name.as_str(), value.to_str().ok()?))),
            SignableBody::Bytes(request.body()),
        );
        let (signature, _) = sign(signable.ok()?, &parameters.ok()?.into()).ok()?.into_parts();
        signature.apply_to_request_http1x(request);
        Some(())
    }
}

/// The first that is set of `configured`, `AWS_REGION`, `AWS_DEFAULT_REGION` and `us-east-1`.
pub fn region(cloud: &Cloud, configured: &str) -> String {
    let region = cloud.setting(configured, &["AWS_REGION", "AWS_DEFAULT_REGION"]);
    region.unwrap_or_else(|| "us-east-1".to_owned())
}

/// The region of the default profile, or else of the EC2 instance.
pub async fn discover_region(cloud: &Cloud) -> Option<String> {
    match profile::region(cloud) {
        Some(region) => Some(region),
        None => {
            let region = instance_metadata(cloud, "meta-data/placement/region").await.ok()?;
            let is_plain = region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
            Some(region).filter(|region| is_plain && !region.is_empty())
        }
    }
}

/// Parses the root element of an XML response.
///
/// # Errors
/// It is not a `T`. The error does not quote the response.
pub fn parse_xml<T: DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
    quick_xml::de::from_reader(body).map_err(|_| Error::other("AWS returned unexpected XML"))
}

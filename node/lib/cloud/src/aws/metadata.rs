//! The credential endpoints of ECS and EKS containers, and EC2's instance metadata service.

use http::Request;
use http::header::AUTHORIZATION;

use super::Credentials;
use crate::cloud::{metadata_is_off, parse_json};
use crate::token::{parse_expiry, read_text};
use crate::{Cloud, Error, text};

/// Reads a path below `/latest/` from the instance metadata service, with IMDSv2.
///
/// # Errors
/// The service is switched off or unreachable, or has no such path.
pub async fn instance_metadata(cloud: &Cloud, path: &str) -> Result<String, Error> {
    let disabled = cloud.variable("AWS_EC2_METADATA_DISABLED");
    if disabled.is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        return Err(metadata_is_off());
    }
    let mode = cloud.variable("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE").unwrap_or_default();
    let address = match cloud.variable("AWS_EC2_METADATA_SERVICE_ENDPOINT") {
        Some(address) => address.trim_end_matches('/').to_owned(),
        None if mode.eq_ignore_ascii_case("ipv6") => {
            cloud.default_metadata_address("http://[fd00:ec2::254]")?
        }
        None => cloud.default_metadata_address("http://169.254.169.254")?,
    };
    let session = Request::put(format!("{address}/latest/api/token"));
    let token = cloud.metadata(session.header("x-aws-ec2-metadata-token-ttl-seconds", 60)).await;
    let token = token.map_err(explain_hop_limit)?;
    let request = Request::get(format!("{address}/latest/{path}"));
    cloud.metadata(request.header("x-aws-ec2-metadata-token", token.trim())).await
}

/// EC2 sends the token with the instance's hop limit as its IP TTL. With a limit of 1, a container's
/// bridge drops it, and the request times out.
fn explain_hop_limit(mut error: Error) -> Error {
    if error.status == 0 && error != metadata_is_off() {
        error.message += "; in a container on EC2, set the instance's metadata hop limit \
                          (HttpPutResponseHopLimit) to 2";
    }
    error
}

pub(super) async fn credentials(cloud: &Cloud) -> Result<Credentials, Error> {
    let body = if let Some(path) = cloud.variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
        container(cloud, cloud.default_metadata_address("http://169.254.170.2")? + &path).await?
    } else if let Some(url) = cloud.variable("AWS_CONTAINER_CREDENTIALS_FULL_URI") {
        container(cloud, url).await?
    } else {
        let roles = "meta-data/iam/security-credentials/";
        let role = instance_metadata(cloud, roles).await?;
        instance_metadata(cloud, &format!("{roles}{}", role.trim())).await?
    };
    let body = parse_json(body.as_bytes())?;
    let field = |name| text(&body, name);
    Ok(Credentials {
        expires_ms: parse_expiry(field("Expiration")?)?,
        ..Credentials::new(field("AccessKeyId")?, field("SecretAccessKey")?, field("Token")?)
    })
}

async fn container(cloud: &Cloud, url: String) -> Result<String, Error> {
    let mut request = Request::get(url);
    if let Some(path) = cloud.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") {
        request = request.header(AUTHORIZATION, read_text(&path)?.as_str());
    } else if let Some(token) = cloud.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN") {
        request = request.header(AUTHORIZATION, token);
    }
    cloud.metadata(request).await
}

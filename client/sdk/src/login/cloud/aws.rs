//! AWS logins, with a signed STS request or an EC2 instance identity document.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use conclave_cloud::aws::{Credentials, Identity, Service, Source, instance_metadata};
use conclave_cloud::{Cloud, Error as CloudError};
use http::HeaderValue;
use serde_json::{Map, Value, json};

use super::gather;
use crate::login::{Method, Pending, Settings};
use crate::{Client, Error};

struct Iam {
    role: Option<String>,
    region: Option<String>,
    server_id: Option<HeaderValue>,
    identity: Identity,
}

struct Ec2 {
    role: Option<String>,
    nonce: String,
}

pub(in crate::login) fn configure(settings: &mut Settings) -> Result<Box<dyn Method>, Error> {
    let (role, region) = (settings.text("role")?, settings.text("region")?);
    // The agent's names, and those of `vault login`.
    let mut either = |agent: &str, cli: &str| -> Result<_, Error> {
        Ok(settings.text(agent)?.or(settings.text(cli)?))
    };
    let access_key = either("access_key", "aws_access_key_id")?;
    let secret_key = either("secret_key", "aws_secret_access_key")?;
    let session_token = either("session_token", "aws_security_token")?.unwrap_or_default();
    let source = match (access_key, secret_key) {
        (Some(id), Some(secret)) => Source::Keys(Credentials::new(id, secret, session_token)),
        (None, None) => Source::Ambient,
        _ => return Err(settings.error("access_key", "and 'secret_key' must be given together")),
    };
    match settings.text("type")?.as_deref() {
        None | Some("iam") => {
            let server_id = settings.text("header_value")?.map(HeaderValue::try_from).transpose();
            let server_id = server_id.map_err(|_| settings.error("header_value", "is invalid"))?;
            let sts_region = region.as_deref().filter(|region| *region != "auto");
            let identity = Identity::new(source).in_region(sts_region.unwrap_or_default());
            Ok(Box::new(Iam { role, region, server_id, identity }))
        }
        Some("ec2") => {
            let mut random = [0; 16];
            getrandom::fill(&mut random)
                .map_err(|_| settings.error("nonce", "cannot be generated"))?;
            let nonce = settings.text("nonce")?.unwrap_or_else(|| hex::encode(random));
            Ok(Box::new(Ec2 { role, nonce }))
        }
        Some(_) => Err(settings.error("type", "must be iam or ec2")),
    }
}

impl Iam {
    async fn body(&self, cloud: Cloud) -> Result<Value, CloudError> {
        let sts = match self.region.as_deref() {
            None => Service::new(&cloud, "sts", "us-east-1", "https://sts.amazonaws.com"),
            Some("auto") => Service::new(&cloud, "sts", "", ""),
            Some(region) => Service::new(&cloud, "sts", region, ""),
        };
        let mut request = sts.query_request("GetCallerIdentity", &[])?;
        if let Some(server_id) = &self.server_id {
            request.headers_mut().insert("x-vault-aws-iam-server-id", server_id.clone());
        }
        sts.sign(&self.identity.credentials(&cloud).await?, &mut request)?;
        let headers: Map<_, _> = (request.headers().iter())
            .map(|(name, value)| (name.to_string(), json!([value.to_str().unwrap_or_default()])))
            .collect();
        Ok(json!({
            "role": self.role,
            "iam_http_request_method": "POST",
            "iam_request_url": BASE64_STANDARD.encode(request.uri().to_string()),
            "iam_request_headers": BASE64_STANDARD.encode(Value::Object(headers).to_string()),
            "iam_request_body": BASE64_STANDARD.encode(request.body()),
        }))
    }
}

impl Ec2 {
    async fn body(&self, cloud: Cloud) -> Result<Value, CloudError> {
        let pkcs7 = instance_metadata(&cloud, "dynamic/instance-identity/rsa2048").await?;
        Ok(json!({"role": self.role, "nonce": self.nonce, "pkcs7": pkcs7.replace('\n', "")}))
    }
}

impl Method for Iam {
    fn credentials<'a>(&'a mut self, _: &'a Client) -> Pending<'a> {
        gather(|cloud| self.body(cloud))
    }
}

impl Method for Ec2 {
    fn credentials<'a>(&'a mut self, _: &'a Client) -> Pending<'a> {
        gather(|cloud| self.body(cloud))
    }
}

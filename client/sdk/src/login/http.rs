//! Requests to the services that issue a workload's credentials.

use std::time::Duration;

use bytes::Bytes;
use http::header::{PROXY_AUTHORIZATION, USER_AGENT};
use http::{HeaderValue, Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;

use super::invalid;
use crate::channel::Dialer;
use crate::connect::describe;
use crate::{Address, Config, ConnectOptions, Error, runtime};

/// Sends one request, trusting the system's CAs. It follows no redirect, and an error names only
/// the URL's origin.
pub(super) async fn fetch(
    mut request: Request<Bytes>,
    options: ConnectOptions,
) -> Result<Response<Bytes>, Error> {
    let (Some(scheme), Some(authority)) = (request.uri().scheme(), request.uri().authority())
    else {
        return Err(invalid("the URL of the credential service is not absolute".into()));
    };
    let address = Address::from_url(&format!("{scheme}://{authority}"))?;
    let config = Config::new([address.to_string()]);
    let connector = Dialer::new(&config, options)?.connector(&address, CONNECT_TIMEOUT)?;
    let headers = request.headers_mut();
    headers.entry(USER_AGENT).or_insert(HeaderValue::from_static("conclave-sdk"));
    if let Some(authorization) = connector.proxy_authorization() {
        headers.insert(PROXY_AUTHORIZATION, authorization);
    }
    let client = Client::builder(TokioExecutor::new()).build(connector);
    let exchange = async {
        let response = client.request(request.map(Full::new)).await;
        let (head, body) = response.map_err(|error| describe(&error))?.into_parts();
        let body = Limited::new(body, BODY_BYTES_MAX).collect().await;
        Ok(Response::from_parts(head, body.map_err(|error| error.to_string())?.to_bytes()))
    };
    let result = runtime::within(TIMEOUT, exchange).await.unwrap_or(Err("timed out".to_owned()));
    result.map_err(|cause| invalid(format!("cannot get credentials from {address}: {cause}")))
}

const BODY_BYTES_MAX: usize = 1 << 20;
/// There is no retry, so the connection may take most of [`TIMEOUT`].
const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);
const TIMEOUT: Duration = Duration::from_secs(10);

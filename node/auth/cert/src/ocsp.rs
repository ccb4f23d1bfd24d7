//! Asks OCSP responders about a client's certificate. Responses are not cached.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_mount::{Context, EngineError, Network, TlsOptions};
use conclave_ports::Ports;
use conclave_x509::Certificate;
use conclave_x509::ocsp::{self, Status};

use crate::invalid;
use crate::roles::Role;

/// For one responder, including retries.
const QUERY_TIME_MAX: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The response is hashed once for each certificate that may have signed it.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
pub(crate) const SERVERS_MAX: usize = 8;

/// Refuses a revoked certificate, and one of unknown status unless the role fails open.
pub(crate) async fn check(
    cx: &mut Context<'_>,
    role: &Role,
    chain: &[&Certificate],
) -> Result<(), EngineError> {
    let (record, leaf) = (&role.record, chain[0]);
    let servers = match &record.ocsp_servers_override[..] {
        [] => leaf.ocsp_urls(),
        servers => servers.to_vec(),
    };
    let mut failure = servers.is_empty().then(|| "no responder is known".to_owned());
    for server in servers.into_iter().take(SERVERS_MAX) {
        match status(cx, role, chain, server).await {
            Ok(Status::Revoked(_)) => {
                return Err(EngineError::invalid("OCSP reports the certificate as revoked"));
            }
            Ok(Status::Good) if record.ocsp_query_all_servers => {}
            Ok(Status::Good) => return Ok(()),
            Ok(Status::Unknown) => {
                failure = Some("the responder does not know the certificate".into())
            }
            Err(error) => failure = Some(error.message),
        }
    }
    match failure.filter(|_| !record.ocsp_fail_open) {
        Some(cause) => Err(EngineError::invalid(format!("the OCSP check failed: {cause}"))),
        None => Ok(()),
    }
}

async fn status(
    cx: &mut Context<'_>,
    role: &Role,
    chain: &[&Certificate],
    server: String,
) -> Result<Status, EngineError> {
    let leaf = chain[0];
    let issuer =
        chain.get(1).copied().or_else(|| role.ocsp_cas.iter().find(|ca| leaf.is_signed_by(ca)));
    let issuer = issuer.ok_or_else(|| EngineError::invalid("the issuer is not known"))?;
    let request = Bytes::from(ocsp::request(leaf, issuer).map_err(invalid("certificate"))?);
    let query =
        query(cx.network(), cx.ports(), &server, request.clone(), role.record.ocsp_max_retries);
    let response = cx.once((server.clone(), request), query).await?;
    if response.len() > RESPONSE_BYTES_MAX {
        return Err(EngineError::invalid("the response is larger than 64 KiB"));
    }
    let now = cx.wall_time_ms() / 1000;
    let answer =
        ocsp::verify(&response, leaf, issuer, &role.ocsp_cas, now).map_err(invalid("response"))?;
    let max_age = role.record.ocsp_this_update_max_age;
    if answer.status == Status::Good
        && max_age > 0
        && now.saturating_sub(answer.this_update) > max_age
    {
        return Err(EngineError::invalid("the response is older than 'ocsp_this_update_max_age'"));
    }
    Ok(answer.status)
}

async fn query(
    network: &Arc<dyn Network>,
    ports: &Ports,
    server: &str,
    body: Bytes,
    mut retries: u64,
) -> Result<Bytes, EngineError> {
    let request =
        http::Request::post(server).header("content-type", "application/ocsp-request").body(body);
    let request = request.map_err(|_| EngineError::invalid("the responder's URL is invalid"))?;
    let attempts = async {
        loop {
            let error = match network.http(request.clone(), &TlsOptions::default()).await {
                Ok(response) if response.status().is_success() => return Ok(response.into_body()),
                Ok(response) => {
                    EngineError::invalid(format!("the responder returned {}", response.status()))
                }
                Err(error) => error,
            };
            retries = retries.checked_sub(1).ok_or(error)?;
            ports.clock.sleep(RETRY_DELAY).await;
        }
    };
    ports
        .within(QUERY_TIME_MAX, attempts)
        .await
        .unwrap_or_else(|_| Err(EngineError::invalid("the responder timed out")))
}

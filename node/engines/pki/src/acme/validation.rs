//! The job that checks a challenge.
//!
//! The client chooses the target, so connections follow the node's rule for untrusted addresses,
//! and no error repeats what the target sent.

use std::time::Duration;

use conclave_mount::{Context, Network, Validation};
use conclave_x509::{Certificate, Hash, oid};

use super::config::Config;
use super::jws;
use super::problem::{Kind, Problem};
use super::records::{Account, Authorization, Status};
use crate::fields::now;

/// The job's name is the authorization's row.
pub(crate) const JOB: &str = "acme/authorizations/:account/:id";
pub(super) const HTTP: &str = "http-01";
pub(super) const DNS: &str = "dns-01";
pub(super) const TLS_ALPN: &str = "tls-alpn-01";
/// With doubling pauses, these span 30 seconds.
const ATTEMPTS_MAX: u32 = 5;

pub(crate) async fn job(mut cx: Context<'_>) -> crate::error::Result<()> {
    let (row, account_id) = (&cx.request.path, cx.param("account"));
    let is_pending = |one: &Authorization| one.status() == Status::Pending;
    let (Some(mut authorization), Some(account)) =
        (cx.load(row)?.filter(is_pending), Account::load(&mut cx, account_id)?)
    else {
        return Ok(());
    };
    let probe = Probe {
        network: &**cx.network(),
        options: Config::load(&mut cx)?.validation()?,
        name: &authorization.identifier.value,
        expected: format!("{}.{}", authorization.token, account.key.thumbprint()),
    };
    let outcome = match &*authorization.challenge {
        HTTP => probe.http(&authorization.token).await,
        DNS => probe.dns().await,
        _ => probe.tls_alpn().await,
    };
    authorization.failures += u32::from(outcome.is_err());
    match outcome {
        Ok(()) => {
            authorization.set_status(Status::Valid);
            authorization.validated_at = now(&cx);
        }
        Err(_) if authorization.failures >= ATTEMPTS_MAX => {
            authorization.set_status(Status::Invalid)
        }
        Err(_) => cx.schedule(row, Duration::from_secs(1 << authorization.failures))?,
    }
    authorization.error = outcome.err();
    cx.store(row, &authorization)
}

struct Probe<'a> {
    network: &'a dyn Network,
    options: Validation,
    name: &'a str,
    /// The key authorization (RFC 8555, section 8.1).
    expected: String,
}

impl Probe<'_> {
    async fn http(&self, token: &str) -> Result<(), Problem> {
        let name = self.name;
        let host = if name.contains(':') { format!("[{name}]") } else { name.to_owned() };
        let url = format!("http://{host}/.well-known/acme-challenge/{token}");
        let response = self.network.validation_get(&url, &self.options).await;
        let response = response.map_err(|error| Kind::Connection.because(error))?;
        let matches = response.status().is_success()
            && response.body().trim_ascii() == self.expected.as_bytes();
        Kind::IncorrectResponse.unless(matches, &format!("{url} lacks the key authorization"))
    }

    async fn dns(&self) -> Result<(), Problem> {
        let name = format!("_acme-challenge.{}", self.name);
        let records = self.network.lookup_txt(&name, self.options.resolver).await;
        let records = records.map_err(|error| Kind::Dns.because(error))?;
        let matches = records.contains(&jws::encode(self.digest()));
        Kind::IncorrectResponse.unless(matches, &format!("no TXT record of {name} matches"))
    }

    async fn tls_alpn(&self) -> Result<(), Problem> {
        let chain = self.network.validation_tls(self.name, self.name, "acme-tls/1", &self.options);
        let chain = chain.await.map_err(|error| Kind::Connection.because(error))?;
        let certificate = chain.first().and_then(|der| Certificate::from_der(der).ok());
        let matches = certificate.is_some_and(|certificate| self.is_proof(&certificate));
        Kind::IncorrectResponse.unless(matches, "the certificate is not the one for the challenge")
    }

    /// RFC 8737, section 3.
    fn is_proof(&self, certificate: &Certificate) -> bool {
        let names = certificate.alt_names().unwrap_or_default();
        let octet_string = [vec![0x04, 32], self.digest()].concat();
        let proof = certificate.extension(oid::ACME_IDENTIFIER);
        names.count() == 1
            && names.dns.iter().any(|name| name.eq_ignore_ascii_case(self.name))
            && proof.is_some_and(|one| one.critical && one.extn_value.as_bytes() == octet_string)
    }

    fn digest(&self) -> Vec<u8> {
        Hash::Sha256.digest(self.expected.as_bytes())
    }
}

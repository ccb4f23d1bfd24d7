//! ACME validation: connections to hosts that an unauthenticated caller names.
//!
//! They use no proxy, because the address that is checked must be the one that is dialled.

use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use conclave_base::{EngineError, TlsOptions, Validation};
use hickory_proto::rr::{RData, RecordType};
use http::header::LOCATION;
use http::{Request, Response};
use tokio_rustls::TlsConnector;
use url::Url;

use crate::outbound::{LOOKUP_TIME_MAX, checked, explain, failed, host_of, port_of};
use crate::transport::{Failure, Stream};
use crate::{Outbound, dns, tls};

const REDIRECTS_MAX: usize = 10;

/// The node's settings for ACME validation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ValidationRule {
    /// Whether a name may resolve to this machine's loopback addresses.
    pub allow_loopback: bool,
    /// The port that is dialled for port 80.
    pub http_port: u16,
    /// The port that is dialled for port 443.
    pub tls_port: u16,
}

impl Default for ValidationRule {
    fn default() -> Self {
        Self { allow_loopback: false, http_port: 80, tls_port: 443 }
    }
}

impl ValidationRule {
    /// What to dial for `address` and `port`, or why that is refused.
    pub(crate) fn target(self, address: IpAddr, port: u16) -> Result<SocketAddr, &'static str> {
        let address = address.to_canonical();
        if address.is_unspecified() || address.is_multicast() {
            return Err("it is not a unicast address");
        }
        if address.is_loopback() && !self.allow_loopback {
            return Err("loopback addresses need acme.allow_loopback in the node's configuration");
        }
        match port {
            80 => Ok((address, self.http_port).into()),
            443 => Ok((address, self.tls_port).into()),
            _ => Err("only ports 80 and 443 are allowed"),
        }
    }
}

impl Outbound {
    pub(crate) async fn fetch_challenge(
        &self,
        url: &str,
        options: &Validation,
    ) -> Result<Response<Bytes>, EngineError> {
        // The host is about to get its first valid certificate.
        let tls = TlsOptions { skip_verify: true, ..TlsOptions::default() };
        let mut url = checked(Url::parse(url))?;
        for _ in 0..=REDIRECTS_MAX {
            let stream = self.dial_untrusted(host_of(&url), port_of(&url), options).await?;
            let response = self.send(stream, &url, None, Request::default(), &tls).await;
            let response = response.map_err(|error| explain(host_of(&url), error))?;
            let location = response.headers().get(LOCATION).and_then(|value| value.to_str().ok());
            match location.filter(|_| response.status().is_redirection()) {
                Some(location) => url = checked(url.join(location))?,
                None => return Ok(response),
            }
        }
        Err(failed(host_of(&url), "too many redirects"))
    }

    pub(crate) async fn peer_chain(
        &self,
        host: &str,
        server_name: &str,
        alpn: &str,
        options: &Validation,
    ) -> Result<Vec<Vec<u8>>, EngineError> {
        let connector = TlsConnector::from(tls::inspecting_config(alpn)?);
        let stream = self.dial_untrusted(host, 443, options).await?;
        let stream = connector.connect(tls::server_name(server_name)?, stream).await;
        let stream = stream.map_err(|error| failed(host, &error.to_string()))?;
        let (_, session) = stream.get_ref();
        if session.alpn_protocol() != Some(alpn.as_bytes()) {
            return Err(failed(host, &format!("it did not negotiate {alpn}")));
        }
        Ok(session.peer_certificates().unwrap_or_default().iter().map(|der| der.to_vec()).collect())
    }

    pub(crate) async fn txt(
        &self,
        name: &str,
        resolver: Option<SocketAddr>,
    ) -> Result<Vec<String>, EngineError> {
        let records = self.records(name, RecordType::TXT, resolver).await;
        let records = records.map_err(|error| {
            EngineError::invalid(format!("the TXT lookup of {name} failed: {error}"))
        })?;
        let texts = records.into_iter().filter_map(|record| match record {
            RData::TXT(text) => String::from_utf8(text.txt_data.concat()).ok(),
            _ => None,
        });
        Ok(texts.collect())
    }

    async fn dial_untrusted(
        &self,
        host: &str,
        port: u16,
        options: &Validation,
    ) -> Result<Stream, EngineError> {
        let unreachable = |error: Failure| explain(host, error);
        let refused = |why| EngineError::invalid(format!("connection to {host} refused: {why}"));
        let (mut targets, mut refusal) = (Vec::new(), failed(host, "the name has no address"));
        for address in self.addresses(host, options.resolver).await.map_err(unreachable)? {
            let target = self.rule.validation.target(address, port).map_err(refused);
            match self.rule.check(host, Some(address)).and(target) {
                Ok(_) if !options.permits(address) => {
                    refusal = refused("the mount's IP ranges exclude it")
                }
                Ok(target) => targets.push(target),
                Err(error) => refusal = error,
            }
        }
        if targets.is_empty() {
            return Err(refusal);
        }
        self.dial(&targets).await.map_err(unreachable)
    }

    async fn addresses(
        &self,
        host: &str,
        resolver: Option<SocketAddr>,
    ) -> Result<Vec<IpAddr>, Failure> {
        if resolver.is_none() || host.parse::<IpAddr>().is_ok() {
            return Ok(self
                .lookup(host, 0, LOOKUP_TIME_MAX)
                .await?
                .iter()
                .map(SocketAddr::ip)
                .collect());
        }
        let [v4, v6] =
            [RecordType::A, RecordType::AAAA].map(|kind| self.records(host, kind, resolver));
        match futures::future::join(v4, v6).await {
            (Err(error), Err(_)) => Err(error),
            (v4, v6) => Ok(v4.iter().chain(&v6).flatten().filter_map(RData::ip_addr).collect()),
        }
    }

    /// A mount's administrator chooses `resolver`, so the ordinary rule applies to it.
    async fn records(
        &self,
        name: &str,
        kind: RecordType,
        resolver: Option<SocketAddr>,
    ) -> Result<Vec<RData>, Failure> {
        if let Some(resolver) = resolver {
            self.rule.check(&resolver.ip().to_string(), Some(resolver.ip()))?;
        }
        let servers = resolver.map_or_else(dns::system_servers, |resolver| vec![resolver]);
        dns::query(&self.ports, &servers, name, kind).await
    }
}

//! The node's implementation of [`Network`].

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use conclave_mount::{EngineError, ErrorCode, Network, TlsOptions, Validation};
use conclave_ports::Ports;
use futures::future::{BoxFuture, FutureExt};
use http::header::{AUTHORIZATION, COOKIE, HOST, LOCATION, PROXY_AUTHORIZATION, USER_AGENT};
use http::{HeaderValue, Method, Request, Response, Uri};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use tokio::net::TcpStream;
use url::{Position, Url};

use crate::rule::{AddressRule, unbracketed};
use crate::transport::{self, Failure, Stream};

/// Resolves names and makes HTTP requests under an [`AddressRule`].
///
/// A request may take 10 seconds and return 4 MiB. `GET` and `HEAD` follow five redirects, but none
/// from HTTPS to HTTP; other methods return the redirect.
pub struct Outbound {
    pub(crate) ports: Ports,
    pub(crate) rule: AddressRule,
    proxies: Matcher,
}

impl Outbound {
    /// Reads `HTTP_PROXY`, `HTTPS_PROXY`, `ALL_PROXY` and `NO_PROXY` from the environment.
    pub fn new(ports: Ports, rule: AddressRule) -> Self {
        Self::with_proxies(ports, rule, Matcher::from_env())
    }

    pub(crate) fn with_proxies(ports: Ports, rule: AddressRule, proxies: Matcher) -> Self {
        Self { ports, rule, proxies }
    }

    fn limited<'a, T>(
        &'a self,
        host: String,
        work: impl Future<Output = Result<T, EngineError>> + Send + 'a,
    ) -> BoxFuture<'a, Result<T, EngineError>> {
        async move {
            self.ports.within(REQUEST_TIME_MAX, work).await.unwrap_or_else(|_| {
                Err(failed(&host, &format!("timed out after {} s", REQUEST_TIME_MAX.as_secs())))
            })
        }
        .boxed()
    }

    async fn follow(
        &self,
        mut request: Request<Bytes>,
        tls: &TlsOptions,
    ) -> Result<Response<Bytes>, EngineError> {
        let mut url = checked(Url::parse(&request.uri().to_string()))?;
        let mut tls = tls.clone();
        for _ in 0..=REDIRECTS_MAX {
            let response = self.request(&url, request.clone(), &tls).await?;
            let follows = matches!(*request.method(), Method::GET | Method::HEAD)
                && matches!(response.status().as_u16(), 301..=303 | 307 | 308);
            let location = response.headers().get(LOCATION).and_then(|value| value.to_str().ok());
            let Some(location) = location.filter(|_| follows) else { return Ok(response) };
            let next = checked(url.join(location))?;
            if url.scheme() == "https" && next.scheme() != "https" {
                return Err(failed(host_of(&url), "it redirects from HTTPS to HTTP"));
            }
            if next.origin() != url.origin() {
                for name in [AUTHORIZATION, COOKIE, HOST] {
                    request.headers_mut().remove(name);
                }
                tls.server_name.clear();
            }
            url = next;
        }
        Err(failed(host_of(&url), "too many redirects"))
    }

    async fn request(
        &self,
        url: &Url,
        request: Request<Bytes>,
        tls: &TlsOptions,
    ) -> Result<Response<Bytes>, EngineError> {
        let host = host_of(url);
        let proxy = self.proxy_for(url);
        let stream = match &proxy {
            Some(proxy) => {
                self.check_proxied(host, port_of(url)).await?;
                self.dial_proxy(proxy).await.map_err(|error| format!("proxy: {error}").into())
            }
            None => self.dial(&self.resolve(host, port_of(url)).await?).await,
        };
        let response = async { send(stream?, url, proxy, request, tls).await };
        response.await.map_err(|error: Failure| failed(host, &error.to_string()))
    }

    /// A proxy's loopback is not this node's, so loopback is always dialled directly.
    pub(crate) fn proxy_for(&self, url: &Url) -> Option<Intercept> {
        let host = host_of(url);
        if host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()) {
            return None;
        }
        self.proxies.intercept(&url.origin().ascii_serialization().parse().ok()?)
    }

    /// The proxy chooses the address, so every address that this node can see must be permitted.
    async fn check_proxied(&self, host: &str, port: u16) -> Result<(), EngineError> {
        let Ok(addresses) = self.lookup(host, port, PROXIED_LOOKUP_TIME_MAX).await else {
            return self.rule.check(host, None);
        };
        addresses.iter().try_for_each(|address| self.rule.check(host, Some(address.ip())))
    }

    /// The node's operator chose the proxy, so the rule does not apply to it.
    async fn dial_proxy(&self, proxy: &Intercept) -> Result<Stream, Failure> {
        let uri = proxy.uri();
        let secure = match uri.scheme_str() {
            Some("http") => false,
            Some("https") => true,
            _ => return Err("only http and https proxies are supported".into()),
        };
        let host = unbracketed(uri.host().unwrap_or_default());
        let port = uri.port_u16().unwrap_or(if secure { 443 } else { 80 });
        let stream = self.dial(&self.lookup(host, port, LOOKUP_TIME_MAX).await?).await?;
        if secure {
            transport::secure(stream, host, &TlsOptions::default()).await
        } else {
            Ok(stream)
        }
    }

    /// Tries the addresses in order. All but the last get a short time, so that one unreachable address
    /// does not use up the request's.
    pub(crate) async fn dial(&self, addresses: &[SocketAddr]) -> Result<Stream, Failure> {
        let (last, others) = addresses.split_last().ok_or("the name has no address")?;
        for address in others {
            let attempt = self.ports.within(FALLBACK_DELAY, TcpStream::connect(address));
            if let Ok(Ok(stream)) = attempt.await {
                return Ok(Box::new(stream));
            }
        }
        Ok(Box::new(TcpStream::connect(last).await?))
    }

    pub(crate) async fn lookup(
        &self,
        host: &str,
        port: u16,
        limit: Duration,
    ) -> Result<Vec<SocketAddr>, Failure> {
        let lookup = self.ports.within(limit, tokio::net::lookup_host((host, port)));
        Ok(lookup.await.map_err(|_| "the name lookup timed out")??.collect())
    }
}

impl Network for Outbound {
    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, Result<Vec<SocketAddr>, EngineError>> {
        async move {
            let host = unbracketed(host);
            let addresses = self.lookup(host, port, LOOKUP_TIME_MAX).await;
            let mut addresses = addresses.map_err(|error| failed(host, &error.to_string()))?;
            let mut refusal = failed(host, "the name has no address");
            addresses.retain(|address| {
                self.rule.check(host, Some(address.ip())).map_err(|error| refusal = error).is_ok()
            });
            if addresses.is_empty() { Err(refusal) } else { Ok(addresses) }
        }
        .boxed()
    }

    fn http<'a>(
        &'a self,
        request: Request<Bytes>,
        tls: &'a TlsOptions,
    ) -> BoxFuture<'a, Result<Response<Bytes>, EngineError>> {
        let host = request.uri().host().unwrap_or_default().to_owned();
        self.limited(host, self.follow(request, tls))
    }

    fn metadata(
        &self,
        request: Request<Bytes>,
    ) -> BoxFuture<'_, Result<Response<Bytes>, EngineError>> {
        self.limited(request.uri().host().unwrap_or_default().to_owned(), async move {
            let url = checked(Url::parse(&request.uri().to_string()))?;
            let exchange = async {
                let connect = TcpStream::connect((host_of(&url), port_of(&url)));
                let stream = self
                    .ports
                    .within(METADATA_CONNECT_TIME_MAX, connect)
                    .await
                    .map_err(|_| "timed out")??;
                send(Box::new(stream), &url, None, request, &TlsOptions::default()).await
            };
            exchange.await.map_err(|error| failed(host_of(&url), &error.to_string()))
        })
    }

    fn validation_get<'a>(
        &'a self,
        url: &'a str,
        options: &'a Validation,
    ) -> BoxFuture<'a, Result<Response<Bytes>, EngineError>> {
        let host = Url::parse(url).map(|url| host_of(&url).to_owned()).unwrap_or_default();
        self.limited(host, self.fetch_challenge(url, options))
    }

    fn validation_tls<'a>(
        &'a self,
        host: &'a str,
        server_name: &'a str,
        alpn: &'a str,
        options: &'a Validation,
    ) -> BoxFuture<'a, Result<Vec<Vec<u8>>, EngineError>> {
        self.limited(
            host.to_owned(),
            self.peer_chain(unbracketed(host), server_name, alpn, options),
        )
    }

    fn lookup_txt<'a>(
        &'a self,
        name: &'a str,
        resolver: Option<SocketAddr>,
    ) -> BoxFuture<'a, Result<Vec<String>, EngineError>> {
        self.txt(name, resolver).boxed()
    }
}

/// Sends the request on a connection to the URL's host or to the proxy.
pub(crate) async fn send(
    mut stream: Stream,
    url: &Url,
    proxy: Option<Intercept>,
    mut request: Request<Bytes>,
    tls: &TlsOptions,
) -> Result<Response<Bytes>, Failure> {
    let authority = &url[Position::BeforeHost..Position::AfterPort];
    let mut target = url[Position::BeforePath..Position::AfterQuery].to_owned();
    if url.scheme() == "https" {
        if let Some(proxy) = proxy {
            let authority = format!("{}:{}", url.host_str().unwrap_or_default(), port_of(url));
            stream = transport::tunnel(stream, &authority, proxy.basic_auth()).await?;
        }
        stream = transport::secure(stream, host_of(url), tls).await?;
    } else if let Some(proxy) = proxy {
        target = format!("http://{authority}{target}");
        if let Some(credentials) = proxy.basic_auth() {
            request.headers_mut().insert(PROXY_AUTHORIZATION, credentials.clone());
        }
    }
    *request.uri_mut() = Uri::try_from(target)?;
    request.headers_mut().entry(HOST).or_insert(HeaderValue::from_str(authority)?);
    request.headers_mut().entry(USER_AGENT).or_insert(HeaderValue::from_static("conclave"));
    transport::send(stream, request).await
}

pub(crate) fn checked(url: Result<Url, url::ParseError>) -> Result<Url, EngineError> {
    url.ok()
        .filter(|url| matches!(url.scheme(), "http" | "https"))
        .ok_or_else(|| EngineError::invalid("the address is not an http or https URL"))
}

pub(crate) fn host_of(url: &Url) -> &str {
    unbracketed(url.host_str().unwrap_or_default())
}

pub(crate) fn port_of(url: &Url) -> u16 {
    url.port_or_known_default().unwrap_or_default()
}

/// Names the host only: a URL's user, path and query can hold secrets.
pub(crate) fn failed(host: &str, cause: &str) -> EngineError {
    EngineError::new(ErrorCode::Internal, format!("connection to {host} failed: {cause}"))
}

/// For a whole request: lookups, redirects and the response body.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);
pub(crate) const LOOKUP_TIME_MAX: Duration = Duration::from_secs(6);
/// Behind a proxy, external names often do not resolve at all.
const PROXIED_LOOKUP_TIME_MAX: Duration = Duration::from_secs(2);
const FALLBACK_DELAY: Duration = Duration::from_secs(2);
/// Outside a cloud, nothing responds at a metadata address.
const METADATA_CONNECT_TIME_MAX: Duration = Duration::from_secs(2);
const REDIRECTS_MAX: usize = 5;

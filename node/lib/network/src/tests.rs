//! Requests against servers on loopback.

mod certificates;
mod hostile;
mod proxies;
mod shares;

use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use conclave_base::{EngineError, Network, TlsOptions, Validation};
use conclave_egress::ProxyRules;
use conclave_ports::{Clock, Ports, Rng, Spawn};
use futures::future::{BoxFuture, FutureExt, pending, ready};
use http::{Request, Response};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use crate::transport::{RESPONSE_BYTES_MAX, Stream};
use crate::{AddressRule, Outbound, TlsClientOptions, ValidationRule};

#[tokio::test]
async fn redirects_are_followed_and_checked_against_the_rule() {
    let target = Server::start(2, None, |_| ok("there")).await;
    let location = target.url("http", "/keys?v=2");
    let first = Server::start(1, None, move |head| match head.split(' ').nth(1) {
        Some("/loop") => redirect("/loop"),
        Some("/file") => redirect("file:///keys"),
        _ => redirect(&location),
    })
    .await;
    let (plain, url) = (TlsOptions::default(), first.url("http", "/"));

    let error = get(&direct(&["127.0.0.1"]), &url, &plain).await.unwrap_err();
    assert!(error.message.contains("127.0.0.2 refused"), "{error}");
    let post = Request::post(&url).body(Bytes::new()).unwrap();
    assert_eq!(direct(&[]).http(post, &plain).await.unwrap().status(), 302);
    assert_eq!(target.heads(), "");

    assert_eq!(get(&direct(&[]), &url, &plain).await.unwrap().body(), "there");
    assert!(first.heads().contains("authorization: Bearer secret"));
    assert!(target.heads().starts_with("GET /keys?v=2 ") && !target.heads().contains("secret"));
    for (path, cause) in [("/loop", "too many redirects"), ("/file", "not an http or https URL")] {
        let error = get(&direct(&[]), &first.url("http", path), &plain).await.unwrap_err();
        assert!(error.message.contains(cause), "{error}");
    }
}

#[tokio::test]
async fn validation_applies_its_rule_to_every_hop() {
    let other = Server::start(1, None, |_| ok("private")).await;
    let location = other.url("http", "/");
    let server = Server::start(1, None, move |head| match head.split(' ').nth(1) {
        Some("/moved") => redirect("/token"),
        Some("/away") => redirect(&location),
        _ => ok("proof"),
    })
    .await;
    let network = |allow_loopback| {
        let validation =
            ValidationRule { allow_loopback, http_port: server.address.port(), tls_port: 0 };
        Outbound::new(ports(false), AddressRule::default().with_validation(validation))
    };
    let any = Validation::default();
    let excluded = Validation { excluded: vec!["127.0.0.0/8".parse().unwrap()], ..any.clone() };
    assert!(network(true).validation_get("http://127.0.0.1/", &excluded).await.is_err());
    let error = network(false).validation_get("http://127.0.0.1/token", &any).await.unwrap_err();
    assert!(error.message.contains("allow_loopback") && server.heads().is_empty(), "{error}");
    let response = network(true).validation_get("http://127.0.0.1/moved", &any).await.unwrap();
    assert_eq!(response.body(), "proof");
    let error = network(true).validation_get("http://127.0.0.1/away", &any).await.unwrap_err();
    assert!(error.message.contains("ports 80 and 443") && other.heads().is_empty(), "{error}");
}

#[test]
fn validation_refuses_every_form_of_loopback() {
    let target = |address: &str| ValidationRule::default().target(address.parse().unwrap(), 80);
    for address in ["127.9.0.1", "::1", "::ffff:127.0.0.1", "0.0.0.0", "::"] {
        assert!(target(address).is_err(), "{address}");
    }
    assert!(target("10.0.0.1").is_ok());
}

#[tokio::test]
async fn a_metadata_request_ignores_the_allow_list_and_redirects() {
    let server = Server::start(1, None, |_| redirect("/next")).await;
    let request = Request::get(server.url("http", "/")).body(Bytes::new()).unwrap();
    assert_eq!(direct(&["10.0.0.0/8"]).metadata(request).await.unwrap().status(), 302);
}

#[tokio::test]
async fn resolve_returns_permitted_addresses_only() {
    let addresses = direct(&["127.0.0.0/8"]).resolve("localhost", 5432).await.unwrap();
    assert_eq!(addresses[0].to_string(), "127.0.0.1:5432");
    assert!(addresses.iter().all(|address| address.is_ipv4()));
    assert!(direct(&["localhost"]).resolve("localhost", 1).await.is_ok());
    assert!(direct(&[]).resolve("[::1]", 1).await.is_ok());
    let error = direct(&["10.0.0.0/8"]).resolve("localhost", 1).await.unwrap_err();
    assert!(error.message.contains("outbound_allow"), "{error}");
}

#[tokio::test]
async fn large_and_slow_responses_fail() {
    let server = Server::start(1, None, |_| ok(&"x".repeat(RESPONSE_BYTES_MAX + 1))).await;
    let plain = TlsOptions::default();
    let error = get(&direct(&[]), &server.url("http", "/"), &plain).await.unwrap_err();
    assert!(error.message.contains("larger than 4 MiB"), "{error}");

    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/?token=secret", silent.local_addr().unwrap());
    let outbound = Outbound::with_proxies(ports(true), AddressRule::default(), no_proxy());
    let error = get(&outbound, &url, &plain).await.unwrap_err();
    assert_eq!(error.message, "connection to 127.0.0.1 failed: timed out after 10 s");
}

#[tokio::test]
async fn certificates_are_verified() {
    let outbound = direct(&[]);
    for is_ca in [IsCa::NoCa, IsCa::Ca(BasicConstraints::Unconstrained)] {
        let own = Identity::new("db.test", is_ca, 4000);
        let server = Server::start(1, Some(own.acceptor(None)), |_| ok("hello")).await;
        let url = server.url("https", "/");
        let saved = format!("\u{feff}{}", own.certificate.replace('\n', "\r\n  "));
        assert!(get(&outbound, &url, &trusting(&saved, "db.test")).await.is_ok());
        let other = Identity::new("db.test", is_ca, 4000).certificate;
        for tls in [trusting(&saved, ""), trusting(&other, "db.test"), trusting("", "db.test")] {
            let error = get(&outbound, &url, &tls).await.unwrap_err();
            assert!(error.message.contains("certificate"), "{error}");
        }
        for (ca_pem, accepted) in [(&saved, true), (&other, false)] {
            let tls = TlsOptions { skip_host_name: true, ..trusting(ca_pem, "") };
            assert_eq!(get(&outbound, &url, &tls).await.is_ok(), accepted);
        }
        let skip = TlsOptions { skip_verify: true, ..TlsOptions::default() };
        assert!(get(&outbound, &url, &skip).await.is_ok());

        let old = Identity::new("db.test", is_ca, 2001);
        let server = Server::start(1, Some(old.acceptor(None)), |_| ok("hello")).await;
        let tls = trusting(&old.certificate, "db.test");
        let error = get(&outbound, &server.url("https", "/"), &tls).await.unwrap_err();
        assert!(error.message.contains("expired"), "{error}");
    }
}

#[tokio::test]
async fn a_client_certificate_is_presented_and_https_is_never_left() {
    let own = Identity::new("127.0.0.1", IsCa::NoCa, 4000);
    let client = Identity::new("client", IsCa::NoCa, 4000);
    let plain = Server::start(1, None, |_| ok("plain")).await;
    let location = plain.url("http", "/");
    let server = Server::start(1, Some(own.acceptor(Some(&client))), move |head| {
        if head.starts_with("GET /down") { redirect(&location) } else { ok("hello") }
    })
    .await;
    let mut tls = trusting(&own.certificate, "");
    assert!(get(&direct(&[]), &server.url("https", "/"), &tls).await.is_err());
    tls.client_certificate_pem = client.certificate;
    assert!(TlsClientOptions::new(&tls).build().unwrap_err().message.contains("client key"));
    tls.client_key_pem = client.key;
    assert_eq!(get(&direct(&[]), &server.url("https", "/"), &tls).await.unwrap().body(), "hello");
    let error = get(&direct(&[]), &server.url("https", "/down"), &tls).await.unwrap_err();
    assert!(error.message.contains("from HTTPS to HTTP") && plain.heads().is_empty(), "{error}");
    assert!(
        TlsClientOptions::new(&trusting("not PEM", ""))
            .build()
            .unwrap_err()
            .message
            .contains("CA certificate")
    );
}

/// The proxy responds itself and connects to nothing.
#[tokio::test]
async fn requests_go_through_the_proxy_unless_excluded() {
    const TARGET: &str = "idp.test";
    let own = Identity::new("idp.test", IsCa::NoCa, 4000);
    let proxy = Server::start(1, Some(own.acceptor(None)), |_| ok("proxied")).await;
    let origin = Server::start(1, None, |_| ok("direct")).await;
    let through = |no: &str, allow: &[&str]| {
        let proxies = rules(&[("ALL_PROXY", &format!("a:b@{}", proxy.address)), ("NO_PROXY", no)]);
        let mut node =
            Outbound::with_proxies(ports(false), AddressRule::parse(allow).unwrap(), proxies);
        node.resolver = |_, port| Ok(vec![(Ipv4Addr::LOCALHOST, port).into()]);
        node
    };
    let tls = trusting(&own.certificate, "idp.test");
    let port = origin.address.port();
    let (http, https) = (format!("http://{TARGET}:{port}/a"), format!("https://{TARGET}:{port}/b"));

    assert!(get(&through("", &["10.0.0.0/8"]), &http, &tls).await.is_err());
    assert_eq!(
        get(&through("", &[]), &origin.url("http", "/"), &tls).await.unwrap().body(),
        "direct"
    );
    for no in ["*.test".to_owned(), format!("IDP.test:{port}")] {
        assert_eq!(get(&through(&no, &[]), &http, &tls).await.unwrap().body(), "direct");
    }
    assert_eq!(proxy.heads(), "");

    for url in [&http, &https] {
        assert_eq!(get(&through("", &[]), url, &tls).await.unwrap().body(), "proxied");
    }
    let heads = proxy.heads();
    for line in [format!("GET {http} "), format!("CONNECT {TARGET}:{port} "), "GET /b ".into()] {
        assert!(heads.contains(&line), "{heads}");
    }
    assert_eq!(heads.matches("proxy-authorization: Basic YTpi").count(), 2, "{heads}");
}

async fn get(
    outbound: &dyn Network,
    url: &str,
    tls: &TlsOptions,
) -> Result<Response<Bytes>, EngineError> {
    let request = Request::get(url).header("authorization", "Bearer secret");
    let request = request.header("x-amz-security-token", "secret");
    outbound.http(request.body(Bytes::new()).unwrap(), tls).await
}

fn direct(allow: &[&str]) -> Outbound {
    Outbound::with_proxies(ports(false), AddressRule::parse(allow).unwrap(), no_proxy())
}

fn no_proxy() -> ProxyRules {
    ProxyRules::default()
}

fn rules(variables: &[(&str, &str)]) -> ProxyRules {
    let get = |name: &str| variables.iter().find(|pair| pair.0 == name).map(|pair| pair.1.into());
    ProxyRules::from_variables(get, Some("ALL_PROXY"))
}

fn trusting(ca_pem: &str, server_name: &str) -> TlsOptions {
    TlsOptions { ca_pem: ca_pem.into(), server_name: server_name.into(), ..TlsOptions::default() }
}

fn ok(body: &str) -> String {
    format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

fn redirect(location: &str) -> String {
    format!("HTTP/1.1 302 Found\r\nlocation: {location}\r\ncontent-length: 0\r\n\r\n")
}

/// Serves HTTP on 127.0.0.`host`. With an acceptor it also serves HTTPS, directly or after a `CONNECT`.
struct Server {
    address: std::net::SocketAddr,
    heads: Arc<Mutex<String>>,
    _task: JoinSet<()>,
}

impl Server {
    async fn start(
        host: u8,
        acceptor: Option<TlsAcceptor>,
        respond: impl Fn(&str) -> String + Send + Sync + 'static,
    ) -> Self {
        const TLS_HANDSHAKE: u8 = 22;
        let listener = TcpListener::bind((Ipv4Addr::new(127, 0, 0, host), 0)).await.unwrap();
        let (address, heads) = (listener.local_addr().unwrap(), Arc::new(Mutex::default()));
        let (mut task, seen) = (JoinSet::new(), Arc::clone(&heads));
        task.spawn(async move {
            while let Ok((mut tcp, _)) = listener.accept().await {
                let mut first = [0];
                let _ = tcp.peek(&mut first).await;
                if first == *b"C" {
                    read_head(&mut tcp, &seen).await;
                    tcp.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
                    first = [TLS_HANDSHAKE];
                }
                let mut stream: Stream =
                    match acceptor.as_ref().filter(|_| first == [TLS_HANDSHAKE]) {
                        Some(acceptor) => match acceptor.accept(tcp).await {
                            Ok(tls) => Box::new(tls),
                            Err(_) => continue,
                        },
                        None => Box::new(tcp),
                    };
                let response = respond(&read_head(&mut stream, &seen).await);
                let _ = stream.write_all(response.as_bytes()).await;
                let _ = stream.shutdown().await;
            }
        });
        Self { address, heads, _task: task }
    }

    fn url(&self, scheme: &str, path: &str) -> String {
        format!("{scheme}://{}{path}", self.address)
    }

    fn heads(&self) -> String {
        self.heads.lock().unwrap().clone()
    }
}

async fn read_head(stream: &mut (impl AsyncReadExt + Unpin), seen: &Mutex<String>) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        let Ok(byte) = stream.read_u8().await else { break };
        head.push(byte.into());
    }
    seen.lock().unwrap().push_str(&head);
    head
}

/// A self-signed certificate and its key, in PEM.
struct Identity {
    certificate: String,
    key: String,
}

impl Identity {
    fn new(name: &str, is_ca: IsCa, expiry_year: i32) -> Self {
        let mut parameters = CertificateParams::new([name.to_owned()]).unwrap();
        parameters.is_ca = is_ca;
        parameters.not_after = rcgen::date_time_ymd(expiry_year, 1, 1);
        let key = KeyPair::generate().unwrap();
        Self { certificate: parameters.self_signed(&key).unwrap().pem(), key: key.serialize_pem() }
    }

    fn der(&self) -> CertificateDer<'static> {
        CertificateDer::from_pem_slice(self.certificate.as_bytes()).unwrap()
    }

    fn acceptor(&self, client: Option<&Self>) -> TlsAcceptor {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let verifier = client.map_or_else(WebPkiClientVerifier::no_client_auth, |client| {
            let mut roots = rustls::RootCertStore::empty();
            roots.add(client.der()).unwrap();
            WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone())
                .build()
                .unwrap()
        });
        let key = PrivateKeyDer::from_pem_slice(self.key.as_bytes()).unwrap();
        let builder = rustls::ServerConfig::builder_with_provider(provider);
        let builder = builder
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(verifier);
        Arc::new(builder.with_single_cert(vec![self.der()], key).unwrap()).into()
    }
}

/// Timers that never fire, except the limit of a whole request if `fire` is set.
struct Timers {
    fire: bool,
}

fn ports(fire: bool) -> Ports {
    let timers = Arc::new(Timers { fire });
    Ports { clock: timers.clone(), rng: timers.clone(), spawn: timers }
}

impl Clock for Timers {
    fn wall_ms(&self) -> u64 {
        0
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        if self.fire && duration.as_secs() == 10 { ready(()).boxed() } else { pending().boxed() }
    }
}

impl Rng for Timers {
    fn fill(&self, out: &mut [u8]) {
        out.fill(7);
    }
}

impl Spawn for Timers {
    fn spawn(&self, _: &'static str, _: BoxFuture<'static, ()>) {
        unreachable!("requests start no task");
    }
}

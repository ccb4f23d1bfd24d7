//! Forwards a request to the cluster, with the agent's token and through the cache.

use bytes::Bytes;
use conclave_sdk::{Auth, Client, TokenSource};
use futures::FutureExt;
use http::header::{ACCEPT_ENCODING, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, EXPECT, HOST};
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body_util::{BodyExt, Either, Full};
use serde_json::Value;
use tracing::warn;

use super::cache::{Cache, Lookup, Selector};
use super::static_cache::StaticCache;
use super::{NAMESPACE, TOKEN, header, token};
use crate::listener::{self, JSON, Request, Response};
use crate::{Error, metrics};

/// When a request gets the agent's token.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum TokenUse {
    Never,
    IfMissing,
    Always,
}

pub(crate) struct Forwarder {
    pub(super) client: Client,
    pub(super) tokens: Option<TokenSource>,
    pub(super) token_use: TokenUse,
    /// Precedes the namespace of each request, unless it is empty.
    pub(super) namespace: String,
    pub(super) cache: Option<Cache>,
    pub(super) static_cache: Option<StaticCache>,
}

impl Forwarder {
    pub(super) async fn forward(&self, request: Request) -> Response {
        let response = self.try_forward(request).await.unwrap_or_else(|error| {
            metrics::FORWARD_FAILURES.increment();
            warn!("cannot forward a request: {error}");
            listener::error(StatusCode::BAD_GATEWAY, &error.0)
        });
        match response.status().as_u16() {
            ..400 => metrics::SUCCESSES.increment(),
            400..500 => metrics::CLIENT_ERRORS.increment(),
            _ => metrics::SERVER_ERRORS.increment(),
        }
        response
    }

    async fn try_forward(&self, mut request: Request) -> Result<Response, Error> {
        let injected = self.prepare(&mut request).await?;
        let (mut vacancy, mut static_vacancy) = (None, None);
        if let Some(cache) = &self.static_cache {
            match Box::pin(cache.lookup(&request)).await {
                Lookup::Hit(response) => return Ok(buffered(response)),
                Lookup::Miss(vacant) => static_vacancy = vacant,
            }
        }
        if let Some(cache) = &self.cache {
            match cache.lookup(&request).await {
                Lookup::Hit(response) => return Ok(buffered(response)),
                Lookup::Miss(vacant) => vacancy = Some(vacant),
            }
        }
        if self.cache.is_some() || self.static_cache.is_some() {
            metrics::CACHE_MISSES.increment();
        }
        metrics::FORWARDED.increment();
        let outcome = self.client.forward(&request).await;
        // A write without a response may have taken effect.
        self.static_cache.iter().for_each(|cache| cache.observe(&request));
        let (mut head, body) = outcome?.into_parts();
        remove_hop_headers(&mut head.headers);
        head.headers.insert("x-cache", HeaderValue::from_static("MISS"));
        let own = self.tokens.as_ref().and_then(|tokens| tokens.auth().now_or_never()?.ok());
        self.observe(&request, head.status, own.as_ref());
        let is_json = head
            .headers
            .get(CONTENT_TYPE)
            .is_some_and(|it| it.as_bytes().starts_with(JSON.as_bytes()));
        if !is_json || request.uri().path() == "/v1/sys/monitor" {
            return Ok(Response::from_parts(head, Either::Right(body)));
        }
        let body = body.collect().await.map_err(|_| Error("the response was cut short".into()))?;
        let mut response = http::Response::from_parts(head, body.to_bytes());
        if let Some(auth) = &injected {
            hide_token(&mut response, auth);
        }
        if let Some(vacancy) = vacancy {
            let is_own = own.is_some_and(|auth| auth.token.expose() == token(&request));
            vacancy.fill(&self.client, &request, &response, is_own);
        }
        if let Some(vacancy) = static_vacancy {
            Box::pin(vacancy.fill(&request, &response)).await;
        }
        Ok(buffered(response))
    }

    /// Sets the headers for the cluster. Returns the agent's token if the request got it.
    async fn prepare(&self, request: &mut Request) -> Result<Option<Auth>, Error> {
        remove_hop_headers(request.headers_mut());
        for name in [HOST, CONTENT_LENGTH, ACCEPT_ENCODING, EXPECT] {
            request.headers_mut().remove(name);
        }
        let (own, requested) = (self.namespace.trim_matches('/'), header(request, NAMESPACE));
        if !own.is_empty() {
            let namespace = format!("{own}/{}", requested.trim_matches('/'));
            set_header(request, NAMESPACE, &namespace)?;
        }
        let injects = match self.token_use {
            TokenUse::Never => false,
            TokenUse::IfMissing => token(request).is_empty(),
            TokenUse::Always => true,
        };
        let Some(tokens) = self.tokens.as_ref().filter(|_| injects) else { return Ok(None) };
        let auth =
            tokens.auth().await.map_err(|error| Error(format!("auto-auth failed: {error}")))?;
        set_header(request, TOKEN, auth.token.expose())?;
        Ok(Some(auth))
    }

    /// Reacts to revocations, and to signs that the agent's token is no longer valid.
    fn observe(&self, request: &Request, status: StatusCode, own: Option<&Auth>) {
        let path = request.uri().path();
        let revokes = status.is_success() && path.contains("/revoke");
        let is_own = own.is_some_and(|auth| auth.token.expose() == token(request));
        if revokes || (is_own && status == StatusCode::FORBIDDEN) {
            self.tokens.iter().for_each(TokenSource::check);
        }
        let Some(cache) = self.cache.as_ref().filter(|_| revokes) else { return };
        let body = serde_json::from_slice(request.body()).unwrap_or_default();
        match (Selector::revoked_by(request, &body), own) {
            (Some(Selector::Accessor(accessor)), Some(own)) if own.accessor == accessor => {
                cache.evict(Selector::Token(own.token.expose()));
            }
            (Some(selector), _) => cache.evict(selector),
            (None, _) => {}
        }
    }
}

/// Keeps `lookup-self` and `renew-self` from revealing the agent's token. It checks the content,
/// because a path has many encodings.
fn hide_token(response: &mut http::Response<Bytes>, auth: &Auth) {
    if !String::from_utf8_lossy(response.body()).contains(auth.token.expose()) {
        return;
    }
    let Ok(mut body) = serde_json::from_slice::<Value>(response.body()) else { return };
    for (section, field) in [("data", "id"), ("auth", "client_token")] {
        if body[section][field] == auth.token.expose() {
            body[section][field] = "".into();
            body[section]["accessor"] = "".into();
            *response.body_mut() = body.to_string().into();
            response.headers_mut().remove(CONTENT_LENGTH);
        }
    }
}

fn set_header(request: &mut Request, name: &'static str, value: &str) -> Result<(), Error> {
    let value = value.parse().map_err(|_| Error(format!("{name} has invalid characters")))?;
    request.headers_mut().insert(name, value);
    Ok(())
}

/// RFC 9110, section 7.6.1.
fn remove_hop_headers(headers: &mut HeaderMap) {
    let connection = headers.remove(CONNECTION);
    let listed = connection.iter().filter_map(|it| it.to_str().ok()).flat_map(|it| it.split(','));
    let fixed = ["keep-alive", "proxy-authorization", "te", "transfer-encoding", "upgrade"];
    for name in listed.chain(fixed) {
        headers.remove(name.trim());
    }
}

fn buffered(response: http::Response<Bytes>) -> Response {
    response.map(|body| Either::Left(Full::new(body)))
}

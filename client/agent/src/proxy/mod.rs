//! The API proxy's listeners and its local routes.

mod cache;
mod forward;

use std::sync::Arc;

use conclave_sdk::{Client, TokenSource};
use http::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::sync::Notify;

use self::cache::{Cache, Selector};
use self::forward::{Forwarder, TokenUse};
use crate::block::{self, Block};
use crate::listener::{self, Address, Handler, Listener, Request, Response, Tls, error, ok};
use crate::{Error, Mode, metrics};

/// The `listener`, `api_proxy` and `cache` blocks.
pub(crate) struct Settings {
    pub(crate) listeners: Vec<(Address, Option<Tls>, Rules)>,
    token_use: TokenUse,
    caches: bool,
    prepends_namespace: bool,
}

/// What one listener serves.
pub(crate) struct Rules {
    local_prefix: String,
    requires_header: bool,
    metrics_only: bool,
    allows_quit: bool,
    body_bytes_max: usize,
}

struct Routes {
    rules: Rules,
    forwarder: Arc<Forwarder>,
    quit: Arc<Notify>,
}

impl Settings {
    pub(crate) fn parse(root: &mut Block, mode: Mode) -> Result<Self, Error> {
        let has_cache = root.has("cache");
        let (mut cache, mut proxy) = (root.block("cache")?, root.block("api_proxy")?);
        let mut token_use = TokenUse::Never;
        for block in [&mut cache, &mut proxy] {
            let parse = |text: &str| match block::boolean(text) {
                Some(true) => Some(TokenUse::IfMissing),
                Some(false) => Some(TokenUse::Never),
                None => (text == "force").then_some(TokenUse::Always),
            };
            let parsed = block.parsed("use_auto_auth_token", "true, false or \"force\"", parse)?;
            token_use = parsed.unwrap_or(token_use);
        }
        Ok(Self {
            listeners: root.labeled("listener", |kind, block| {
                Ok((
                    Address::parse(kind, block)?,
                    Tls::parse(kind, block)?,
                    Rules::parse(block, mode)?,
                ))
            })?,
            token_use,
            caches: has_cache && !cache.flag("disable_caching_dynamic_secrets", false)?,
            prepends_namespace: proxy.flag("prepend_configured_namespace", false)?,
        })
    }

    pub(crate) fn uses_token(&self) -> bool {
        self.token_use != TokenUse::Never
    }

    pub(crate) fn start(
        self,
        client: &Client,
        namespace: String,
        tokens: Option<TokenSource>,
        quit: &Arc<Notify>,
    ) -> Result<Vec<Listener>, Error> {
        let forwarder = Arc::new(Forwarder {
            client: client.clone(),
            tokens,
            token_use: self.token_use,
            namespace: if self.prepends_namespace { namespace } else { String::new() },
            cache: self.caches.then(Cache::default),
        });
        let start = |(address, tls, rules)| {
            Listener::start(
                address,
                tls,
                Routes { rules, forwarder: forwarder.clone(), quit: quit.clone() },
            )
        };
        self.listeners.into_iter().map(start).collect()
    }
}

impl Rules {
    fn parse(block: &mut Block, mode: Mode) -> Result<Self, Error> {
        let name = if mode == Mode::Agent { "agent" } else { "proxy" };
        let role = block.choice("role", &[("default", false), ("metrics_only", true)])?;
        Ok(Self {
            local_prefix: format!("/{name}/v1/"),
            requires_header: block.flag("require_request_header", false)?,
            metrics_only: role == Some(true),
            allows_quit: block.block(&format!("{name}_api"))?.flag("enable_quit", false)?,
            body_bytes_max: match block.integer("max_request_size")? {
                None | Some(0) => 32 << 20,
                Some(bytes) => bytes.try_into().unwrap_or(usize::MAX),
            },
        })
    }
}

impl Handler for Routes {
    fn body_bytes_max(&self) -> usize {
        self.rules.body_bytes_max
    }

    async fn handle(&self, request: Request) -> Response {
        let (rules, path) = (&self.rules, request.uri().path());
        let local = path.strip_prefix(&rules.local_prefix);
        let changes_state = match local {
            Some("metrics") => false,
            None if !rules.metrics_only && path.starts_with("/v1/") => false,
            Some("cache-clear") if !rules.metrics_only => true,
            Some("quit") if !rules.metrics_only && rules.allows_quit => true,
            _ => return error(StatusCode::NOT_FOUND, "unsupported path"),
        };
        // A web page or a forged server-side request cannot set this header.
        if (changes_state || rules.requires_header) && header(&request, "x-vault-request") != "true"
        {
            return error(StatusCode::PRECONDITION_FAILED, "missing 'X-Vault-Request' header");
        }
        match (local, request.method()) {
            (None, _) => Box::pin(self.forwarder.forward(request)).await,
            (Some("metrics"), &Method::GET) => report_metrics(&request),
            (Some("cache-clear"), &Method::POST | &Method::PUT) => self.clear_cache(&request),
            (Some("quit"), &Method::POST) => {
                self.quit.notify_one();
                ok(&json!({}))
            }
            _ => error(StatusCode::METHOD_NOT_ALLOWED, "unsupported operation"),
        }
    }
}

impl Routes {
    fn clear_cache(&self, request: &Request) -> Response {
        let body: Value = serde_json::from_slice(request.body()).unwrap_or_default();
        let [kind, value, namespace] = ["type", "value", "namespace"].map(|key| text(&body[key]));
        let selector = match (kind, !value.is_empty()) {
            ("all", _) => Selector::All,
            ("request_path", true) => Selector::Path { namespace, prefix: value },
            ("token", true) => Selector::Token(value),
            ("token_accessor", true) => Selector::Accessor(value),
            ("lease", true) => Selector::Leases(value),
            _ => {
                let message = "type must be all, or request_path, token, token_accessor or lease \
                               with a value";
                return error(StatusCode::BAD_REQUEST, message);
            }
        };
        self.forwarder.cache.iter().for_each(|cache| cache.evict(selector));
        ok(&json!({}))
    }
}

fn report_metrics(request: &Request) -> Response {
    let wanted = [request.uri().query().unwrap_or_default(), header(request, "accept")].concat();
    if wanted.contains("prometheus") || wanted.contains("openmetrics") {
        return listener::response(
            StatusCode::OK,
            "text/plain; version=0.0.4",
            metrics::prometheus(),
        );
    }
    ok(&metrics::json())
}

fn header<'a>(request: &'a Request, name: &str) -> &'a str {
    request.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn token(request: &Request) -> &str {
    match header(request, TOKEN) {
        "" => header(request, "authorization").strip_prefix("Bearer ").unwrap_or_default().trim(),
        token => token,
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

const TOKEN: &str = "x-vault-token";
const NAMESPACE: &str = "x-vault-namespace";

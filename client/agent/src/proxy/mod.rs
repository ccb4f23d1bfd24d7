//! The API proxy's listeners and its local routes.

mod cache;
mod forward;
mod static_cache;
mod token_check;

use std::sync::Arc;

use conclave_sdk::{Client, TokenSource};
use http::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::sync::Notify;

use self::cache::{Cache, Selector};
use self::forward::{Forwarder, TokenUse};
use self::static_cache::StaticCache;
use crate::block::{self, Block};
use crate::listener::{self, Address, Handler, Listener, Request, Response, Tls, error, ok};
use crate::persist::{self, Store};
use crate::telemetry::Telemetry;
use crate::{Error, Mode};

/// The `listener`, `api_proxy` and `cache` blocks.
pub(crate) struct Settings {
    pub(crate) listeners: Vec<(Address, Option<Tls>, Rules)>,
    pub(crate) persist: Option<persist::Settings>,
    token_use: TokenUse,
    caches: bool,
    static_cache: Option<static_cache::Settings>,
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
    telemetry: Arc<Telemetry>,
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
            // The client always reads its own writes, which satisfies each of these choices.
            block.choice("enforce_consistency", &[("always", ()), ("never", ())])?;
            block.choice("when_inconsistent", &[("fail", ()), ("retry", ()), ("forward", ())])?;
        }
        let mut persist = cache.labeled("persist", persist::Settings::parse)?;
        if persist.len() > 1 {
            return Err(cache.error("only one persist block is allowed"));
        }
        Ok(Self {
            listeners: root.labeled("listener", |kind, block| {
                Ok((
                    Address::parse(kind, block)?,
                    Tls::parse(kind, block)?,
                    Rules::parse(block, mode)?,
                ))
            })?,
            persist: persist.pop(),
            static_cache: static_cache::Settings::parse(&mut cache)?,
            token_use,
            caches: has_cache && !cache.flag("disable_caching_dynamic_secrets", false)?,
            prepends_namespace: proxy.flag("prepend_configured_namespace", false)?,
        })
    }

    pub(crate) fn uses_token(&self) -> bool {
        self.token_use != TokenUse::Never || self.static_cache.is_some()
    }

    pub(crate) fn forwarder(
        &self,
        client: &Client,
        namespace: String,
        tokens: Option<TokenSource>,
        store: Store,
    ) -> Forwarder {
        Forwarder {
            client: client.clone(),
            token_use: self.token_use,
            namespace: if self.prepends_namespace { namespace } else { String::new() },
            cache: self.caches.then(|| Cache::restore(client, store)),
            static_cache: self
                .static_cache
                .zip(tokens.clone())
                .map(|(settings, tokens)| StaticCache::new(settings, client, tokens)),
            tokens,
        }
    }

    pub(crate) fn listen(
        self,
        forwarder: Forwarder,
        telemetry: &Arc<Telemetry>,
        quit: &Arc<Notify>,
    ) -> Result<Vec<Listener>, Error> {
        let forwarder = Arc::new(forwarder);
        let start = |(address, tls, rules)| {
            let (forwarder, telemetry, quit) = (forwarder.clone(), telemetry.clone(), quit.clone());
            Listener::start(address, tls, Routes { rules, forwarder, telemetry, quit })
        };
        self.listeners.into_iter().map(start).collect()
    }
}

impl Rules {
    fn parse(block: &mut Block, mode: Mode) -> Result<Self, Error> {
        let name = mode.name();
        if !block.block("telemetry")?.flag("unauthenticated_metrics_access", true)? {
            block.warn("metrics need no token, whatever unauthenticated_metrics_access says");
        }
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
        // A web page cannot omit the first header from a POST, nor add the second.
        let is_from_browser = changes_state && request.headers().contains_key("origin");
        if (is_from_browser || rules.requires_header)
            && header(&request, "x-vault-request") != "true"
        {
            return error(StatusCode::PRECONDITION_FAILED, "missing 'X-Vault-Request' header");
        }
        match (local, request.method()) {
            (None, _) => Box::pin(self.forwarder.forward(request)).await,
            (Some("metrics"), &Method::GET) => self.report_metrics(&request),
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
        self.forwarder.static_cache.iter().for_each(StaticCache::clear);
        ok(&json!({}))
    }

    fn report_metrics(&self, request: &Request) -> Response {
        let wanted =
            [request.uri().query().unwrap_or_default(), header(request, "accept")].concat();
        if !wanted.contains("prometheus") && !wanted.contains("openmetrics") {
            return ok(&self.telemetry.json());
        }
        match self.telemetry.prometheus() {
            Some(text) => listener::response(StatusCode::OK, "text/plain; version=0.0.4", text),
            None => error(StatusCode::BAD_REQUEST, "prometheus is not enabled"),
        }
    }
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

//! `config/root` and `config/lease`.

use std::sync::Arc;

use conclave_cloud::aws::Identity;
use conclave_mount::{Context, EngineError, Hint, Json, Response, format_duration};
use conclave_provider::{List, Seconds, Session, Setting, read_row, require, settings};
use conclave_template::{Environment, Template, TemplateError};
use schemars::JsonSchema;
use serde::Serialize;

use crate::access::{Access, Client};
use crate::keys::RootConfig;

settings! {
    pub(crate) struct Config, ConfigRequest {
        /// The AWS region. Defaults to the node's `AWS_REGION`, or us-east-1.
        #[schemars(transform = Hint::Essential(3))]
        region: String = 1,
        /// How often a throttled call is retried; -1 retries for five seconds.
        max_retries: i64 = 2,
        /// STS endpoints to try, in order, when the first is unavailable.
        sts_fallback_endpoints: List = 3,
        /// The region of each fallback endpoint.
        sts_fallback_regions: List = 4,
        /// The template for the names of IAM users and STS sessions.
        username_template: String = 5,
    }
    flatten {
        access: Access = 6,
    }
}

settings! {
    pub(crate) struct LeaseConfig, LeaseRequest {
        /// The initial TTL of an IAM user's lease.
        lease: Seconds = 1,
        /// The maximum TTL of an IAM user's lease.
        lease_max: Seconds = 2,
    }
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct LeaseResponse {
    lease: String,
    lease_max: String,
}

/// The configuration, with what this node derives from it.
pub(crate) struct Root {
    pub(crate) config: Config,
    session: Session<Identity>,
    template: Template,
}

pub(crate) async fn write(
    mut cx: Context<'_>,
    body: ConfigRequest,
) -> Result<Response, EngineError> {
    let old = Root::load(&mut cx)?;
    let mut config = old.config.clone();
    // The final newline is kept, because Terraform compares the text.
    let untrimmed = body.username_template.clone();
    config.update(body)?;
    if let Some(text) = untrimmed.filter(|_| !config.username_template.is_empty()) {
        text.trim_start_matches('\u{feff}').clone_into(&mut config.username_template);
    }
    let (endpoints, regions) = (&config.sts_fallback_endpoints, &config.sts_fallback_regions);
    require!(
        endpoints.is_empty() || endpoints.len() == regions.len(),
        "'sts_fallback_regions' needs one entry for each of 'sts_fallback_endpoints'"
    );
    let response = config.access.accept(&mut cx, &old.config.access).await?;
    cx.store(Config::ROW, &Root::new(config)?.config).map(|()| response)
}

pub(crate) async fn write_lease(
    mut cx: Context<'_>,
    body: LeaseRequest,
) -> Result<(), EngineError> {
    let mut ttls: LeaseConfig = cx.load(LEASE_ROW)?.unwrap_or_default();
    ttls.update(body)?;
    cx.store(LEASE_ROW, &ttls)
}

pub(crate) async fn read_lease(cx: Context<'_>) -> Result<Json<LeaseResponse>, EngineError> {
    let Json(ttls) = read_row::<LeaseConfig>(cx).await?;
    let [lease, lease_max] = [ttls.lease, ttls.lease_max].map(|ttl| format_duration(ttl.ms()));
    Ok(Json(LeaseResponse { lease, lease_max }))
}

impl Root {
    pub(crate) fn load(cx: &mut Context<'_>) -> Result<Arc<Self>, EngineError> {
        let unconfigured = || Self::new(Config { max_retries: -1, ..Config::default() });
        cx.cached(Config::ROW, Self::new)?.map_or_else(|| unconfigured().map(Arc::new), Ok)
    }

    /// A name for the request's `IAM` user or `STS` session.
    pub(crate) fn make_name(&self, cx: &Context<'_>, kind: &str) -> Result<String, EngineError> {
        let rng = cx.ports().rng.clone();
        let random = Arc::new(move |bytes: &mut [u8]| rng.fill(bytes));
        let [caller, role] = [&cx.request.caller.display_name, cx.param("name")].map(sanitized);
        let fields = [("Type", kind), ("DisplayName", &caller), ("PolicyName", &role)];
        let name =
            self.template.render(&fields, &Environment { now_ms: cx.wall_time_ms(), random });
        let name = name.map_err(invalid_template)?.trim().to_owned();
        let length_max = if kind == "STS" { 32 } else { 64 };
        require!(
            (2..=length_max).contains(&name.len()) && name == sanitized(&name),
            "'username_template' must produce 2 to {length_max} letters, digits or +=,.@_-"
        );
        Ok(name)
    }

    fn new(mut config: Config) -> Result<Self, EngineError> {
        if config.username_template.is_empty() {
            DEFAULT_TEMPLATE.clone_into(&mut config.username_template);
        }
        let template = Template::parse(&config.username_template).map_err(invalid_template)?;
        Ok(Self { config, session: Session::default(), template })
    }
}

impl RootConfig for Config {
    const ROW: &str = "config/root";

    fn access(&mut self) -> &mut Access {
        &mut self.access
    }

    async fn client(cx: &mut Context<'_>) -> Result<Client, EngineError> {
        let Root { config, session, .. } = &*Root::load(cx)?;
        config.access.client(cx, session, &config.region, config.max_retries).await
    }
}

/// Replaces the characters that IAM does not allow in a name.
pub(crate) fn sanitized(name: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric() && !"+=,.@_-".contains(c), "_")
}

fn invalid_template(error: TemplateError) -> EngineError {
    EngineError::invalid(format!("invalid 'username_template': {error}"))
}

pub(crate) const LEASE_ROW: &str = "config/lease";

/// Existing IAM policies commonly allow only names that start with `vault-`.
const DEFAULT_TEMPLATE: &str = "vault-{{ if eq .Type \"IAM\" }}\
    {{ printf \"%s-%s\" .DisplayName .PolicyName | truncate 34 }}-\
    {{ end }}{{ unix_time }}-{{ random 12 }}";

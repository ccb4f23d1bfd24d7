//! The engine's `roles` endpoints.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conclave_mount::fields::{DurationMs, Pairs, StringList};
use conclave_mount::internal::Meaning;
use conclave_mount::{Context, EngineError, Hint, Response};
use conclave_template::{Environment, Template};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::api::is_name;
use crate::selector::Selector;
use crate::{document, update};

/// Exactly one of `service_account`, `role_name` and `rules` is set.
#[derive(prost::Message)]
pub(super) struct Role {
    #[prost(string, repeated, tag = "1")]
    pub(super) namespaces: Vec<String>,
    #[prost(string, tag = "2")]
    selector: String,
    #[prost(string, tag = "3")]
    pub(super) service_account: String,
    #[prost(string, tag = "4")]
    pub(super) role_name: String,
    #[prost(string, tag = "5")]
    rules: String,
    #[prost(bool, tag = "6")]
    pub(super) is_cluster_role: bool,
    #[prost(string, tag = "7")]
    name_template: String,
    #[prost(uint64, tag = "8")]
    pub(super) ttl_ms: u64,
    #[prost(uint64, tag = "9")]
    pub(super) max_ttl_ms: u64,
    #[prost(string, repeated, tag = "10")]
    pub(super) audiences: Vec<String>,
    #[prost(btree_map = "string, string", tag = "11")]
    pub(super) labels: BTreeMap<String, String>,
    #[prost(btree_map = "string, string", tag = "12")]
    pub(super) annotations: BTreeMap<String, String>,
}

impl Role {
    pub(super) fn selector(&self) -> Result<Option<Selector>, EngineError> {
        Selector::parse("allowed_kubernetes_namespace_selector", &self.selector)
    }

    /// The body of the Kubernetes role to generate, if any.
    pub(super) fn rules(&self) -> Result<Option<Value>, EngineError> {
        let shape =
            "rules: a list of apiGroups, resources, resourceNames, nonResourceURLs and verbs";
        let parse = || document::parse::<Rules>("generated_role_rules", &self.rules, shape);
        Ok((!self.rules.is_empty()).then(parse).transpose()?.map(|rules| json!(rules)))
    }

    pub(super) fn kind(&self) -> &'static str {
        if self.is_cluster_role { "ClusterRole" } else { "Role" }
    }

    /// A name for generated objects. Characters that Kubernetes forbids become hyphens.
    pub(super) fn make_name(&self, cx: &Context<'_>) -> Result<String, EngineError> {
        let source =
            if self.name_template.is_empty() { NAME_TEMPLATE } else { &self.name_template };
        let rng = cx.ports().rng.clone();
        let environment = Environment {
            now_ms: cx.wall_time_ms(),
            random: Arc::new(move |bytes| rng.fill(bytes)),
        };
        let [caller, role] = [&cx.request.caller.display_name, cx.param("name")]
            .map(|text| text.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-"));
        let fields = [("DisplayName", &*caller), ("RoleName", &*role)];
        let name = Template::parse(source).and_then(|parsed| parsed.render(&fields, &environment));
        name.map_err(|error| EngineError::invalid(format!("invalid name_template: {error}")))
    }

    fn check(&self, cx: &Context<'_>) -> Result<(), EngineError> {
        self.rules()?;
        self.make_name(cx)?;
        let sources = [&self.service_account, &self.role_name, &self.rules];
        let problem = if self.selector()?.is_none() && self.namespaces.is_empty() {
            "set allowed_kubernetes_namespaces or allowed_kubernetes_namespace_selector"
        } else if sources.iter().filter(|source| !source.is_empty()).count() != 1 {
            "set exactly one of service_account_name, kubernetes_role_name and generated_role_rules"
        } else if !self.service_account.is_empty() && !is_name(&self.service_account) {
            "service_account_name is not a valid Kubernetes name"
        } else if self.max_ttl_ms > 0 && self.ttl_ms > self.max_ttl_ms {
            "token_default_ttl cannot be greater than token_max_ttl"
        } else {
            return Ok(());
        };
        Err(EngineError::invalid(problem))
    }
}

#[derive(Deserialize, Serialize)]
struct Rules {
    rules: Vec<Rule>,
}

/// Kubernetes ignores unknown fields, so a misspelled `resourceNames` would grant too much.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Rule {
    verbs: Vec<String>,
    api_groups: Option<Vec<String>>,
    resources: Option<Vec<String>>,
    resource_names: Option<Vec<String>>,
    #[serde(rename = "nonResourceURLs")]
    non_resource_urls: Option<Vec<String>>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct RoleRequest {
    /// Namespaces in which tokens can be issued; `*` allows all.
    #[schemars(transform = Hint::Essential(1), transform = Meaning::Scope)]
    allowed_kubernetes_namespaces: Option<StringList>,
    /// A label selector in JSON or YAML that allows further namespaces.
    #[schemars(transform = Hint::Multiline, transform = Meaning::Other)]
    allowed_kubernetes_namespace_selector: Option<String>,
    /// An existing service account to issue tokens for.
    #[schemars(transform = Hint::Essential(2), transform = Meaning::Other)]
    service_account_name: Option<String>,
    /// An existing Kubernetes role to bind each new service account to.
    #[schemars(transform = Hint::Essential(3), transform = Meaning::Other)]
    kubernetes_role_name: Option<String>,
    /// The `rules`, in JSON or YAML, of a Kubernetes role to create for each new service account.
    #[schemars(transform = Hint::Multiline, transform = Meaning::Other)]
    generated_role_rules: Option<String>,
    /// `Role` (default) or `ClusterRole`.
    #[schemars(transform = Hint::OneOf(&["Role", "ClusterRole"]))]
    #[schemars(transform = Meaning::Other)]
    kubernetes_role_type: Option<String>,
    /// A template for the names of created objects.
    #[schemars(transform = Meaning::Other)]
    name_template: Option<String>,
    /// Default TTL of tokens.
    #[schemars(transform = Meaning::Limit)]
    token_default_ttl: Option<DurationMs>,
    /// Maximum TTL of tokens.
    #[schemars(transform = Meaning::Limit)]
    token_max_ttl: Option<DurationMs>,
    /// Default audiences of tokens; the API server's own if empty.
    #[schemars(transform = Meaning::Other)]
    token_default_audiences: Option<StringList>,
    /// Labels for created objects.
    #[schemars(transform = Meaning::Other)]
    extra_labels: Option<Pairs>,
    /// Annotations for created objects.
    #[schemars(transform = Meaning::Other)]
    extra_annotations: Option<Pairs>,
}

pub(super) async fn write(mut cx: Context<'_>, body: RoleRequest) -> Result<(), EngineError> {
    let mut role = load(&mut cx)?.unwrap_or_default();
    let lowercase = |list: StringList| list.0.iter().map(|name| name.to_lowercase()).collect();
    let namespaces = body.allowed_kubernetes_namespaces.map(lowercase);
    update(&mut role.namespaces, namespaces.map(sorted));
    update(&mut role.selector, body.allowed_kubernetes_namespace_selector);
    update(&mut role.service_account, body.service_account_name);
    update(&mut role.role_name, body.kubernetes_role_name);
    update(&mut role.rules, body.generated_role_rules);
    update(&mut role.name_template, body.name_template);
    update(&mut role.ttl_ms, body.token_default_ttl.map(|ttl| ttl.0));
    update(&mut role.max_ttl_ms, body.token_max_ttl.map(|ttl| ttl.0));
    update(&mut role.audiences, body.token_default_audiences.map(|list| sorted(list.0)));
    update(&mut role.labels, body.extra_labels.map(|pairs| pairs.0));
    update(&mut role.annotations, body.extra_annotations.map(|pairs| pairs.0));
    role.is_cluster_role = match body.kubernetes_role_type.map(|t| t.to_lowercase()).as_deref() {
        None => role.is_cluster_role,
        Some("" | "role") => false,
        Some("clusterrole") => true,
        _ => return Err(EngineError::invalid("kubernetes_role_type must be Role or ClusterRole")),
    };
    role.check(&cx)?;
    cx.store(&row(&cx), &role)
}

pub(super) async fn read(mut cx: Context<'_>) -> Result<Response, EngineError> {
    let role = load(&mut cx)?.ok_or_else(EngineError::not_found)?;
    Response::json(&json!({
        "name": cx.param("name"),
        "allowed_kubernetes_namespaces": role.namespaces,
        "allowed_kubernetes_namespace_selector": role.selector,
        "service_account_name": role.service_account,
        "kubernetes_role_name": role.role_name,
        "generated_role_rules": role.rules,
        "kubernetes_role_type": role.kind(),
        "name_template": role.name_template,
        "token_default_ttl": role.ttl_ms / 1000,
        "token_max_ttl": role.max_ttl_ms / 1000,
        "token_default_audiences": Some(&role.audiences).filter(|list| !list.is_empty()),
        "extra_labels": Some(&role.labels).filter(|map| !map.is_empty()),
        "extra_annotations": Some(&role.annotations).filter(|map| !map.is_empty()),
    }))
}

pub(super) async fn list(mut cx: Context<'_>) -> Result<Response, EngineError> {
    cx.list("roles")
}

pub(super) async fn delete(mut cx: Context<'_>) -> Result<(), EngineError> {
    cx.delete(&row(&cx))
}

/// The role that the request's path names.
pub(super) fn load(cx: &mut Context<'_>) -> Result<Option<Role>, EngineError> {
    cx.load(&row(cx))
}

fn sorted(entries: Vec<String>) -> Vec<String> {
    BTreeSet::from_iter(entries).into_iter().collect()
}

fn row(cx: &Context<'_>) -> String {
    format!("roles/{}", cx.param("name"))
}

const NAME_TEMPLATE: &str = "v-{{ .DisplayName | truncate 8 }}-{{ .RoleName | truncate 8 }}-\
    {{ unix_time }}-{{ random 24 | lowercase }}";

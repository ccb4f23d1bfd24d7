//! The organization, and the policies of its teams and users.

use conclave_mount::internal::Meaning;
use conclave_mount::{Context, EngineError, Hint, Response, check_policy_name};
use conclave_provider::{AliasMetadata, List, Setting, TokenSettings, require, settings};
use serde_json::json;

use crate::api::GitHub;

settings! {
    pub(crate) struct Config, ConfigRequest {
        /// The organization whose members may log in.
        #[schemars(transform = Hint::Essential(1))]
        organization: String = 1,
        /// Its ID, which logins are checked against. By default it is looked up.
        #[schemars(transform = Hint::ChangedOnly)]
        organization_id: i64 = 2,
        /// The API of a GitHub Enterprise Server, such as `https://github.example.com/api/v3/`.
        base_url: String = 3,
    }
    flatten {
        token: TokenSettings = 4,
        alias_metadata: AliasMetadata = 5,
    }
}

settings! {
    pub(crate) struct Mapping, MappingRequest {
        /// The policies to grant.
        #[schemars(transform = Meaning::Policies)]
        value: List = 1,
        /// The name as reads return it. It may differ from the one in the path only in case.
        #[schemars(transform = Meaning::Other)]
        key: String = 2,
    }
}

pub(crate) async fn write_config(
    mut cx: Context<'_>,
    body: ConfigRequest,
) -> Result<(), EngineError> {
    let old: Config = cx.load("config")?.unwrap_or_default();
    let (mut config, has_id) = (old.clone(), body.organization_id.is_some());
    config.apply(body)?;
    let github = GitHub::new(cx.network(), &config.base_url, "")?;
    if config.organization_id == 0 || (!has_id && config.target() != old.target()) {
        let id = cx.once(config.target(), github.organization_id(&config.organization)).await;
        config.organization_id = id.map_err(|error| {
            EngineError::invalid(format!("cannot look up 'organization_id'; set it: {error}"))
        })?;
    }
    cx.store("config", &config)
}

impl Config {
    /// Updates the fields that were sent, and validates the result.
    pub(crate) fn apply(&mut self, body: ConfigRequest) -> Result<(), EngineError> {
        self.update(body)?;
        require!(!self.organization.is_empty(), "organization is a required parameter");
        if !self.base_url.is_empty() && !self.base_url.ends_with('/') {
            self.base_url.push('/');
        }
        Ok(())
    }

    /// The server and the name that `organization_id` belongs to.
    pub(crate) fn target(&self) -> (String, String) {
        (self.base_url.trim_end_matches('/').to_owned(), self.organization.clone())
    }
}

/// As in Vault, a missing mapping is an empty response and not a 404.
pub(crate) async fn read_mapping(mut cx: Context<'_>) -> Result<Response, EngineError> {
    let mapping = cx.load::<Mapping>(&cx.request.path)?;
    Response::json(&mapping.map(|Mapping { value, key }| {
        // The path is in lower case, but Terraform expects the name that it wrote.
        let key = if key.to_lowercase() == cx.param("name") { &key } else { cx.param("name") };
        json!({"key": key, "value": value.join(",")})
    }))
}

pub(crate) async fn write_mapping(
    mut cx: Context<'_>,
    body: MappingRequest,
) -> Result<(), EngineError> {
    let mut mapping = Mapping::default();
    mapping.update(body)?;
    mapping.value.iter().try_for_each(|name| check_policy_name(name))?;
    cx.store(&cx.request.path, &mapping)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_layouts_are_stable() {
        conclave_provider::testing::assert_layouts(&[Config::LAYOUT, Mapping::LAYOUT]);
    }
}

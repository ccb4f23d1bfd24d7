//! Vault's deprecated names for token settings, without the prefix `token_`.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::fields::{DurationMs, Integer, StringList};
use crate::internal::Meaning;
use crate::{EngineError, Hint, TokenFields};

/// The old names in a role's request. Apply them before [`TokenFieldsBody`](crate::TokenFieldsBody).
#[derive(Debug, Default, Deserialize, JsonSchema)]
pub struct DeprecatedTokenFields {
    /// Deprecated: use `token_policies`.
    #[schemars(transform = Hint::Deprecated, transform = Meaning::Policies)]
    policies: Option<StringList>,
    /// Deprecated: use `token_bound_cidrs`.
    #[schemars(transform = Hint::Deprecated, transform = Meaning::BoundNetworks)]
    bound_cidrs: Option<StringList>,
    /// Deprecated: use `token_ttl`.
    #[schemars(transform = Hint::Deprecated, transform = Meaning::Limit)]
    ttl: Option<DurationMs>,
    /// Deprecated: use `token_max_ttl`.
    #[schemars(transform = Hint::Deprecated, transform = Meaning::Limit)]
    max_ttl: Option<DurationMs>,
    /// Deprecated: use `token_period`.
    #[schemars(transform = Hint::Deprecated, transform = Meaning::Limit)]
    period: Option<DurationMs>,
    /// Deprecated: use `token_num_uses`.
    #[schemars(transform = Hint::Deprecated, transform = Meaning::Limit)]
    num_uses: Option<Integer>,
}

impl DeprecatedTokenFields {
    /// Changes the settings that were sent, and records their names in `used`.
    ///
    /// # Errors
    /// `InvalidRequest`, naming the field.
    pub fn apply(self, token: &mut TokenFields, used: &mut Vec<String>) -> Result<(), EngineError> {
        let mut names: BTreeSet<_> = used.drain(..).collect();
        if let Some(StringList(policies)) = self.policies {
            token.set_policies(policies)?;
            names.insert("policies".into());
        }
        if let Some(StringList(networks)) = self.bound_cidrs {
            token.set_bound_cidrs(networks)?;
            names.insert("bound_cidrs".into());
        }
        for (name, value, field) in [
            ("ttl", self.ttl.map(|ms| ms.0), &mut token.ttl_ms),
            ("max_ttl", self.max_ttl.map(|ms| ms.0), &mut token.max_ttl_ms),
            ("period", self.period.map(|ms| ms.0), &mut token.period_ms),
            ("num_uses", self.num_uses.map(|uses| uses.0), &mut token.num_uses),
        ] {
            *field = value.unwrap_or(*field);
            names.extend(value.map(|_| name.to_owned()));
        }
        *used = names.into_iter().collect();
        Ok(())
    }
}

impl TokenFields {
    /// Adds the settings to the JSON object of a role, and repeats those that are set under the old
    /// names in `used`.
    pub fn extend_response(&self, data: &mut Value, used: &[String]) {
        if let Value::Object(token) = json!(self.view()) {
            token.into_iter().for_each(|(name, value)| data[name] = value);
        }
        for name in used {
            let value = data[format!("token_{name}")].clone();
            if value != json!(0) && value != json!([]) {
                data[name] = value;
            }
        }
    }
}

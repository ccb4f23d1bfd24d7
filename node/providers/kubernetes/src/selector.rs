//! Label selectors for namespaces.

use conclave_mount::EngineError;
use conclave_mount::fields::StringMap;
use serde::Deserialize;
use serde_json::Value;

use crate::api::Api;
use crate::document;

/// Kubernetes' `LabelSelector`. Unknown fields are errors, because a typo would select too much.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Selector {
    match_labels: Option<StringMap>,
    #[serde(default)]
    match_expressions: Vec<Requirement>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Requirement {
    key: String,
    operator: Operator,
    #[serde(default)]
    values: Vec<String>,
}

#[derive(Deserialize)]
enum Operator {
    In,
    NotIn,
    Exists,
    DoesNotExist,
}

impl Selector {
    /// `None` if the text is empty.
    pub(crate) fn parse(field: &str, text: &str) -> Result<Option<Self>, EngineError> {
        if text.is_empty() {
            return Ok(None);
        }
        let selector: Self = document::parse(field, text, "matchLabels or matchExpressions")?;
        if selector.labels().next().is_none() && selector.match_expressions.is_empty() {
            return Err(EngineError::invalid(format!("{field} has no condition")));
        }
        for Requirement { operator, values, .. } in &selector.match_expressions {
            if matches!(operator, Operator::In | Operator::NotIn) == values.is_empty() {
                let rule = "In and NotIn need values, and other operators take none";
                return Err(EngineError::invalid(format!("{field}: {rule}")));
            }
        }
        Ok(Some(selector))
    }

    /// Fetches the namespace and tests its labels.
    pub(crate) async fn selects(&self, api: &Api, namespace: &str) -> Result<bool, EngineError> {
        let namespace = api.get(&format!("/api/v1/namespaces/{namespace}")).await?;
        Ok(self.matches(&namespace["metadata"]["labels"]))
    }

    pub(crate) fn matches(&self, labels: &Value) -> bool {
        let holds = |Requirement { key, operator, values }: &Requirement| match operator {
            Operator::In => values.iter().any(|value| labels[key] == *value),
            Operator::NotIn => values.iter().all(|value| labels[key] != *value),
            Operator::Exists => labels[key].is_string(),
            Operator::DoesNotExist => labels[key].is_null(),
        };
        self.labels().all(|(key, value)| labels[key] == *value)
            && self.match_expressions.iter().all(holds)
    }

    fn labels(&self) -> impl Iterator<Item = (&String, &String)> {
        self.match_labels.iter().flat_map(|labels| &labels.0)
    }
}

//! `conclave policy explain`.

use clap::{Args, ValueEnum};
use serde_json::{Value, json};

use crate::{Context, Failure, Output, Response, output};

#[derive(Args)]
pub(crate) struct Explain {
    /// Evaluate these policies together; comma-separated or repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',', conflicts_with = "of_token")]
    policy: Vec<String>,
    /// Evaluate this token [default: the current token]
    #[arg(long, value_name = "TOKEN")]
    of_token: Option<String>,
    /// Operation to evaluate
    #[arg(long, value_enum, default_value = "read", value_name = "OPERATION")]
    operation: Operation,
    /// Client address for the rule's conditions [default: this client's]
    #[arg(long, value_name = "IP")]
    source_address: Option<String>,
    /// Time for the rule's conditions, in RFC 3339 [default: now]
    #[arg(long, value_name = "TIME")]
    time: Option<String>,
    /// Auth method for the rule's conditions [default: the token's]
    #[arg(long, value_name = "METHOD")]
    auth_method: Option<String>,
    /// API path, without /v1/
    #[arg(value_name = "PATH")]
    path: String,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Operation {
    Create,
    Read,
    Update,
    Patch,
    Delete,
    List,
    Scan,
}

impl std::fmt::Debug for Explain {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Explain").field("path", &self.path).finish_non_exhaustive()
    }
}

impl Explain {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let own = context.token()?;
        let body = self.body(own.as_deref());
        let api = context.api().await?;
        let response = api.write("explaining policy", "sys/policies/explain", &body).await?;
        if !format.is_table() {
            return Ok(Output::document(format, &response.data));
        }
        Ok(Output::new(render(&response)).with_notes(&response.warning_text()))
    }

    fn body(&self, own: Option<&str>) -> Value {
        let operation = self.operation.to_possible_value().map(|value| value.get_name().to_owned());
        let mut body = json!({
            "path": self.path.trim_start_matches('/'), "operation": operation,
        });
        let facts = [&self.source_address, &self.time, &self.auth_method];
        for (name, value) in ["source_address", "time", "auth_method"].into_iter().zip(facts) {
            if let Some(value) = value {
                body[name] = value.as_str().into();
            }
        }
        if self.policy.is_empty() {
            body["token"] = self.of_token.as_deref().or(own).into();
        } else {
            body["policies"] = json!(self.policy);
        }
        body
    }
}

/// Renders the decision, the deciding rule, and the other rules that match the path.
fn render(response: &Response) -> String {
    let data = &response.data;
    let verdict = if data.get("allowed").is_some_and(|allowed| *allowed == true) {
        "Allowed"
    } else {
        "Denied"
    };
    let mut text = format!("{verdict}: {} {}", field(data, "capability"), field(data, "path"));
    if let Some(because) = data.get("denied_because").and_then(Value::as_str) {
        text += &format!(", {because}");
    }
    text += "\n";
    let decided = data.get("decided_by").filter(|rule| !rule.is_null()).map(rule_line);
    text += &match decided {
        Some(rule) => format!("\nDecided by:\n  {rule}\n"),
        None => "\nNo rule decided.\n".to_owned(),
    };
    text += &section("Overridden rules:", data, "lost", |rule| {
        format!("{}: {}", rule_line(rule), override_reason(&field(rule, "reason")))
    });
    text +=
        &section("Templated rules that do not apply to this token:", data, "unrendered", |rule| {
            let source = rule.get("source").map(source_suffix).unwrap_or_default();
            format!("path {:?}{source}: {}", field(rule, "path"), field(rule, "reason"))
        });
    text
}

/// A title and one line per rule; empty if there are no rules.
fn section(title: &str, data: &Value, name: &str, line: impl Fn(&Value) -> String) -> String {
    let rules = data.get(name).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
    if rules.is_empty() {
        return String::new();
    }
    let lines: String = rules.iter().map(|rule| format!("  {}\n", line(rule))).collect();
    format!("\n{title}\n{lines}")
}

/// `path "secret/*" [read] (policy "dev" at 1:1)`.
fn rule_line(rule: &Value) -> String {
    let capabilities = rule.get("capabilities").and_then(Value::as_array).cloned();
    let names: Vec<String> = capabilities.iter().flatten().map(output::plain).collect();
    let sources = rule.get("sources").and_then(Value::as_array).cloned().unwrap_or_default();
    let sources: String = sources.iter().map(source_suffix).collect();
    format!("path {:?} [{}]{sources}", field(rule, "path"), names.join(", "))
}

fn source_suffix(source: &Value) -> String {
    let of = |name: &str| field(source, name);
    format!(" (policy {:?} at {}:{})", of("policy"), of("line"), of("column"))
}

/// Explains why a rule was overridden. An unknown reason is printed as is.
fn override_reason(reason: &str) -> String {
    let description = match reason {
        "not_exact" => "the deciding rule is an exact match",
        "earlier_wildcard" => "its first wildcard comes earlier",
        "glob" => "it ends in '*' and the deciding rule does not",
        "more_segments" => "it has more '+' segments",
        "shorter" => "it is shorter",
        "sorts_earlier" => "it sorts before the deciding rule",
        "other_spelling" => "it matches the path only with a different trailing slash",
        "withheld" => "a templated rule that cannot be resolved for this token denies this path",
        other => other,
    };
    description.to_owned()
}

fn field(value: &Value, name: &str) -> String {
    value.get(name).map(output::plain).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden;

    fn explain(policy: &[&str]) -> Explain {
        let policy = policy.iter().map(|name| (*name).to_owned()).collect();
        let operation = Operation::Update;
        Explain {
            policy,
            of_token: None,
            source_address: None,
            time: None,
            auth_method: None,
            operation,
            path: "/secret/data/a".into(),
        }
    }

    #[test]
    fn the_request_names_policies_or_a_token() {
        let expected = json!({
            "path": "secret/data/a", "operation": "update", "policies": ["a", "b"],
        });
        assert_eq!(explain(&["a", "b"]).body(Some("own")), expected);
        let expected = json!({"path": "secret/data/a", "operation": "update", "token": "own"});
        assert_eq!(explain(&[]).body(Some("own")), expected);
    }

    #[test]
    fn decisions_match_the_golden_output() {
        let response = |data| Response { data, ..Response::default() };
        let rule = |path: &str, line: u32| {
            json!({
                "path": path, "capabilities": ["read", "list"],
                "sources": [{"policy": "dev", "line": line, "column": 1, "capabilities": ["read"]}],
            })
        };
        let mut lost = rule("secret/*", 4);
        lost["reason"] = "shorter".into();
        let denied = response(json!({
            "path": "secret/data/a", "capability": "update", "allowed": false, "sudo": false,
            "denied_because": "no rule gives 'update'; add it",
            "decided_by": rule("secret/data/*", 1), "lost": [lost],
            "unrendered": [{
                "path": "secret/{{identity.entity.name}}/*", "refuses": false,
                "reason": "the token has no entity",
                "source": {"policy": "own", "line": 2, "column": 1, "capabilities": ["read"]},
            }],
        }));
        golden("output/explain-denied.txt", &render(&denied));
        let nothing = response(json!({
            "path": "a", "capability": "read", "allowed": false, "denied_because": "no rule",
            "decided_by": null, "lost": [], "unrendered": [],
        }));
        golden("output/explain-nothing.txt", &render(&nothing));
        let allowed = json!({"path": "a", "capability": "read", "allowed": true});
        assert!(render(&response(allowed)).starts_with("Allowed: read a\n"));
        assert_eq!(override_reason("something_new"), "something_new");
    }
}

//! The offline checks of `policy lint`. They validate keys and capability names, not what the
//! policy grants.

use conclave_hcl::{Body, Element, Item, Position, Value, parse};

/// A mistake in a policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// Its line and column.
    pub position: Position,
    /// The problem and its correction.
    pub message: String,
}

/// Returns all findings, rule by rule.
pub fn check(text: &str) -> Vec<Finding> {
    let body = match parse(text) {
        Ok(body) => body,
        Err(error) => return vec![Finding { position: error.position, message: error.message }],
    };
    let mut findings = Vec::new();
    for item in &body.items {
        match item.keys_text().as_slice() {
            ["path", _] => check_rule(&item.value, item.position, &mut findings),
            ["path"] => check_rules_of_json(item, &mut findings),
            ["name"] => {}
            [other, ..] => findings.push(Finding {
                position: item.position,
                message: format!("unknown key {other:?}; expected path \"…\" {{ … }}"),
            }),
            [] => {}
        }
    }
    if findings.is_empty() {
        findings.extend(check_not_empty(text));
    }
    findings
}

/// The finding of a valid text without a rule. As in Vault, only a line feed ends a comment.
pub fn check_not_empty(text: &str) -> Option<Finding> {
    let advice = match text.replace("\r\n", "").contains('\r') {
        true => "a CR does not end a comment, so save it with LF line ends",
        false => "add path \"…\" { … }",
    };
    let message = format!("the policy has no rules and grants nothing; {advice}");
    let is_empty = parse(text).ok()?.get("path").next().is_none();
    is_empty.then_some(Finding { position: START, message })
}

/// In JSON, the paths are the keys of one object or of a list of objects.
fn check_rules_of_json(item: &Item, findings: &mut Vec<Finding>) {
    let bodies: Vec<&Body> = match &item.value {
        Value::Object(body) => vec![body],
        Value::List(items) => items.iter().filter_map(|item| as_body(&item.value)).collect(),
        other => {
            let message = format!("'path' is {}; expected an object of paths", other.kind_name());
            return findings.push(Finding { position: item.position, message });
        }
    };
    for rule in bodies.iter().flat_map(|body| &body.items) {
        check_rule(&rule.value, rule.position, findings);
    }
}

fn check_rule(value: &Value, position: Position, findings: &mut Vec<Finding>) {
    let Some(body) = as_body(value) else {
        let message = format!("the rule is {}; expected a block, {{ … }}", value.kind_name());
        return findings.push(Finding { position, message });
    };
    for item in &body.items {
        let key = item.keys.first().map(|key| key.text.as_str()).unwrap_or_default();
        match key {
            "capabilities" => check_capabilities(item, findings),
            "policy" => check_legacy_policy(item, findings),
            _ if KEYS.contains(&key) => {}
            _ => findings.push(Finding {
                position: item.position,
                message: format!("unknown key {key:?}; expected one of {}", KEYS.join(", ")),
            }),
        }
    }
    if !body.items.iter().any(|item| ["capabilities", "policy"].contains(&&*item.keys[0].text)) {
        let message = "the rule has no capabilities and grants nothing".into();
        findings.push(Finding { position, message });
    }
}

fn check_capabilities(item: &Item, findings: &mut Vec<Finding>) {
    let Value::List(list) = &item.value else {
        let kind = item.value.kind_name();
        let message = format!("'capabilities' is {kind}; expected a list, such as [\"read\"]");
        return findings.push(Finding { position: item.position, message });
    };
    let unknown = |element: &&Element| match &element.value {
        Value::String(name) => !CAPABILITIES.contains(&name.as_str()),
        _ => true,
    };
    findings.extend(list.iter().filter(unknown).map(|element| Finding {
        position: element.position,
        message: format!("unknown capability; expected one of {}", CAPABILITIES.join(", ")),
    }));
}

fn check_legacy_policy(item: &Item, findings: &mut Vec<Finding>) {
    let known =
        matches!(&item.value, Value::String(name) if LEGACY_POLICIES.contains(&name.as_str()));
    if !known {
        let message = format!("'policy' must be one of {}", LEGACY_POLICIES.join(", "));
        findings.push(Finding { position: item.position, message });
    }
}

/// A block, which JSON may write as a list of one object.
fn as_body(value: &Value) -> Option<&Body> {
    match value {
        Value::Object(body) => Some(body),
        Value::List(items) => match items.as_slice() {
            [Element { value: Value::Object(body), .. }] => Some(body),
            _ => None,
        },
        _ => None,
    }
}

const START: Position = Position { line: 1, column: 1 };
const KEYS: [&str; 14] = [
    "capabilities",
    "conditions",
    "control_group",
    "policy",
    "comment",
    "allowed_parameters",
    "denied_parameters",
    "required_parameters",
    "min_wrapping_ttl",
    "max_wrapping_ttl",
    "pagination_limit",
    "list_scan_response_keys_filter_path",
    "expiration",
    "subscribe_event_types",
];
const CAPABILITIES: [&str; 11] = [
    "create",
    "read",
    "update",
    "patch",
    "delete",
    "list",
    "scan",
    "sudo",
    "deny",
    "subscribe",
    "recover",
];
const LEGACY_POLICIES: [&str; 4] = ["deny", "read", "write", "sudo"];

#[cfg(test)]
mod tests {
    use super::*;

    fn found(text: &str) -> Vec<(u32, u32)> {
        check(text).iter().map(|one| (one.position.line, one.position.column)).collect()
    }

    #[test]
    fn good_policies_have_no_findings() {
        for text in [
            "path \"a\" {\n  capabilities = [\"read\", \"list\"]\n}\n",
            "name = \"p\"\npath \"a/*\" { policy = \"write\" }",
            "{\"path\": {\"a\": {\"capabilities\": [\"read\"]}}}",
            "{\"path\": [{\"a\": {\"capabilities\": [\"read\"]}}]}",
        ] {
            assert_eq!(check(text), [], "{text}");
        }
    }

    #[test]
    fn findings_have_their_positions() {
        assert_eq!(found("path \"a\" {\n  capabilities = [\"read\", \"reed\"]\n}\n"), [(2, 27)]);
        assert_eq!(found("path \"a\" {\n  capabilities = \"read\"\n}\n"), [(2, 3)]);
        assert_eq!(found("path \"a\" {\n  capabilites = [\"read\"]\n}\n"), [(2, 3), (1, 1)]);
        assert_eq!(found("paths \"a\" {\n  capabilities = [\"read\"]\n}\n"), [(1, 1)]);
        assert_eq!(found("path \"a\" {\n  policy = \"all\"\n}\n"), [(2, 3)]);
        assert_eq!(found("path \"a\" = 1"), [(1, 10)]);
        assert_eq!(found(""), [(1, 1)]);
        assert_eq!(found("path \"a\" {\n  capabilities = [\n").len(), 1);
        assert_eq!(found("{\"path\": {\"a\": {\"capabilities\": [\"x\"]}}}").len(), 1);
    }
}

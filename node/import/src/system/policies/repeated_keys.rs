//! Policies that repeat a key in one rule. Vault accepted them for years, and Conclave does not.
//!
//! In Vault, the last of several strings or numbers applies, and lists and parameter blocks add up.

use conclave_hcl::{Body, Value as Hcl};
use serde_json::{Map, Value, json};

/// The policy as JSON, with the repeated keys of each rule combined. `None` if no key is repeated,
/// or if the policy has a form that this does not translate.
pub(super) fn combine(text: &str) -> Option<String> {
    let (mut rules, mut has_repeats) = (Vec::new(), false);
    for item in &conclave_hcl::parse(text).ok()?.items {
        match item.keys_text()[..] {
            ["name"] => {}
            ["path", path] => {
                let body = item.value.as_object()?;
                let fields = rule(body)?;
                has_repeats |= fields.len() < body.items.len();
                rules.push(json!({path: fields}));
            }
            _ => return None,
        }
    }
    has_repeats.then(|| format!("{:#}", json!({"path": rules})))
}

fn rule(body: &Body) -> Option<Map<String, Value>> {
    let mut fields = Map::new();
    for item in &body.items {
        let [key] = item.keys_text()[..] else { return None };
        let value = match (key, &item.value) {
            ("allowed_parameters" | "denied_parameters", Hcl::Object(block)) => parameters(block)?,
            (_, value) => plain(value)?,
        };
        match (fields.entry(key).or_insert(Value::Null), value) {
            (Value::Array(earlier), Value::Array(later)) => earlier.extend(later),
            // A list that is replaced could have had a denial.
            (Value::Array(_), _) => return None,
            (earlier, later) => *earlier = later,
        }
    }
    Some(fields)
}

/// A list with one block for each parameter, which the policy parser merges.
fn parameters(block: &Body) -> Option<Value> {
    let blocks = block.items.iter().map(|item| match item.keys_text()[..] {
        [name] => Some(json!({name: plain(&item.value)?})),
        _ => None,
    });
    blocks.collect()
}

/// Any value that has no block in it.
fn plain(value: &Hcl) -> Option<Value> {
    match value {
        Hcl::String(text) => Some(text.as_str().into()),
        Hcl::Bool(flag) => Some((*flag).into()),
        Hcl::Number(number) => number.as_str().parse().ok(),
        Hcl::List(elements) => elements.iter().map(|element| plain(&element.value)).collect(),
        Hcl::Object(_) => None,
    }
}

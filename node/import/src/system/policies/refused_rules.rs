//! Replaces the rules of a policy that Conclave refuses with denials of their paths.

use conclave_hcl::{Item, Value as Hcl};
use conclave_policy::Policy;
use serde_json::json;

/// The new text, and the paths that it denies. `None` if the policy cannot be divided into rules.
pub(super) fn deny(text: &str) -> Option<(String, Vec<String>)> {
    let items = conclave_hcl::parse(text).ok()?.items;
    if text.trim_start().starts_with('{') { in_json(&items) } else { in_hcl(text, &items) }
}

/// The other rules keep their text, and a refused one stays as a comment.
fn in_hcl(text: &str, items: &[Item]) -> Option<(String, Vec<String>)> {
    let lines = Vec::from_iter([0].into_iter().chain(text.match_indices('\n').map(|it| it.0 + 1)));
    let start = |item: &Item| {
        let line = *lines.get(item.position.line as usize - 1)?;
        Some(line + text[line..].char_indices().nth(item.position.column as usize - 1)?.0)
    };
    let starts: Vec<_> =
        items.iter().map(start).chain([Some(text.len())]).collect::<Option<_>>()?;
    let (mut new, mut denied) = (text[..starts[0]].to_owned(), Vec::new());
    for (item, bounds) in items.iter().zip(starts.windows(2)) {
        let rule = text.get(bounds[0]..bounds[1])?;
        match item.keys_text()[..] {
            ["path", path] if Policy::parse("rule", rule).is_err() => {
                new.extend(rule.trim_end().lines().flat_map(|line| ["# ", line, "\n"]));
                new += &format!("path {} {{ capabilities = [\"deny\"] }}\n", json!(path));
                denied.push(path.to_owned());
            }
            _ => new += rule,
        }
    }
    Some((new, denied))
}

fn in_json(items: &[Item]) -> Option<(String, Vec<String>)> {
    let (mut rules, mut denied) = (Vec::new(), Vec::new());
    let policy = |rules: &str| format!("{{\"path\": [\n{rules}\n]}}");
    let mut add = |path: &str, keys: &[&str], value: &Hcl| {
        let mut rule = format!("{{{}}}", member(&[&[path], keys].concat(), value));
        if Policy::parse("rule", &policy(&rule)).is_err() {
            rule = json!({path: {"capabilities": ["deny"]}}).to_string();
            denied.push(path.to_owned());
        }
        rules.push(rule);
    };
    for item in items {
        match item.keys_text()[..] {
            ["name"] => {}
            ["path"] => {
                let objects = match item.value.as_list() {
                    Some(list) => list.iter().map(|element| &element.value).collect(),
                    None => vec![&item.value],
                };
                for object in objects {
                    for rule in &object.as_object()?.items {
                        let keys = rule.keys_text();
                        add(keys.first()?, &keys[1..], &rule.value);
                    }
                }
            }
            _ => return None,
        }
    }
    Some((policy(&rules.join(",\n")), denied))
}

/// A member of a JSON object. Unlike a map, the text keeps repeated keys.
fn member(keys: &[&str], value: &Hcl) -> String {
    let names = Vec::from_iter(keys.iter().map(|key| format!("{}: ", json!(key))));
    names.join("{") + &to_json(value) + &"}".repeat(keys.len().saturating_sub(1))
}

fn to_json(value: &Hcl) -> String {
    match value {
        Hcl::String(text) => json!(text).to_string(),
        Hcl::Bool(flag) => flag.to_string(),
        Hcl::Number(number) => number.as_str().to_owned(),
        Hcl::List(list) => {
            format!("[{}]", Vec::from_iter(list.iter().map(|it| to_json(&it.value))).join(", "))
        }
        Hcl::Object(body) => {
            let members = body.items.iter().map(|item| member(&item.keys_text(), &item.value));
            format!("{{{}}}", Vec::from_iter(members).join(", "))
        }
    }
}

//! The table cells of grants and escalations.

use serde_json::Value;

use crate::commands::review::{items, joined};
use crate::output::plain;

pub(super) const HEADER: [&str; 4] = ["Path", "Capabilities", "Rule", "Conditions"];
pub(super) const ESCALATION_HEADER: [&str; 4] = ["Could", "Path", "Rule", "Conditions"];

pub(super) fn cells(grant: &Value) -> Vec<String> {
    vec![plain(&grant["path"]), joined(&grant["capabilities"], ","), rule(grant), conditions(grant)]
}

pub(super) fn escalation_cells(grant: &Value) -> Vec<String> {
    vec![plain(&grant["description"]), plain(&grant["path"]), rule(grant), conditions(grant)]
}

/// Such as `"secret/*" in reader:3 via backend > staff`.
fn rule(grant: &Value) -> String {
    let source = |source: &Value| {
        let line = source["line"].as_u64().filter(|line| *line > 0).map(|line| format!(":{line}"));
        let via = source["via"].get(0).map(|_| format!(" via {}", joined(&source["via"], " > ")));
        let until = source["expiration"].as_str().map(|time| format!(" until {time}"));
        [Some(plain(&source["policy"])), line, via, until].into_iter().flatten().collect()
    };
    let sources: Vec<String> = items(&grant["sources"]).map(source).collect();
    if sources.is_empty() {
        String::new()
    } else {
        format!("{} in {}", grant["rule"], sources.join(", "))
    }
}

fn conditions(grant: &Value) -> String {
    let fields = items(&grant["conditions"]).filter_map(Value::as_object).flatten();
    fields.map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
}

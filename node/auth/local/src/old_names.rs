//! Which deprecated names of token settings a role or user was written with. Vault returns only those.

use std::collections::BTreeMap;

use conclave_mount::{Context, EngineError};
use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

/// Updates `written` from the request. A setting that is sent only by its current name loses the old one.
pub(crate) fn record(cx: &mut Context<'_>, written: &mut Vec<String>) -> Result<(), EngineError> {
    if cx.storage().has_feature_level(FEATURE_LEVEL) {
        let sent: BTreeMap<String, IgnoredAny> = cx.request.parse()?;
        let is_kept =
            |name: &String| written.contains(name) && !sent.contains_key(&format!("token_{name}"));
        let names = NAMES.into_iter().map(String::from);
        *written = names.filter(|name| sent.contains_key(name) || is_kept(name)).collect();
    }
    Ok(())
}

/// The JSON of `view`. With `emulate_vault`, it lacks the old names that were not written.
pub(crate) fn select(cx: &Context<'_>, view: &impl Serialize, written: &[String]) -> Value {
    let mut view = json!(view);
    if let Some(fields) = view.as_object_mut().filter(|_| cx.emulates_vault()) {
        fields.retain(|name, _| !NAMES.contains(&name.as_str()) || written.contains(name));
    }
    view
}

const NAMES: [&str; 5] = ["bound_cidrs", "max_ttl", "period", "policies", "ttl"];
const FEATURE_LEVEL: u32 = 6;

//! Reads the file of an import, and warns where it means something else than its text.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use conclave_dotenv::has_variable;
use serde_json::{Map, Value};

use super::syntax::Syntax;
use crate::{Failure, input, terminal};

/// The fields of `file`, or of standard input for `-`. An explicit `syntax` converts nothing.
pub(super) fn read(file: &str, syntax: Option<Syntax>) -> Result<Map<String, Value>, Failure> {
    let (source, text) = match file.strip_prefix('@').unwrap_or(file) {
        "-" => ("standard input", input::all(std::io::stdin())),
        file => (file, input::file(file)),
    };
    let text = text.map_err(|error| Failure::local(format!("cannot read {source}: {error}")))?;
    let mut fields =
        syntax.unwrap_or_else(|| Syntax::detect(source, &text)).parse(&text, source)?;
    match fields.get("kind").filter(|_| fields.contains_key("apiVersion")) {
        Some(kind) if kind == "Secret" && syntax.is_none() => {
            fields =
                kubernetes_keys(&fields).map_err(|it| Failure::local(format!("{source}: {it}")))?;
            terminal::warn(&format!(
                "{source} is a Kubernetes Secret, so its decoded keys are imported; to store the \
                 manifest itself, pass -syntax"
            ));
        }
        Some(_) => terminal::warn(&format!(
            "{source} is a Kubernetes manifest, and is stored as it is; only a single Secret is \
             decoded, without -syntax"
        )),
        None => {}
    }
    if fields.is_empty() {
        return Err(Failure::local(format!("{source} contains no fields")));
    }
    for (key, _) in fields.iter().filter(|(_, value)| value.as_str().is_some_and(has_variable)) {
        terminal::warn(&format!(
            "{key:?} contains ${{NAME}} or $NAME, which is stored as text and not expanded; a \
             reference to another key is written ${{ref:#KEY}}"
        ));
    }
    Ok(fields)
}

/// As in Kubernetes, `stringData` overrides `data`.
fn kubernetes_keys(manifest: &Map<String, Value>) -> Result<Map<String, Value>, String> {
    let part = |name| manifest.get(name).and_then(Value::as_object).cloned().unwrap_or_default();
    let mut keys = part("data");
    for (key, value) in &mut keys {
        let encoded = crate::numbers::to_env_value(value).replace(['\r', '\n'], "");
        let bytes =
            BASE64_STANDARD.decode(encoded).map_err(|_| format!("{key:?} is not base64"))?;
        let binary = |_| format!("{key:?} is binary; move it to stringData to store it in base64");
        *value = String::from_utf8(bytes).map_err(binary)?.into();
    }
    keys.extend(part("stringData"));
    Ok(keys)
}

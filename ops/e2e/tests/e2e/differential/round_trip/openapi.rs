//! The routes and fields in the OpenAPI documents of Vault and Conclave.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::differential::server::Server;

pub(super) struct Documents {
    vault: Document,
    conclave: Document,
}

struct Document {
    json: Value,
    /// The paths, keyed by their form without parameter names.
    paths: BTreeMap<String, String>,
}

impl Documents {
    /// The documents describe the mounts that are enabled.
    pub(super) fn fetch(servers: &[Server; 2]) -> Self {
        let [vault, conclave] = servers.each_ref().map(|server| {
            let json = server.node.api.get("sys/internal/specs/openapi");
            let paths = json["paths"].as_object().into_iter().flatten();
            let paths = paths.map(|(path, _)| (fill(&path[1..], "{}"), path.clone())).collect();
            Document { json, paths }
        });
        Self { vault, conclave }
    }

    /// Conclave's paths in a mount that Vault has too.
    pub(super) fn paths_below(&self, mount: &str) -> impl Iterator<Item = &str> {
        let shared =
            self.conclave.paths.iter().filter(|(key, _)| self.vault.paths.contains_key(*key));
        let prefix = format!("{mount}/");
        shared.map(|(_, path)| &path[1..]).filter(move |path| path.starts_with(&prefix))
    }

    /// Whether both servers serve this method on the path.
    pub(super) fn serves(&self, method: &str, path: &str) -> bool {
        let method = method.to_lowercase();
        [&self.vault, &self.conclave]
            .iter()
            .all(|document| document.item(path)[&method].is_object())
    }

    /// Whether the path is written with fields, and read.
    pub(super) fn is_object(&self, path: &str) -> bool {
        self.serves("GET", path) && self.serves("POST", path) && !self.fields(path).is_empty()
    }

    /// The schemas of the fields that either server declares. Vault's take precedence.
    pub(super) fn fields(&self, path: &str) -> BTreeMap<String, Value> {
        self.conclave.fields(path).chain(self.vault.fields(path)).collect()
    }

    pub(super) fn vault_fields(&self, path: &str) -> BTreeSet<String> {
        self.vault.fields(path).map(|(name, _)| name).collect()
    }
}

impl Document {
    fn item(&self, path: &str) -> &Value {
        self.paths.get(&fill(path, "{}")).map_or(&Value::Null, |path| &self.json["paths"][path])
    }

    fn fields(&self, path: &str) -> impl Iterator<Item = (String, Value)> {
        let schema =
            &self.item(path)["post"]["requestBody"]["content"]["application/json"]["schema"];
        let named = schema["$ref"].as_str().and_then(|name| self.json.pointer(&name[1..]));
        named.unwrap_or(schema)["properties"].as_object().cloned().into_iter().flatten()
    }
}

/// Replaces each parameter of a path with `name`.
pub(super) fn fill(path: &str, name: &str) -> String {
    let segments = path.split('/').map(|part| if part.starts_with('{') { name } else { part });
    segments.collect::<Vec<_>>().join("/")
}

/// A value of a field's type. The list shows whether a server sorts, folds case or drops repetitions.
pub(super) fn sample(schema: &Value) -> Value {
    match (schema["type"].as_str(), schema["format"].as_str()) {
        (_, Some("duration" | "seconds")) => json!(7200),
        (Some("integer" | "number"), _) => json!(7),
        (Some("boolean"), _) => json!(true),
        (Some("array"), _) => json!(["b", "A", "b"]),
        (Some("object"), _) => json!({"b": "1", "A": "2"}),
        _ => json!("Sample"),
    }
}

/// What a client sends for an unset field of the same type as `sample`.
pub(super) fn empty(sample: &Value) -> Value {
    match sample {
        Value::Null | Value::String(_) => json!(""),
        Value::Bool(_) => json!(false),
        Value::Number(_) => json!(0),
        Value::Array(_) => json!([]),
        Value::Object(_) => json!({}),
    }
}

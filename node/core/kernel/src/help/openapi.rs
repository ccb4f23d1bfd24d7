//! Builds the OpenAPI 3.0.2 document from route descriptions.

use std::collections::{BTreeMap, BTreeSet};

use conclave_mount::{BodyFields, Field, Hint, Kind, Page};
use serde_json::{Map, Value, json};

use crate::Operation;

/// One operation on one path.
#[derive(Clone)]
pub(crate) struct Described {
    /// The route pattern, such as `sys/mounts/*path`.
    pub(crate) pattern: String,
    pub(crate) operation: Operation,
    pub(crate) help: &'static str,
    pub(crate) sudo: bool,
    /// Served without a token.
    pub(crate) public: bool,
    /// Whether a write can create the resource.
    pub(crate) creates: bool,
    pub(crate) fields: Vec<Field>,
    /// The types that declare the fields and their hints.
    pub(crate) bodies: &'static [BodyFields],
    /// The schema of the response's `data`.
    pub(crate) response: Option<Value>,
    /// The OpenAPI tag: `system`, `auth` or `secrets`.
    pub(crate) tag: &'static str,
    /// The actual mount path, if the pattern has a parameter instead.
    pub(crate) mounted_at: Option<String>,
}

/// Builds the document. An operation that several mounts share appears once.
pub(super) fn document(described: impl IntoIterator<Item = Described>) -> Value {
    let mut document = Document::default();
    for one in described {
        document.add(&one);
    }
    json!({
        "openapi": "3.0.2",
        "info": {
            "title": "Conclave API",
            "description": "The Conclave HTTP API. All paths are prefixed with /v1.",
            "version": env!("CARGO_PKG_VERSION"),
        },
        "paths": document.paths,
        "components": {"schemas": document.schemas},
    })
}

#[derive(Default)]
struct Document {
    paths: BTreeMap<String, Map<String, Value>>,
    schemas: BTreeMap<String, Value>,
    seen: BTreeSet<(String, &'static str)>,
    ids: BTreeSet<String>,
}

impl Document {
    fn add(&mut self, one: &Described) {
        let path = format!("/{}", with_braces(&one.pattern));
        if !self.seen.insert((path.clone(), one.operation.name())) {
            return;
        }
        let object = self.operation(one);
        let entry = self.paths.entry(path).or_insert_with(|| head(one));
        for (mark, holds) in [
            ("x-vault-sudo", one.sudo),
            ("x-vault-unauthenticated", one.public),
            ("x-vault-createSupported", one.creates && one.operation == Operation::Write),
        ] {
            if holds {
                entry.insert(mark.into(), true.into());
            }
        }
        let name = method(one.operation);
        match entry.get_mut(name) {
            // Read, LIST and SCAN share one GET.
            Some(existing) => merge(existing, one),
            None => drop(entry.insert(name.into(), object)),
        }
    }

    fn operation(&mut self, one: &Described) -> Value {
        let (status, status_text) = match one.operation {
            Operation::Delete => ("204", "empty body"),
            _ => ("200", "OK"),
        };
        let id = self.id(one);
        let mut object = json!({
            "summary": one.help,
            "operationId": id,
            "tags": [one.tag],
            "responses": {status: {"description": status_text}},
        });
        if let Some(schema) = &one.response {
            object["responses"][status]["content"] =
                json!({"application/json": {"schema": schema}});
        }
        if let Some(flag) = flag(one.operation) {
            object["parameters"] = json!([query(flag, true)]);
            add_paging(&mut object);
        }
        if one.operation.reads() {
            add_query_fields(&mut object, &one.fields);
        } else if !one.fields.is_empty() {
            let media = match one.operation {
                Operation::Patch => "application/merge-patch+json",
                _ => "application/json",
            };
            let name = schema_name(&id);
            let reference = format!("#/components/schemas/{name}");
            self.schemas.insert(name, schema(&one.fields, one.bodies));
            let required = one.fields.iter().any(|field| field.required);
            object["requestBody"] = json!({
                "required": required,
                "content": {media: {"schema": {"$ref": reference}}},
            });
        }
        object
    }

    /// A unique, deterministic operation ID.
    fn id(&mut self, one: &Described) -> String {
        let verb = match one.operation {
            Operation::Write => "write",
            other => other.name(),
        };
        let words = one.pattern.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
        let id = format!("{verb}-{}", words.join("-")).to_lowercase();
        let mut unique = id.clone();
        let mut count = 1;
        while !self.ids.insert(unique.clone()) {
            count += 1;
            unique = format!("{id}_{count}");
        }
        unique
    }
}

fn head(one: &Described) -> Map<String, Value> {
    let mut entry = Map::new();
    entry.insert("description".into(), one.help.into());
    let mut parameters: Vec<Value> = parameters(&one.pattern)
        .map(|name| match (&one.mounted_at, name.strip_suffix(MOUNT_PATH)) {
            (Some(path), Some(_)) => json!({
                "name": name, "in": "path", "required": true,
                "description": "The mount path.",
                "schema": {"type": "string", "default": path},
            }),
            _ => {
                json!({"name": name, "in": "path", "required": true, "schema": {"type": "string"}})
            }
        })
        .collect();
    parameters.sort_by(|a, b| a["name"].as_str().cmp(&b["name"].as_str()));
    if !parameters.is_empty() {
        entry.insert("parameters".into(), parameters.into());
    }
    entry
}

fn schema(fields: &[Field], bodies: &[BodyFields]) -> Value {
    let with_hints = |mut schema: Value, field: Option<&str>| {
        if let Some(hints) = bodies.iter().find_map(|body| body.hints(field)) {
            schema[Hint::KEY] = hints.clone();
        }
        schema
    };
    let property = |field: &Field| {
        let mut property = kind(field.kind);
        property["description"] = field.about.into();
        (field.name.to_owned(), with_hints(property, Some(field.name)))
    };
    let properties: Map<String, Value> = fields.iter().map(property).collect();
    let mut required: Vec<_> =
        fields.iter().filter(|field| field.required).map(|field| field.name).collect();
    required.sort_unstable();
    let mut schema = json!({"type": "object", "properties": properties});
    if !required.is_empty() {
        schema["required"] = required.into();
    }
    with_hints(schema, None)
}

fn kind(kind: Kind) -> Value {
    match kind {
        Kind::Text => json!({"type": "string"}),
        Kind::Whole => json!({"type": "integer"}),
        Kind::Number => json!({"type": "number", "format": "float"}),
        Kind::Flag => json!({"type": "boolean"}),
        Kind::Duration => json!({"type": "integer", "format": "seconds"}),
        Kind::Texts => json!({"type": "array", "items": {"type": "string"}}),
        Kind::Wholes => json!({"type": "array", "items": {"type": "integer"}}),
        Kind::List => json!({"type": "array", "items": {"type": "object"}}),
        Kind::Object => json!({"type": "object", "format": "map"}),
        Kind::Any => json!({}),
    }
}

/// Merges an operation into an existing GET. A query parameter selects read, list or scan.
fn merge(existing: &mut Value, one: &Described) {
    let mut parameters = existing["parameters"].take().as_array().cloned().unwrap_or_default();
    parameters.extend(flag(one.operation).map(|flag| query(flag, true)));
    for parameter in &mut parameters {
        parameter["required"] = false.into();
    }
    existing["parameters"] = parameters.into();
    if one.operation.lists() {
        add_paging(existing);
    }
    add_query_fields(existing, &one.fields);
}

/// Adds the fields of a read as query parameters, unless they are present.
fn add_query_fields(operation: &mut Value, fields: &[Field]) {
    for Field { name, kind: field_kind, required, about } in fields {
        let mut parameters = operation["parameters"].as_array().cloned().unwrap_or_default();
        if parameters.iter().all(|parameter| parameter["name"] != *name) {
            parameters.push(json!({
                "name": name, "in": "query", "required": required,
                "description": about, "schema": kind(*field_kind),
            }));
        }
        operation["parameters"] = parameters.into();
    }
}

/// Adds the pagination parameters unless they are present.
fn add_paging(operation: &mut Value) {
    let Some(parameters) = operation["parameters"].as_array_mut() else { return };
    for (name, kind) in [(Page::AFTER, "string"), (Page::LIMIT, "integer")] {
        if parameters.iter().all(|parameter| parameter["name"] != name) {
            let schema = json!({"type": kind});
            parameters
                .push(json!({"name": name, "in": "query", "required": false, "schema": schema}));
        }
    }
}

fn query(name: &str, required: bool) -> Value {
    let schema = json!({"type": "string", "enum": ["true"]});
    json!({"name": name, "in": "query", "required": required, "schema": schema})
}

fn method(operation: Operation) -> &'static str {
    match operation {
        Operation::Read | Operation::List | Operation::Scan => "get",
        Operation::Write => "post",
        Operation::Delete => "delete",
        Operation::Patch => "patch",
    }
}

/// The query parameter that makes a GET a list.
fn flag(operation: Operation) -> Option<&'static str> {
    match operation {
        Operation::List => Some("list"),
        Operation::Scan => Some("scan"),
        _ => None,
    }
}

/// Converts `write-sys-mounts-path` to `WriteSysMountsPathRequest`.
fn schema_name(id: &str) -> String {
    let title = |word: &str| {
        let mut letters = word.chars();
        let first = letters.next().map(|letter| letter.to_ascii_uppercase());
        first.into_iter().chain(letters).collect::<String>()
    };
    id.split('-').map(title).chain(["Request".to_owned()]).collect()
}

fn with_braces(pattern: &str) -> String {
    let segment = |segment: &str| match segment.strip_prefix([':', '*']) {
        Some(name) => format!("{{{name}}}"),
        None => segment.to_owned(),
    };
    pattern.split('/').map(segment).collect::<Vec<_>>().join("/")
}

fn parameters(pattern: &str) -> impl Iterator<Item = &str> {
    pattern.split('/').filter_map(|segment| segment.strip_prefix([':', '*']))
}

/// The suffix of a mount path parameter.
pub(super) const MOUNT_PATH: &str = "_mount_path";

#[cfg(test)]
mod tests {
    use super::*;

    fn one(pattern: &str, operation: Operation) -> Described {
        Described {
            pattern: pattern.into(),
            operation,
            help: "Helps.",
            sudo: operation == Operation::Write,
            public: false,
            creates: true,
            fields: Vec::new(),
            bodies: &[],
            response: None,
            tag: "system",
            mounted_at: None,
        }
    }

    #[test]
    fn read_and_list_share_a_get_without_duplicate_parameters() {
        use Operation::{List, Read, Scan, Write};
        let operations = [Read, List, Scan, Write, List, Read];
        let object = document(operations.map(|operation| one("a/:name/*rest", operation)));
        let path = &object["paths"]["/a/{name}/{rest}"];
        assert_eq!(path["x-vault-sudo"], true);
        assert_eq!(path["x-vault-createSupported"], true);
        assert_eq!(path["parameters"].as_array().unwrap().len(), 2);
        let names: Vec<_> = path["get"]["parameters"].as_array().unwrap().iter().collect();
        let listed: Vec<_> = names.iter().map(|parameter| &parameter["name"]).collect();
        assert_eq!(listed, ["list", "after", "limit", "scan"]);
        assert_eq!(names[0]["required"], false);
        assert_eq!(path["post"]["operationId"], "write-a-name-rest");
    }

    #[test]
    fn fields_become_a_component_schema() {
        let field = |name, kind, required| Field { name, kind, required, about: "Is it." };
        let fields = vec![
            field("ttl", Kind::Duration, false),
            field("names", Kind::Texts, true),
            field("any", Kind::Any, false),
        ];
        let object = document([Described { fields, ..one("a-b/c", Operation::Write) }]);
        let body = &object["paths"]["/a-b/c"]["post"]["requestBody"];
        assert_eq!(body["required"], true);
        let reference = &body["content"]["application/json"]["schema"]["$ref"];
        assert_eq!(*reference, "#/components/schemas/WriteABCRequest");
        let schema = &object["components"]["schemas"]["WriteABCRequest"];
        assert_eq!(schema["required"], json!(["names"]));
        let ttl = json!({"type": "integer", "format": "seconds", "description": "Is it."});
        assert_eq!(schema["properties"]["ttl"], ttl);
        assert_eq!(schema["properties"]["any"], json!({"description": "Is it."}));
    }

    #[test]
    fn operation_ids_are_unique() {
        let object = document(["a-b/c", "a/b/c"].map(|pattern| one(pattern, Operation::Write)));
        assert_eq!(object["paths"]["/a-b/c"]["post"]["operationId"], "write-a-b-c");
        assert_eq!(object["paths"]["/a/b/c"]["post"]["operationId"], "write-a-b-c_2");
    }
}
